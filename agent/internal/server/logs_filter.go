package server

import (
	"cmp"
	"fmt"
	"net/url"
	"regexp"
	"regexp/syntax"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
)

// Limits of a pattern. A search costs up to one step for each instruction of the compiled pattern and each byte of output.
const (
	maxPatternBytes        = 1024
	maxPatternInstructions = 2000
)

// logFilter selects lines by their text and time. The zero value selects all.
type logFilter struct {
	grep         *linePattern
	since, until time.Time // since is in the range, and until is not
}

// parseLogFilter parses the parameters grep, since, since_time and until_time.
func parseLogFilter(q url.Values) (f logFilter, err error) {
	if err := cmp.Or(parseLogTime(q, "since_time", &f.since), parseLogTime(q, "until_time", &f.until)); err != nil {
		return f, err
	}
	if !f.until.IsZero() && q.Get("follow") == "true" {
		return f, api.Errorf(api.CodeInvalid, "until_time selects past output; leave it out to follow")
	}

	if since := q.Get("since"); since != "" {
		d, err := intent.ParseDuration(since)
		if err != nil || d <= 0 {
			return f, api.Errorf(api.CodeInvalid, "since %q: want a duration such as 10m or 24h", clip.Text(since))
		}
		if at := time.Now().Add(-d); at.After(f.since) {
			f.since = at
		}
	}

	if pattern := q.Get("grep"); pattern != "" {
		if f.grep, err = compileGrep(pattern); err != nil {
			return f, api.Errorf(api.CodeInvalid, "grep %q: %v", clip.Text(pattern), err)
		}
	}
	return f, nil
}

// parseLogTime parses the named query parameter into t. It does nothing if the parameter is absent.
func parseLogTime(q url.Values, key string, t *time.Time) (err error) {
	if text := q.Get(key); text != "" {
		if *t, err = time.Parse(time.RFC3339, text); err != nil || t.IsZero() {
			return api.Errorf(api.CodeInvalid, "%s %q: want a time such as 2027-03-01T14:05:00Z", key, clip.Text(text))
		}
	}
	return nil
}

func compileGrep(pattern string) (*linePattern, error) {
	if len(pattern) > maxPatternBytes {
		return nil, fmt.Errorf("the pattern has %d bytes; want at most %d", len(pattern), maxPatternBytes)
	}
	tree, err := syntax.Parse(pattern, syntax.Perl)
	if err != nil {
		return nil, fmt.Errorf(`%w; want RE2 syntax, or \Q before plain text`, err)
	}
	if program, err := syntax.Compile(tree.Simplify()); err != nil || len(program.Inst) > maxPatternInstructions {
		return nil, fmt.Errorf("the pattern expands to more than %d steps; use * or + for large counts", maxPatternInstructions)
	}
	compiled, err := regexp.Compile(pattern)
	return &linePattern{compiled, requiredLiterals(tree)}, err
}

// wantsFilteredChunks reports whether a query has a parameter that a host confirms by api.LogChunk.Filtered.
func wantsFilteredChunks(q url.Values) bool {
	return cmp.Or(q.Get("grep"), q.Get("since_time"), q.Get("until_time")) != ""
}
