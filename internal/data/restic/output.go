//go:build linux

package restic

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
)

const (
	maxLine   = 16 << 10
	keptLines = 40 // lines of standard error that are kept: half from its beginning, half from its end
)

// lineWriter splits its input into lines, and passes each non-empty line to a callback. Lines longer than maxLen bytes are
// truncated.
type lineWriter struct {
	maxLen int
	onLine func(line []byte)
	line   []byte
}

func (w *lineWriter) Write(p []byte) (int, error) {
	for part := range bytes.Lines(p) {
		w.line = append(w.line, part[:min(len(part), w.maxLen-len(w.line))]...)
		if part[len(part)-1] == '\n' {
			w.flush()
		}
	}
	return len(p), nil
}

func (w *lineWriter) flush() {
	if line := bytes.TrimSpace(bytes.ReplaceAll(w.line, []byte("\x1b[2K"), nil)); len(line) > 0 {
		w.onLine(line)
	}
	w.line = w.line[:0]
}

// jsonMessage holds the fields that this package reads from restic's JSON output.
type jsonMessage struct {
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

var retryLine = lazyregexp.New(`returned error, retrying after ([\w.µ]+):`)

// refusedRemoval matches the error of an append-only storage, which lets restic remove only locks.
var refusedRemoval = lazyregexp.New(`(?i)Remove\(<(snapshot|index|data)/.*(forbidden|\(403\)|access ?denied)`)

// stderrLog collects restic's standard error, and detects the lines at which restic should be stopped.
type stderrLog struct {
	longestWait time.Duration
	dir         string // restic's working directory
	lines       []string
	lastRetry   string // restic's latest message about retrying a storage request
}

// unreadableFileError converts restic's report of an unreadable item into an Error. The item is either a source file, or a
// directory of the previous snapshot, which means that the repository is damaged. Only the path distinguishes them: a source
// file has its path on the host, while a snapshot directory's path is rooted at restic's working directory.
func (l *stderrLog) unreadableFileError(m jsonMessage) *Error {
	cause := cmp.Or(m.Error.Message, m.Item)
	if l.dir != "" && filepath.IsAbs(m.Item) {
		if info, err := os.Lstat(filepath.Join(l.dir, m.Item)); err == nil && info.IsDir() {
			return &Error{Kind: KindDamaged, Cause: "restic cannot read the previous backup: " + cause, Remedy: remedyDamaged, incomplete: true}
		}
	}
	return &Error{Cause: "restic cannot read a file: " + cause, Remedy: remedySource, incomplete: true}
}

// add processes one line of restic's standard error. It returns an error if restic should be stopped.
func (l *stderrLog) add(line []byte) *Error {
	text := string(line)
	var m jsonMessage
	if json.Unmarshal(line, &m) == nil {
		if m.Type == "error" && m.During == "archival" {
			return l.unreadableFileError(m)
		}
		text = cmp.Or(m.Message, m.Error.Message, text)
	}

	if refusedRemoval().MatchString(text) {
		return &Error{Kind: KindDenied, Cause: stripNoise(text), Remedy: remedyRemoval, removalRefused: true}
	}
	if found := retryLine().FindStringSubmatch(text); found != nil {
		if noConfig().MatchString(text) { // fail at once, because restic 0.18 keeps retrying a missing bucket
			return classifyStderr([]string{text})
		}
		// The waits grow, so a long one shows that a request has failed many times in a row.
		if wait, _ := time.ParseDuration(found[1]); wait > l.longestWait {
			return retriedRequestError(text)
		}
		l.lastRetry = text
		return nil
	}

	for part := range strings.SplitSeq(text, "\n") {
		if l.lines = append(l.lines, part); len(l.lines) > keptLines {
			l.lines = slices.Delete(l.lines, keptLines/2, keptLines/2+1)
		}
	}
	return nil
}

// retriedRequestError returns the error for a storage request that restic has retried without success.
func retriedRequestError(line string) *Error {
	e := classifyStderr([]string{line})
	if e.Kind == KindOther {
		e.Kind, e.Remedy = KindUnreachable, remedyReach
	}
	return e
}

// timeoutError returns the error for a storage that has not answered within limit.
func (l *stderrLog) timeoutError(limit time.Duration) *Error {
	if l.lastRetry != "" {
		return retriedRequestError(l.lastRetry)
	}
	return &Error{Kind: KindUnreachable, Cause: fmt.Sprintf("no answer within %v", limit), Remedy: remedyReach}
}
