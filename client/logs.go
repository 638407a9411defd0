package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"maps"
	"net/url"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// LogOptions selects the log output of copies. The zero value selects all past output.
type LogOptions struct {
	Follow  bool          // keep streaming new output
	Tail    int           // if positive, return only this many of the last lines that the other options select
	Since   time.Duration // only output that is at most this old
	Version string        // only the output of this version
	Run     *api.Run      // only the output of this run, as listed by Runs

	// Grep selects the lines that match this regular expression (RE2), after secrets are masked.
	Grep      string
	SinceTime time.Time // only output from this time on
	UntilTime time.Time // only output from before this time; not with Follow

	// After continues an earlier read. It holds the last chunk of each copy and host. Their output goes on behind that
	// chunk, whatever Since and SinceTime say. Tail would drop lines, and should be 0.
	After []api.LogChunk
}

func (o LogOptions) toQuery() url.Values {
	query := queryOf("follow", flagText(o.Follow), "tail", formatIfPositive(o.Tail), "since", formatIfPositive(o.Since), "version", o.Version)
	maps.Copy(query, o.filterQuery())
	position := logPosition{}
	for _, chunk := range o.After {
		position.advance(chunk)
	}
	position.resume(query)
	if o.Run != nil {
		query.Set("from", o.Run.From)
		query.Set("until", o.Run.Until)
	}
	return query
}

// filterQuery returns the parameters that a host confirms by api.LogChunk.Filtered.
func (o LogOptions) filterQuery() url.Values {
	format := func(t time.Time) string {
		if t.IsZero() {
			return ""
		}
		return t.UTC().Format(time.RFC3339Nano)
	}
	return queryOf("grep", o.Grep, "since_time", format(o.SinceTime), "until_time", format(o.UntilTime))
}

// Logs yields the output of an app or of a copy such as "web/2", in the order of writing. A chunk with an Error stands for
// a copy whose output cannot be read at the moment. Over https, a followed stream resumes after a broken connection.
func (c *Client) Logs(ctx context.Context, target string, o LogOptions) iter.Seq2[api.LogChunk, error] {
	query := o.toQuery()
	if o.Run != nil {
		target = o.Run.Copy
		query.Set("host", o.Run.Host)
	}
	app, copyQuery := splitTarget(target)
	maps.Copy(query, copyQuery)
	return c.streamLogs(ctx, logFollower("/v1/logs/"+url.PathEscape(app), query, o))
}

func logFollower(path string, query url.Values, o LogOptions) follower[api.LogChunk] {
	f := follower[api.LogChunk]{label: "output", path: path, query: query, past: -1, parse: parseChunk}
	if len(o.filterQuery()) > 0 {
		f.parse = parseFilteredChunk
	}
	if o.Tail > 0 {
		f.past = 0
	} else if o.Since > 0 {
		f.past = o.Since
	}
	return f
}

func (c *Client) streamLogs(ctx context.Context, f follower[api.LogChunk]) iter.Seq2[api.LogChunk, error] {
	return followStream(ctx, c, nil, f, func() streamPosition[api.LogChunk] { return logPosition{} })
}

func parseChunk(line []byte) (chunk api.LogChunk, err error) {
	if err = json.Unmarshal(line, &chunk); err != nil {
		err = fmt.Errorf("read logs: %w", err)
	}
	return chunk, err
}

// parseFilteredChunk is parseChunk that refuses output which no host has filtered.
func parseFilteredChunk(line []byte) (api.LogChunk, error) {
	chunk, err := parseChunk(line)
	if err == nil && chunk.Error == "" && !chunk.Filtered {
		return api.LogChunk{}, errors.New("read logs: the host that answers runs a release that cannot search output; upgrade it (ganglion upgrade)")
	}
	return chunk, err
}

// Runs lists a job's most recent runs, newest first. For a long-running app, each stay of a copy on a host counts as a run.
// The integer limits the number of entries, and 0 means 20. The second result names the hosts that returned no list.
func (c *Client) Runs(ctx context.Context, target string, last int) (list []api.Run, missing []string, err error) {
	return c.listRuns(ctx, "/v1/runs/", target, last)
}

func (c *Client) listRuns(ctx context.Context, route, target string, limit int) ([]api.Run, []string, error) {
	app, query := splitTarget(target)
	maps.Copy(query, queryOf("last", formatIfPositive(limit)))
	list, head, err := getWithHeader[[]api.Run](ctx, c, route+url.PathEscape(app), query)
	return list, head.Values(wire.HeaderMissing), err
}
