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

func (w *stderrWatcher) Write(b []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.tail += string(b)
	if _, rest, ok := strings.Cut(w.tail, readyMark+"\n"); ok && !w.ready {
		w.tail, w.ready = rest, true
	}
	if _, rest, ok := strings.Cut(w.tail, promptMark); ok && !w.ready {
		w.tail = rest
		wakeup.Send(w.prompts)
	}

	if w.ready && w.scriptErr != nil {
		_, _ = io.WriteString(w.scriptErr, w.tail) // a failing terminal must not fail the script
		w.tail = ""
	}
	w.tail = w.tail[max(0, len(w.tail)-maxStderrTail):]
	return len(b), nil
}

// lastLines returns the last n lines of stderr joined into one, escaped for a terminal.
func (w *stderrWatcher) lastLines(n int) string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return lastLines(w.tail, n)
}

func lastLines(output string, n int) string {
	lines := strings.Split(strings.TrimSpace(output), "\n")
	return strings.TrimSuffix(textfile.Escaped(textfile.OneLine(strings.Join(lines[max(0, len(lines)-n):], " "))), ".")
}
