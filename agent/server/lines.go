package server

import (
	"encoding/json"
	"net/http"
	"sync"
)

// lines writes NDJSON to a client, one value at a time from any goroutine, each
// flushed so that a follower sees it at once.
type lines struct {
	mu sync.Mutex
	w  http.ResponseWriter
	rc *http.ResponseController

	replay bool // past output, which needs no flush after each line
}

func newLines(w http.ResponseWriter) *lines {
	w.Header().Set("Content-Type", "application/x-ndjson")
	w.WriteHeader(http.StatusOK)
	l := &lines{w: w, rc: http.NewResponseController(w)}
	l.rc.Flush() //nolint:errcheck // seen at the next write
	return l
}

// put writes one line as it is; false means that the client has gone.
func (l *lines) put(line []byte) bool {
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

// endReplay sends the buffered past, and flushes each later line; false means that the client has gone.
func (l *lines) endReplay() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.replay = false
	return l.rc.Flush() == nil
}

func (l *lines) json(v any) bool {
	b, err := json.Marshal(v)
	return err == nil && l.put(b)
}
