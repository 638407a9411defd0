package main

import (
	"context"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/shellquote"
)

// atIdlePriority runs its arguments at the lowest priority. Linux shares the CPU between sessions
// first, so the command lowers the priority of its session too.
var atIdlePriority = []string{"sh", "-c", `{ echo 19 >/proc/self/autogroup; } 2>/dev/null; exec nice -n 19 "$@"`, "sh"}

// command returns a command in a session of its own, which ends with ctx.
func (r runner) command(ctx context.Context, argv ...string) *exec.Cmd {
	if r.idle {
		argv = slices.Concat(atIdlePriority, argv)
	}
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Dir = r.dir
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM) }
	cmd.WaitDelay = time.Minute // a process that a test left behind may hold the output open
	return cmd
}

// measure runs cmd. The CPU time includes the processes that cmd has waited for.
func measure(cmd *exec.Cmd) (cost, error) {
	begun := time.Now()
	err := cmd.Run()
	c := cost{wall: time.Since(begun)}
	if ended := cmd.ProcessState; ended != nil {
		c.cpu = ended.UserTime() + ended.SystemTime()
	}
	return c, err
}

// step runs a command that is not a test, and prints its output only if it fails.
func (r runner) step(ctx context.Context, argv ...string) (ok bool) {
	var out strings.Builder
	cmd := r.command(ctx, argv...)
	cmd.Stdout, cmd.Stderr = &out, &out
	c, err := measure(cmd)
	r.report.spent(r.stage, c)
	if err != nil {
		r.report.fail(failure{name: err.Error(), text: out.String(), repeat: shellquote.Join(argv...)})
	}
	return err == nil
}

// output returns the standard output of a command, without the final newline.
func (r runner) output(ctx context.Context, argv ...string) (string, error) {
	var errs strings.Builder
	cmd := r.command(ctx, argv...)
	cmd.Stderr = &errs
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", shellquote.Join(argv...), err, &errs)
	}
	return strings.TrimSuffix(string(out), "\n"), nil
}
