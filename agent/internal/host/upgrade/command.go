package upgrade

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

// commandTimeout bounds each command. It is long because the scripts of a package wait for the agent to start.
const commandTimeout = 3 * time.Minute

// run runs a command and returns its output. An error includes the end of that output.
func (h Host) run(ctx context.Context, argv ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	run := h.Run
	if run == nil {
		run = execute
	}
	out, err := run(ctx, argv...)
	out = strings.TrimSpace(out)
	switch {
	case err == nil:
		return out, nil
	case ctx.Err() != nil:
		return out, fmt.Errorf("%s did not end within %s", argv[0], commandTimeout)
	}
	return out, fmt.Errorf("%s: %w: %s", argv[0], err, tailAsOneLine(out))
}

func execute(ctx context.Context, argv ...string) (string, error) {
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=/root", "LC_ALL=C", "DEBIAN_FRONTEND=noninteractive"}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = 5 * time.Second
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// tailAsOneLine returns the end of a text as one line.
func tailAsOneLine(text string) string {
	return clip.Tail(textfile.OneLine(text), 240)
}
