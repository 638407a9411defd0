//go:build linux

package hook

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// testHelpers starts the helpers of a Runner as goroutines of this process.
type testHelpers struct {
	*Runner
	idleTimeout time.Duration
	cgroups     cgroupParent

	starts atomic.Int32
	ended  chan struct{} // gets a value for each helper that has ended
}

func newTestHelpers(t *testing.T) *testHelpers {
	h := &testHelpers{idleTimeout: time.Hour, cgroups: cgroupParent{dir: ownCgroupDir()}, ended: make(chan struct{}, 1000)}
	var running sync.WaitGroup
	h.Runner = NewRunner(func(_ context.Context, socket *os.File) (func(), error) {
		conn, err := net.FileConn(socket)
		if err != nil {
			return nil, err
		}
		h.starts.Add(1)
		t.Cleanup(func() { // as PID 1 does, keep the socket open beyond the helper's last read
			h.Close()
			running.Wait()
			conn.Close()
		})
		one := &helper{
			control: conn.(*net.UnixConn), program: os.Args[0], idleTimeout: h.idleTimeout, cgroups: h.cgroups,
			prepareDefaultUser: func() error { return nil },
		}
		running.Go(func() {
			if err := one.serve(); err != nil {
				t.Error(err)
			}
			h.ended <- struct{}{}
		})
		return func() {}, nil
	})
	return h
}

// mustSucceed runs a command that does nothing.
func (h *testHelpers) mustSucceed(t *testing.T) {
	t.Helper()
	c, _ := shell(t, "true")
	if err := h.Run(t.Context(), c).Err(); err != nil {
		t.Error(err)
	}
}

func delegate(ctx context.Context, t *testing.T, c Command) Result {
	return newTestHelpers(t).Run(ctx, c)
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
			want: Result{Started: true, TimedOut: true, Cause: ErrTooSlow.Error()},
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
		r := NewRunner(func(context.Context, *os.File) (func(), error) { return nil, startErr }).Run(t.Context(), c)
		if r.Started || !strings.Contains(r.Cause, want) {
			t.Errorf("%+v, want a cause with %q", r, want)
		}
	}
}

func TestCommandsDoNotDisturbEachOther(t *testing.T) {
	h := newTestHelpers(t)
	patient, dir := shell(t, "echo $$ >$1/pid; until test -e $1/go; do sleep 0.01; done")
	ended := make(chan Result, 1)
	go func() { ended <- h.Run(t.Context(), patient) }()
	pidIn(t, filepath.Join(dir, "pid"))

	for _, script := range []string{"kill -KILL 0", "kill -STOP 0", "exec yes"} {
		c, _ := shell(t, script)
		c.Timeout = 100 * time.Millisecond
		if r := h.Run(t.Context(), c); !r.Started || r.Exited {
			t.Errorf("%s: %+v", script, r)
		}
	}
	if err := os.WriteFile(filepath.Join(dir, "go"), nil, 0o644); err != nil {
		t.Fatal(err)
	}
	if err := (<-ended).Err(); err != nil {
		t.Error(err)
	}
}

func TestHelperEndsAndIsStartedAgain(t *testing.T) {
	for name, tt := range map[string]struct{ before, between func(*testHelpers) }{
		"idle":       {before: func(h *testHelpers) { h.idleTimeout = 200 * time.Millisecond }},
		"no cgroups": {before: func(h *testHelpers) { h.cgroups = cgroupParent{} }},
		"closed":     {between: func(h *testHelpers) { h.Close() }},
	} {
		t.Run(name, func(t *testing.T) {
			h := newTestHelpers(t)
			if tt.before != nil {
				tt.before(h)
			}
			h.mustSucceed(t)
			if tt.between != nil {
				tt.between(h)
			}
			<-h.ended
			h.mustSucceed(t)
			if h.starts.Load() < 2 {
				t.Error("no second helper was started")
			}
		})
	}
}

func TestHelperThatHangsIsKilled(t *testing.T) {
	kills := 0
	r := NewRunner(func(_ context.Context, socket *os.File) (func(), error) {
		unread, err := net.FileConn(socket)
		return func() { kills++; unread.Close() }, err
	})
	r.answerTimeout = 10 * time.Millisecond
	c, _ := shell(t, "true")
	for range 2 {
		if got := r.Run(t.Context(), c); got.Started || got.TimedOut || !strings.Contains(got.Cause, "did not answer") {
			t.Errorf("%+v", got)
		}
	}
	if kills != 2 {
		t.Errorf("%d of 2 helpers were killed", kills)
	}
}
