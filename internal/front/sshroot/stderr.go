package sshroot

import (
	"io"
	"strings"
	"sync"

	"github.com/ganglion-mesh/ganglion/internal/notify"
	"github.com/ganglion-mesh/ganglion/internal/textfile"
)

// maxSaid bounds the output that is kept for an error.
const maxSaid = 2048

// stderr takes the standard error of ssh, the login shell, sudo and the script.
type stderr struct {
	prompts chan struct{} // cap 1: sudo waits for a password
	next    io.Writer     // gets the script's part; may be nil

	mu    sync.Mutex
	said  string // since the last mark
	ready bool
}

func (e *stderr) Write(b []byte) (int, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.said += string(b)
	if _, rest, ok := strings.Cut(e.said, readyMark+"\n"); ok && !e.ready {
		e.said, e.ready = rest, true
	}
	if _, rest, ok := strings.Cut(e.said, promptMark); ok && !e.ready {
		e.said = rest
		notify.Send(e.prompts)
	}
	if e.ready && e.next != nil {
		_, _ = io.WriteString(e.next, e.said) // the script must not fail for the user's terminal
		e.said = ""
	}
	e.said = e.said[max(0, len(e.said)-maxSaid):]
	return len(b), nil
}

// last returns the last n lines as one, fit for a terminal.
func (e *stderr) last(n int) string {
	e.mu.Lock()
	defer e.mu.Unlock()
	lines := strings.Split(strings.TrimSpace(e.said), "\n")
	return strings.TrimSuffix(textfile.Escaped(textfile.OneLine(strings.Join(lines[max(0, len(lines)-n):], " "))), ".")
}
