//go:build linux

package restic

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/durable"
	"github.com/ganglion-mesh/ganglion/workload/program"
)

const (
	// restic repeats a failed request for 15 minutes, with growing waits. It is stopped when it
	// announces a wait above these limits: after about 5 s before any work, and 30 s during the work.
	firstRetries = 3 * time.Second
	laterRetries = 20 * time.Second

	probeLimit = 40 * time.Second // for an answer to a probe
	unlockTime = 10 * time.Second // between SIGINT and SIGKILL
)

// command is one run of restic.
type command struct {
	args     []string
	dir      string
	inUse    bool                                   // a program writes to the files in dir
	urgent   bool                                   // run at normal priority
	line     func(line []byte)                      // gets standard output; may be nil
	raw      io.Writer                              // gets standard output in place of line; may be nil
	input    func(context.Context, io.Writer) error // writes standard input; may be nil
	maxLine  int                                    // 0: the default
	progress func(done, total int64)

	probe       bool          // run within probeLimit
	keyless     bool          // run without the password, which saves the time to derive a key
	unlocks     bool          // run under presumeAlive
	longestWait time.Duration // 0: laterRetries
	meter       *meter        // may be nil
}

var readConfig = []string{"cat", "config", "--no-lock"}

// noPassword is in the words with which restic ends a keyless run that has found a repository.
const noPassword = "empty password"

// probe returns nil if the storage answers and has a repository.
func (r Repository) probe(ctx context.Context, longestWait time.Duration) *Error {
	err := r.exec(ctx, command{args: readConfig, urgent: true, probe: true, keyless: true, longestWait: longestWait})
	if err != nil && strings.Contains(err.Cause, noPassword) {
		return nil
	}
	return err
}

func (r Repository) probeAndRun(ctx context.Context, c command) *Error {
	if err := r.verify(ctx); err != nil {
		return err
	}
	return r.run(ctx, c)
}

// run runs a command. If it meets an expired lock, it removes all of those and tries once more.
func (r Repository) run(ctx context.Context, c command) *Error {
	err := r.watched(ctx, c)
	if err == nil || !err.expired {
		return err
	}
	_ = r.unlock(ctx, c.urgent) // the second try reports a lock that stays
	return r.watched(ctx, c)
}

// exec runs restic once. An *Error as the cause of the context's end becomes the result.
func (r Repository) exec(ctx context.Context, c command) *Error {
	if err := r.validate(); err != nil {
		return err
	}
	flags, cache := []string{"--no-cache"}, ""
	if r.CacheDir != "" && durable.Free(r.CacheDir) >= cacheReserve {
		flags, cache = []string{"--cache-dir=" + r.CacheDir, "--cleanup-cache"}, r.CacheDir
	}
	var inherit []*os.File
	if strings.HasPrefix(r.Location, "sftp:") {
		option, files, err := r.sshOption(cache)
		for _, f := range files {
			defer f.Close()
		}
		if err != nil {
			return err
		}
		flags, inherit = append(flags, option), files
	}
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	cmd := exec.CommandContext(ctx, "restic", append(flags, c.args...)...)
	cmd.Dir, cmd.Env, cmd.ExtraFiles = cmp.Or(c.dir, "/"), r.environ(r.Password), inherit
	cmd.Cancel = func() error {
		err := cmd.Process.Signal(os.Interrupt)
		if err == nil { // restic needs CPU time to drop its lock, also on a busy host
			schedule(cmd.Process.Pid, 0, ioprioDefault)
		}
		return err
	}
	cmd.WaitDelay = unlockTime
	if c.keyless {
		cmd.Env = r.environ("")
	}
	if c.probe {
		cmd.WaitDelay = time.Second
		defer time.AfterFunc(probeLimit, func() { stop(errSilent) }).Stop()
	}
	said := complaints{longestWait: cmp.Or(c.longestWait, laterRetries)}
	var verdict *Error
	began, skipped := time.Now(), false
	stdout := &lineWriter{most: cmp.Or(c.maxLine, maxLine), each: c.output}
	stderr := &lineWriter{most: maxLine, each: func(line []byte) {
		if c.inUse && vanished(line, c.dir, began) {
			skipped = true
		} else if err := said.add(line); err != nil && (verdict == nil || err.incomplete && !verdict.incomplete) {
			verdict = err
			stop(err)
		}
	}}
	cmd.Stdout, cmd.Stderr = stdout, stderr
	if c.raw != nil {
		cmd.Stdout = c.raw
	}
	if c.input != nil {
		end, err := feed(ctx, cmd, c.input, stop)
		if err != nil {
			return &Error{Cause: "start restic: " + err.Error(), Remedy: "check the limit of open files"}
		}
		defer end()
	}
	err := runOnOwnThread(cmd, c)
	stdout.flush()
	stderr.flush()
	switch {
	case verdict != nil && (verdict.incomplete || verdict.kept):
		return verdict
	case cmd.ProcessState != nil && (cmd.ProcessState.Success() || skipped && cmd.ProcessState.ExitCode() == exitIncomplete):
		return nil
	}
	return explain(ctx, err, &said)
}

