package sshroot

import (
	"io"
	"strings"
	"sync"

	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
)

// maxStderrTail is how many bytes of stderr are kept for an error message.
const maxStderrTail = 2048

// stderrWatcher receives the standard error of ssh, the login shell, sudo and the script. It detects sudo's prompts, and
// keeps the last output for error messages.
type stderrWatcher struct {
	prompts   chan struct{} // signals that sudo waits for a password; capacity 1
	scriptErr io.Writer     // receives the script's own stderr; may be nil

	mu    sync.Mutex
	tail  string // the latest output, since the last readyMark or promptMark
	ready bool
}

func (e *stderrWatcher) Write(b []byte) (int, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.tail += string(b)
	if _, rest, ok := strings.Cut(e.tail, readyMark+"\n"); ok && !e.ready {
		e.tail, e.ready = rest, true
	}
	if _, rest, ok := strings.Cut(e.tail, promptMark); ok && !e.ready {
		e.tail = rest
		wakeup.Send(e.prompts)
	}

	if e.ready && e.scriptErr != nil {
		_, _ = io.WriteString(e.scriptErr, e.tail) // a failing terminal must not fail the script
		e.tail = ""
	}
	e.tail = e.tail[max(0, len(e.tail)-maxStderrTail):]
	return len(b), nil
}

// lastLines returns the last n lines of stderr joined into one, escaped for a terminal.
func (e *stderrWatcher) lastLines(n int) string {
	e.mu.Lock()
	defer e.mu.Unlock()
	return lastLines(e.tail, n)
}

func lastLines(output string, n int) string {
	lines := strings.Split(strings.TrimSpace(output), "\n")
	return strings.TrimSuffix(textfile.Escaped(textfile.OneLine(strings.Join(lines[max(0, len(lines)-n):], " "))), ".")
}
