//go:build linux

package demo

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
)

func (h *localHost) logPath() string { return filepath.Join(h.dir, "agent.log") }

// readLog returns the log of the host's agent, also after Close. It is empty if the agent has not started.
func (h *localHost) readLog() []byte {
	if text, err := os.ReadFile(h.logPath()); err == nil {
		return text
	}
	return h.finalLog
}

// logTailLines is how many lines of an agent's log are shown after a failure.
const logTailLines = 20

// PrintLogTail prints the end of the agent log of the host that err names, or of all hosts if it names none.
func (m *Mesh) PrintLogTail(w io.Writer, err error) {
	hosts := m.hosts
	var hostErr *hostError
	if errors.As(err, &hostErr) {
		hosts = []*localHost{hostErr.host}
	}
	for _, h := range hosts {
		b := h.readLog()
		if len(b) == 0 {
			continue
		}
		lines := bytes.Split(bytes.TrimSpace(b), []byte("\n"))
		lines = lines[max(len(lines)-logTailLines, 0):]
		fmt.Fprintf(w, "--- the end of the log of %s\n%s\n", h.name, bytes.Join(lines, []byte("\n")))
	}
}
