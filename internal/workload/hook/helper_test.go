//go:build linux

package hook

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

// delegate runs a command through a helper that is a goroutine of this process.
func delegate(ctx context.Context, t *testing.T, c Command) Result {
	t.Helper()
	var helper sync.WaitGroup
	defer helper.Wait()
	return Delegate(ctx, c, func(socket *os.File) error {
		fd, err := syscall.Dup(int(socket.Fd()))
		if err != nil {
			return err
		}
		syscall.CloseOnExec(fd)
		helper.Go(func() {
			own := os.NewFile(uintptr(fd), "socket")
			defer own.Close()
			if err := RunHelper(own); err != nil {
				t.Error(err)
			}
		})
		return nil
	})
}

// TestCommandHasTheSameResultInProcessAndInAHelper: a command has the same result in this process and in a helper.
func TestCommandHasTheSameResultInProcessAndInAHelper(t *testing.T) {
	for name, tt := range map[string]struct {
		script string
		change func(*Command)
		want   Result
	}{
		"success": {script: "echo out; echo err >&2", want: Result{Started: true, Exited: true, Output: []byte("out\n"), Stderr: []byte("err\n")}},
		"failure": {script: "exit 203", want: Result{Started: true, Exited: true, Status: 203}},
		"signal":  {script: "kill -KILL $$", want: Result{Started: true, Cause: "it was ended by a signal: signal: killed"}},
		"timeout": {
			script: "exec sleep 1000", change: func(c *Command) { c.Timeout = 50 * time.Millisecond },
			want: Result{Started: true, Cause: ErrTooSlow.Error()},
		},
		"no program": {
			change: func(c *Command) { c.Argv = []string{"/nowhere"} },
			want:   Result{Cause: "fork/exec /nowhere: no such file or directory"},
		},
		"more output than a pipe holds": {
			script: "set -e; echo start; head -c 300000 /dev/zero; head -c 300000 /dev/zero >&2; echo last! >&2",
			change: func(c *Command) { c.Output, c.KeepStart = 6, true },
			want:   Result{Started: true, Exited: true, Output: []byte("start\n"), Stderr: []byte("last!\n")},
		},
	} {
		c, _ := shell(t, tt.script)
		if c.Errors = false; tt.change != nil {
			tt.change(&c)
		}
		if got := Execute(t.Context(), c); !reflect.DeepEqual(got, tt.want) {
			t.Errorf("%s: %+v, want %+v", name, got, tt.want)
		}
		if got := delegate(t.Context(), t, c); !reflect.DeepEqual(got, tt.want) {
			t.Errorf("%s, in a helper: %+v, want %+v", name, got, tt.want)
		}
	}
}

func TestCancelKillsADelegatedCommand(t *testing.T) {
	c, dir := shell(t, "echo $$ >$1/pid; exec sleep 1000")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	ended := make(chan Result, 1)
	go func() { ended <- delegate(ctx, t, c) }()

	pid := pidIn(t, filepath.Join(dir, "pid"))
	cancel()
	if r := <-ended; !r.Started || r.Cause != context.Canceled.Error() || alive(pid) {
		t.Errorf("%+v; the command is alive: %t", r, alive(pid))
	}
}

func TestCommandIsReportedAsNotStartedIfItsHelperProcessNeverRuns(t *testing.T) {
	c, _ := shell(t, "true")
	for want, startErr := range map[string]error{"refused": errors.New("refused"), "did not start": nil} {
		r := Delegate(t.Context(), c, func(*os.File) error { return startErr })
		if r.Started || !strings.Contains(r.Cause, want) {
			t.Errorf("%+v, want a cause with %q", r, want)
		}
	}
}
