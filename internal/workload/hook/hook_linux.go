// Package hook runs a user's command on this host: unprivileged, in its own cgroup
// and with a timeout. Afterwards it kills all processes that the command has
// started.
package hook

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// Reasons for which a command is killed.
var (
	ErrTooSlow = errors.New("it did not end in time and was killed")
	ErrTooMuch = errors.New("it wrote too much and was killed")
)

// Command describes a command to run.
type Command struct {
	// Name becomes part of the name of the command's cgroup. It consists of letters, digits and dashes.
	Name string
	// Argv is the program, by its absolute path, and its arguments; required. No
	// shell sees them.
	Argv []string
	// Env is the whole environment, besides a plain PATH, and HOME, USER and LOGNAME of the user.
	Env []string
	// User is the name or uid of the user that runs the command. The default is the user of this process. If that is
	// root, the default is an unprivileged user. Only the default user cannot gain privileges, as by sudo.
	User string
	// Timeout is required. After it, the command is killed with all processes that it has started.
	Timeout time.Duration
	// Output is how many bytes of output are kept; required.
	Output int
	// Errors, if true, makes the captured output include stderr as well as stdout. Otherwise Result.Stderr has the end of stderr.
	Errors bool
	// Strict kills and fails a command that writes more than Output. Otherwise the
	// end of the output is kept.
	Strict bool
	// KeepStart keeps the start of the output instead of its end. The rest is read and discarded.
	KeepStart bool
}

func (c *Command) validate() error {
	switch {
	case len(c.Argv) == 0 || !filepath.IsAbs(c.Argv[0]):
		return errors.New("a command needs a program by its absolute path")
	case c.Timeout <= 0 || c.Output <= 0:
		return errors.New("a command needs a timeout and a bound for its output")
	}
	return nil
}

// Run runs a command and returns its output, even if it has failed. The error is an *fs.PathError or *exec.Error if the
// command could not be started, and an *exec.ExitError if it did not exit with status 0. Any other error says why it was
// killed. When ctx ends the command is killed. Its remaining processes are killed too: all of them if a v2 cgroup can be
// made, otherwise those in its process group.
func Run(ctx context.Context, c Command) ([]byte, error) {
	e := newExecution(c, cgroupParent{dir: ownCgroupDir()})
	err := e.run(ctx)
	return e.stdout.b, err
}

// execution is one run of a command.
type execution struct {
	Command
	cgroups            cgroupParent
	stdout, stderr     outputBuffer
	started, hadCgroup bool
}

func newExecution(c Command, cgroups cgroupParent) *execution {
	return &execution{
		Command: c,
		cgroups: cgroups,
		stdout:  outputBuffer{maxBytes: c.Output, strict: c.Strict, keepStart: c.KeepStart, full: make(chan struct{})},
		stderr:  outputBuffer{maxBytes: c.Output},
	}
}

func (e *execution) run(ctx context.Context) error {
	if err := e.validate(); err != nil {
		return err
	}
	runAs, err := accountOf(ctx, e.User)
	if err != nil {
		return err
	}

	// If the program's file system hangs, wait here. During an exec, the Go runtime could not stop the thread for a garbage
	// collection, and all other commands would wait too.
	_, _ = os.Stat(e.Argv[0])

	ended := make(chan error)
	go func() { ended <- e.runOnOwnThread(ctx, runAs) }()
	return <-ended
}

// runOnOwnThread drops the privileges of one OS thread and starts the command from it, so that the command inherits the
// restrictions. Call it in a new goroutine: the thread is discarded when that goroutine exits. It blocks until the command
// has finished, because the thread's exit would kill the command (Pdeathsig).
func (e *execution) runOnOwnThread(ctx context.Context, runAs account) error {
	runtime.LockOSThread() // stays locked, so that the confined thread ends with the goroutine
	if unix.Gettid() == unix.Getpid() {
		// This is the main thread, which cannot be discarded and so must keep its privileges. Retry in a new goroutine. That
		// one is sure to run on another thread, because the main thread is still locked to this goroutine.
		defer runtime.UnlockOSThread()
		ended := make(chan error)
		go func() { ended <- e.runOnOwnThread(ctx, runAs) }()
		return <-ended
	}

	confinement := program.Confinement{Plain: e.User != "", Privileged: os.Geteuid() == 0, KeepBoundingSet: true}
	if _, err := program.ConfineThread(confinement); err != nil {
		return fmt.Errorf("confine the command: %w", err)
	}
	return e.startAndWait(ctx, runAs)
}

