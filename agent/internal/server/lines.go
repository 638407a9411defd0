package server

import (
	"encoding/json"
	"net/http"
	"sync"
)

// lineWriter writes NDJSON to a client, and is safe for concurrent use. It flushes each line, so that a follower sees it
// at once.
type lineWriter struct {
	mu sync.Mutex
	w  http.ResponseWriter
	rc *http.ResponseController

	replay bool // set while past output is written, which needs no flush after each line
}

func newLineWriter(w http.ResponseWriter) *lineWriter {
	w.Header().Set("Content-Type", "application/x-ndjson")
	w.WriteHeader(http.StatusOK)
	l := &lineWriter{w: w, rc: http.NewResponseController(w)}
	l.rc.Flush() //nolint:errcheck // seen at the next write
	return l
}

// put writes one encoded line. It returns false if the client has disconnected.
func (l *lineWriter) put(line []byte) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, err := l.w.Write(append(line, '\n')); err != nil {
		return false
	}
	if l.replay {
		return true
	}
	return l.rc.Flush() == nil
}

// flushAndStopBuffering sends the buffered lines to the client. From then on, every line is flushed as soon as it is
// written. It returns false if the client has disconnected.
func (l *lineWriter) flushAndStopBuffering() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.replay = false
	return l.rc.Flush() == nil
}

// putJSON is put for a value. It encodes in a pooled buffer, which only the caller whose turn has come holds.
func (l *lineWriter) putJSON(v any) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return json.NewEncoder(l.w).Encode(v) == nil && (l.replay || l.rc.Flush() == nil)
}