// cacheReserve is the free room below which restic runs without its cache. It takes a cache that it
// cannot write for a failing repository, and retries for a minute.
const cacheReserve = 64 << 20

// exitIncomplete is the exit code of a backup that has left something out.
const exitIncomplete = 3

var errSilent = errors.New("no answer")

// explain returns the reason for which restic has failed with err.
func explain(ctx context.Context, err error, said *complaints) *Error {
	var verdict *Error
	var exit *exec.ExitError
	switch cause := context.Cause(ctx); {
	case errors.Is(err, exec.ErrNotFound):
		return &Error{Kind: KindMissing, Cause: "restic is not installed", Remedy: "install the package restic on this host"}
	case errors.As(err, &exit) && exit.ExitCode() == exitIncomplete:
		return &Error{Cause: "restic has left something out: " + classify(said.lines).Cause, Remedy: remedySource, incomplete: true}
	case errors.Is(cause, errSilent):
		return said.silence(probeLimit)
	case errors.As(cause, &verdict):
		copied := *verdict // a probe beside the command gets the same cause
		return &copied
	case cause != nil:
		return &Error{Cause: cause.Error(), err: ctx.Err()}
	case exit == nil:
		return &Error{Cause: "start restic: " + err.Error(), Remedy: "check that `restic version` runs on this host"}
	case !exit.Exited():
		return &Error{Cause: "restic has ended by " + exit.String(), Remedy: "check whether this host has run out of memory"}
	}
	failure := classify(said.lines)
	if failure.Remedy == remedyUnknown && !strings.Contains(failure.Cause, noPassword) {
		return InstalledVersion(ctx).blame(failure)
	}
	return failure
}

// output takes a line of restic's standard output.
func (c command) output(line []byte) {
	if c.meter != nil {
		c.meter.saw(line)
	}
	if c.line != nil {
		c.line(line)
	}
	var m message
	if c.progress != nil && line[0] == '{' && json.Unmarshal(line, &m) == nil && (m.Type == "status" || m.Type == "summary") {
		done := max(m.Done, m.Restored, m.Processed)
		c.progress(done, max(m.Total, done))
	}
}

// runOnOwnThread runs cmd without the priority and the OOM protection of this process. The thread
// lives as long as the child, because the kernel sends Pdeathsig when the thread ends.
func runOnOwnThread(cmd *exec.Cmd, c command) error {
	// A session of its own has no terminal to prompt on, and its own share under autogroup scheduling.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGKILL}
	result := make(chan error, 1)
	go program.OwnThread(func() {
		_, err := program.ConfineThread(program.Confinement{Plain: true})
		if c.inUse {
			followNoLinks(c.dir)
		}
		if err == nil && c.unlocks {
			err = presumeAlive()
		}
		if err == nil {
			err = cmd.Start()
		}
		if err == nil {
			demote(cmd.Process.Pid, c.urgent)
			m := cmp.Or(c.meter, &meter{})
			m.pid.Store(int64(cmd.Process.Pid))
			err = cmd.Wait()
			m.pid.Store(0)
		}
		result <- err
	})
	return <-result
}

// demote lowers the priorities of a new child. The child is stopped meanwhile, so that no new thread
// is missed. To lower the starting thread instead would let a busy host stall this process's runtime.
func demote(pid int, urgent bool) {
	_ = unix.Kill(pid, unix.SIGSTOP)
	for errors.Is(unix.Waitid(unix.P_PID, pid, new(unix.Siginfo), unix.WSTOPPED|unix.WEXITED|unix.WNOWAIT, nil), unix.EINTR) {
		continue
	}
	program.ResetOOMScore(pid)
	if !urgent {
		schedule(pid, lowestNice, ioprioIdle)
	}
	_ = unix.Kill(pid, unix.SIGCONT)
}

const (
	lowestNice    = 19
	ioprioDefault = 0
	ioprioIdle    = 3 << 13
	ioprioWhoPgrp = 2
)

// schedule sets the CPU and I/O priority of a child's process group. A host that refuses one of the
// calls still gets its backup.
func schedule(pid, nice int, ioprio uintptr) {
	_ = unix.Setpriority(unix.PRIO_PGRP, pid, nice)
	_, _, _ = unix.Syscall(unix.SYS_IOPRIO_SET, ioprioWhoPgrp, uintptr(pid), ioprio)
	_ = os.WriteFile(fmt.Sprintf("/proc/%d/autogroup", pid), fmt.Append(nil, nice), 0)
}
