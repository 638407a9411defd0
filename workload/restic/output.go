//go:build linux

package restic

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
)

const (
	maxLine   = 16 << 10
	keptLines = 40 // of standard error: half from its beginning, half from its end
)

// lineWriter calls each with every line that is not empty, cut to most bytes.
type lineWriter struct {
	most int
	each func(line []byte)
	line []byte
}

func (w *lineWriter) Write(p []byte) (int, error) {
	for part := range bytes.Lines(p) {
		w.line = append(w.line, part[:min(len(part), w.most-len(w.line))]...)
		if part[len(part)-1] == '\n' {
			w.flush()
		}
	}
	return len(p), nil
}

func (w *lineWriter) flush() {
	if line := bytes.TrimSpace(bytes.ReplaceAll(w.line, []byte("\x1b[2K"), nil)); len(line) > 0 {
		w.each(line)
	}
	w.line = w.line[:0]
}

// message has the fields that this package reads from restic's lines of JSON.
type message struct {
	Type       string `json:"message_type"`
	Total      int64  `json:"total_bytes"`
	Done       int64  `json:"bytes_done"`
	Restored   int64  `json:"bytes_restored"`
	Processed  int64  `json:"total_bytes_processed"`
	SnapshotID string `json:"snapshot_id"`

	Message      string
	Error        struct{ Message string } // restic 0.14 leaves the message out
	During, Item string
}

var retryLine = regexp.MustCompile(`returned error, retrying after ([\w.µ]+):`)

// refusedRemoval matches the answer of an append-only storage, which lets restic remove only locks.
var refusedRemoval = regexp.MustCompile(`(?i)Remove\(<(snapshot|index|data)/.*(forbidden|\(403\)|access ?denied)`)

// complaints collects restic's standard error.
type complaints struct {
	longestWait time.Duration
	lines       []string
	retry       string // the last request that restic has repeated
}

// add takes a line. It returns an error if restic should be stopped.
func (c *complaints) add(line []byte) *Error {
	text := string(line)
	var m message
	if json.Unmarshal(line, &m) == nil {
		if m.Type == "error" && m.During == "archival" {
			cause := cmp.Or(m.Error.Message, m.Item)
			return &Error{Cause: "restic cannot read a file: " + cause, Remedy: remedySource, incomplete: true}
		}
		text = cmp.Or(m.Message, m.Error.Message, text)
	}
	if refusedRemoval.MatchString(text) {
		return &Error{Kind: KindDenied, Cause: plain(text), Remedy: "allow the removal of files, or declare the target with append_only = true", kept: true}
	}
	if found := retryLine.FindStringSubmatch(text); found != nil {
		if noConfig.MatchString(text) { // restic 0.18 waits for a missing bucket
			return classify([]string{text})
		}
		// The waits grow, so a long one shows that a request has failed many times in a row.
		if wait, _ := time.ParseDuration(found[1]); wait > c.longestWait {
			return persistent(text)
		}
		c.retry = text
		return nil
	}
	for part := range strings.SplitSeq(text, "\n") {
		if c.lines = append(c.lines, part); len(c.lines) > keptLines {
			c.lines = slices.Delete(c.lines, keptLines/2, keptLines/2+1)
		}
	}
	return nil
}

// persistent explains a request that fails again and again.
func persistent(line string) *Error {
	e := classify([]string{line})
	if e.Kind == KindOther {
		e.Kind, e.Remedy = KindUnreachable, remedyReach
	}
	e.lockless = strings.HasPrefix(line, "Save(<lock/")
	return e
}

// silence explains a storage that has not answered in time.
func (c *complaints) silence(limit time.Duration) *Error {
	if c.retry != "" {
		return persistent(c.retry)
	}
	return &Error{Kind: KindUnreachable, Cause: fmt.Sprintf("no answer within %v", limit), Remedy: remedyReach}
}