func (e *execution) startAndWait(ctx context.Context, runAs account) error {
	group := e.cgroups.makeCgroup(e.Name)
	defer func() { group.remove() }()
	ctx, cancel := context.WithTimeoutCause(ctx, e.Timeout, ErrTooSlow)
	defer cancel()

	cmd, err := e.start(group, runAs)
	if err != nil && group != nil { // this host may forbid starting a process in a cgroup (clone3)
		group.remove()
		group = nil
		cmd, err = e.start(nil, runAs)
	}
	if err != nil {
		return err
	}
	e.started, e.hadCgroup = true, group != nil
	pid := cmd.Process.Pid
	program.ResetOOMScore(pid)

	ended := make(chan struct{})
	go func() {
		awaitExitWithoutReaping(pid)
		close(ended)
	}()
	var killReason error
	select {
	case <-ended:
	case <-e.stdout.full:
		killReason = ErrTooMuch
	case <-ctx.Done():
		killReason = context.Cause(ctx)
	}

	// Kill before reaping: until then the group id cannot be reused.
	_ = unix.Kill(-pid, unix.SIGKILL)
	<-ended
	group.kill() // also kills the processes that have left the process group
	err = cmd.Wait()
	if errors.Is(killReason, ErrTooSlow) && cmd.ProcessState != nil && cmd.ProcessState.Exited() {
		killReason = nil // the command had ended by itself, and this process was late
	}
	switch {
	case killReason != nil:
		err = killReason
	case e.stdout.overflowed:
		err = ErrTooMuch
	}
	return err
}

func (e *execution) start(group *cgroup, runAs account) (*exec.Cmd, error) {
	cmd := exec.Command(e.Argv[0], e.Argv[1:]...)
	cmd.Dir = "/"
	cmd.Env = slices.Concat([]string{"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}, runAs.environment(), e.Env)
	cmd.Stdout, cmd.Stderr = &e.stdout, &e.stderr
	if e.Errors {
		cmd.Stderr = &e.stdout
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Credential: runAs.credential, Pdeathsig: syscall.SIGKILL}
	group.addTo(cmd.SysProcAttr)
	cmd.WaitDelay = time.Second // for a process that has left the group and holds the pipe
	return cmd, cmd.Start()
}

// awaitExitWithoutReaping waits until a child has ended, and leaves it to be reaped.
func awaitExitWithoutReaping(pid int) {
	for {
		var info unix.Siginfo
		if err := unix.Waitid(unix.P_PID, pid, &info, unix.WEXITED|unix.WNOWAIT, nil); !errors.Is(err, unix.EINTR) {
			return
		}
	}
}

// outputBuffer keeps up to maxBytes of a command's output. On overflow, a strict buffer closes the channel named full, and a
// non-strict buffer keeps only the first or the last bytes.
type outputBuffer struct {
	b          []byte
	maxBytes   int
	strict     bool
	keepStart  bool
	overflowed bool
	full       chan struct{}
}

// Write implements io.Writer.
func (o *outputBuffer) Write(p []byte) (int, error) {
	n := len(p)
	if o.strict && n > o.maxBytes-len(o.b) {
		free := o.maxBytes - len(o.b)
		o.b = append(o.b, p[:free]...)
		if !o.overflowed {
			o.overflowed = true
			close(o.full)
		}
		return free, ErrTooMuch
	}
	if o.keepStart {
		o.b = append(o.b, p[:min(n, o.maxBytes-len(o.b))]...)
		return n, nil
	}
	o.b = append(o.b, p[max(0, n-o.maxBytes):]...)
	if more := len(o.b) - o.maxBytes; more > 0 {
		o.b = append(o.b[:0], o.b[more:]...)
	}
	return n, nil
}
