//go:build linux

package restic

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

const (
	// restic repeats a failed request for 15 minutes, with growing waits. It is stopped when it announces a wait above these
	// limits, which happens after about 5 s during a probe, and 30 s during the real work.
	maxProbeRetryWait = 3 * time.Second
	maxRetryWait      = 20 * time.Second

	probeTimeout   = 40 * time.Second // how long the storage may take to answer a probe
	interruptGrace = 10 * time.Second // between SIGINT and SIGKILL
)

// command is one run of restic.
type command struct {
	args     []string
	dir      string
	inUse    bool                                   // set if a program writes to the files in dir
	urgent   bool                                   // run at normal priority
	line     func(line []byte)                      // gets standard output; may be nil
	raw      io.Writer                              // if set, gets standard output unsplit, instead of the line callback
	input    func(context.Context, io.Writer) error // writes standard input; may be nil
	maxLine  int                                    // longest line of standard output, in bytes; 0 means the constant maxLine
	progress func(done, total int64)

	probe       bool // the run only tests the storage, and is stopped after probeTimeout
	keyless     bool // run without the password, which saves the time to derive a key
	unlocks     bool // for restic unlock: remove only the expired locks, and those of deadPids
	deadPids    []int
	longestWait time.Duration  // longest retry delay that restic may announce before it is stopped; 0: maxRetryWait
	meter       *progressMeter // measures progress, to detect a stall; may be nil
}

var readConfig = []string{"cat", "config", "--no-lock"}

// noPassword is part of the error message that restic prints if it has found a repository but was given no password.
const noPassword = "empty password"

// probe returns nil if the storage answers and has a repository. It first tries without the password, which is quicker. If
// restic's answer to that is not understood, the exit code of a run with the password decides.
func (r Repository) probe(ctx context.Context, longestWait time.Duration) *Error {
	c := command{args: readConfig, urgent: true, probe: true, keyless: true, longestWait: longestWait}
	switch err := r.exec(ctx, c); {
	case err == nil || strings.Contains(err.Cause, noPassword):
		return nil
	case err.noRepository || err.Kind != KindOther && err.Kind != KindPassword:
		return err
	}
	c.keyless = false
	return r.exec(ctx, c)
}

func (r Repository) verifyAndRun(ctx context.Context, c command) *Error {
	if err := r.verifyRepository(ctx); err != nil {
		return err
	}
	return r.run(ctx, c)
}

// run runs a restic command. If a lock blocks the command and some locks are stale, run removes those and tries once more.
func (r Repository) run(ctx context.Context, c command) *Error {
	err := r.runWithWatchdog(ctx, c)
	if err != nil && err.Kind == KindLocked {
		if found, _ := r.removeStaleLocks(ctx, c.urgent); found { // if a lock remains, the second try reports it
			err = r.runWithWatchdog(ctx, c)
		}
	}
	if err != nil && err.Kind == KindDamaged {
		r.emptyCache()
	}
	return err
}

// emptyCache removes the files that restic has cached. restic caches a damaged file too, and would fail on it even after the
// repository is repaired. The directories stay, because another restic may be writing to them.
func (r Repository) emptyCache() {
	if r.CacheDir == "" {
		return
	}
	for _, pattern := range []string{"*/data/*/[0-9a-f]*", "*/index/[0-9a-f]*", "*/snapshots/[0-9a-f]*"} {
		files, _ := fs.Glob(os.DirFS(r.CacheDir), pattern) // the pattern is valid
		for _, file := range files {
			_ = os.Remove(filepath.Join(r.CacheDir, file)) // a file that remains is removed after the next failure
		}
	}
}

// exec runs restic once. If ctx is cancelled with an *Error as its cause, exec returns that error.
func (r Repository) exec(ctx context.Context, c command) *Error {
	if err := r.validate(); err != nil {
		return err
	}

	flags, cache := []string{"--no-cache"}, ""
	if r.CacheDir != "" && hasRoomForCache(r.CacheDir) {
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
		// The interrupt was delivered. Give restic normal priority, so that it can release its lock in time even on a busy
		// host.
		if err == nil {
			setPriority(cmd.Process.Pid, 0, ioprioDefault)
		}
		return err
	}
	cmd.WaitDelay = interruptGrace
	if c.keyless {
		cmd.Env = r.environ("")
	}
	if c.probe {
		cmd.WaitDelay = time.Second
		defer time.AfterFunc(probeTimeout, func() { stop(errNoAnswer) }).Stop()
	}

	errLog := stderrLog{longestWait: cmp.Or(c.longestWait, maxRetryWait), dir: c.dir}
	var verdict *Error
	began, skipped := time.Now(), false
	stdout := &lineWriter{maxLen: cmp.Or(c.maxLine, maxLine), onLine: c.handleOutput}
	stderr := &lineWriter{maxLen: maxLine, onLine: func(line []byte) {
		if c.inUse && isAboutVanishedEntry(line, c.dir, began) {
			skipped = true
		} else if err := errLog.add(line); err != nil && (verdict == nil || err.incomplete && !verdict.incomplete) {
			verdict = err
			stop(err)
		}
	}}
	cmd.Stdout, cmd.Stderr = stdout, stderr
	if c.raw != nil {
		cmd.Stdout = c.raw
	}
	if c.input != nil {
		end, err := feedStdin(ctx, cmd, c.input, stop)
		if err != nil {
			return &Error{Cause: "start restic: " + err.Error(), Remedy: "check the limit of open files"}
		}
		defer end()
	}

	recorded := cache != "" && c.meter != nil && !slices.Contains(c.args, "--no-lock")
	err := runOnOwnThread(cmd, c, func(pid int) {
		if recorded {
			r.recordRun(pid, began)
		}
	})
	if recorded && cmd.ProcessState != nil && cmd.ProcessState.Exited() {
		_ = os.Remove(runRecordPath(cache, cmd.ProcessState.Pid())) // a record that remains expires
	}
	stdout.flush()
	stderr.flush()
	switch {
	case verdict != nil && (verdict.incomplete || verdict.removalRefused):
		return verdict
	case cmd.ProcessState != nil && (cmd.ProcessState.Success() || skipped && cmd.ProcessState.ExitCode() == exitIncomplete):
		return nil
	}
	return explainFailure(ctx, err, &errLog)
}

// cacheReserve is the free disk space below which restic runs without its cache. restic mistakes a cache that it cannot
// write for a failing repository, and retries for a minute.
const cacheReserve = 64 << 20

// The exit codes of restic that name a cause. Before 0.17 it has only the first.
const (
	exitIncomplete    = 3 // a backup could not read some files
	exitNoRepository  = 10
	exitLocked        = 11
	exitWrongPassword = 12
)

var errNoAnswer = errors.New("no answer")

// explainFailure returns the reason why restic has failed with err.
func explainFailure(ctx context.Context, err error, errLog *stderrLog) *Error {
	var verdict *Error
	var exit *exec.ExitError
	switch cause := context.Cause(ctx); {
	case errors.Is(err, exec.ErrNotFound):
		return &Error{Kind: KindMissing, Cause: "restic is not installed", Remedy: "install the package restic on this host"}
	case errors.As(err, &exit) && exit.ExitCode() == exitIncomplete:
		return &Error{Cause: "restic has left something out: " + classifyStderr(errLog.lines).Cause, Remedy: remedySource, incomplete: true}
	case errors.Is(cause, errNoAnswer):
		return errLog.timeoutError(probeTimeout)
	case errors.As(cause, &verdict):
		copied := *verdict // return a copy: callers modify the error, and a concurrent probe may share it
		return &copied
	case cause != nil:
		return &Error{Cause: cause.Error(), err: ctx.Err()}
	case exit == nil:
		return &Error{Cause: "start restic: " + err.Error(), Remedy: "check that `restic version` runs on this host"}
	case !exit.Exited():
		return &Error{Cause: "restic has ended by " + exit.String(), Remedy: "check whether this host has run out of memory"}
	case exit.ExitCode() == exitNoRepository:
		return noRepositoryError()
	case exit.ExitCode() == exitLocked:
		return lockedError(strings.Join(errLog.lines, "\n"))
	case exit.ExitCode() == exitWrongPassword:
		return &Error{Kind: KindPassword, Cause: causePassword, Remedy: remedyPassword}
	}
	failure := classifyStderr(errLog.lines)
	if failure.Remedy == remedyUnknown && !strings.Contains(failure.Cause, noPassword) {
		return InstalledVersion(ctx).addUpgradeRemedy(failure)
	}
	return failure
}

// handleOutput passes a line of restic's standard output to the command's meter, line callback and progress callback.
func (c command) handleOutput(line []byte) {
	if c.meter != nil {
		c.meter.noteLine(line)
	}
	if c.line != nil {
		c.line(line)
	}
	var m jsonMessage
	if c.progress != nil && line[0] == '{' && json.Unmarshal(line, &m) == nil && (m.Type == "status" || m.Type == "summary") {
		done := max(m.Done, m.Restored, m.Processed)
		c.progress(done, max(m.Total, done))
	}
}

// runOnOwnThread runs cmd without the priority and the OOM protection of this process. The starting thread lives as long as
// the child, because the kernel sends Pdeathsig when that thread ends.
func runOnOwnThread(cmd *exec.Cmd, c command, started func(pid int)) error {
	// A new session has no terminal to prompt on, and gets its own share under autogroup scheduling.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGKILL}
	result := make(chan error, 1)
	go program.RunOnDedicatedThread(func() {
		_, err := program.ConfineThread(program.Confinement{Plain: true})
		if c.inUse {
			remountNoSymlinkFollow(c.dir)
		}
		if err == nil && c.unlocks {
			err = makeOtherPidsSeemAlive(c.deadPids)
		}

		if err == nil {
			err = cmd.Start()
		}
		if err == nil {
			started(cmd.Process.Pid)
			setChildOOMScoreAndPriority(cmd.Process.Pid, c.urgent)
			m := cmp.Or(c.meter, &progressMeter{})
			m.pid.Store(int64(cmd.Process.Pid))
			err = cmd.Wait()
			m.pid.Store(0)
		}
		result <- err
	})
	return <-result
}

// setChildOOMScoreAndPriority resets the OOM score of a new child process. Unless the work is urgent, it also lowers the
// child's CPU and I/O priority. The child is suspended meanwhile, so that it cannot create a thread that misses the change.
// The child cannot simply inherit a low priority from one of our threads, because a starved thread could stall this
// process's Go runtime.
func setChildOOMScoreAndPriority(pid int, urgent bool) {
	_ = unix.Kill(pid, unix.SIGSTOP)
	for errors.Is(unix.Waitid(unix.P_PID, pid, new(unix.Siginfo), unix.WSTOPPED|unix.WEXITED|unix.WNOWAIT, nil), unix.EINTR) {
		continue
	}
	program.ResetOOMScore(pid)
	if !urgent {
		setPriority(pid, lowestNice, ioprioIdle)
	}
	_ = unix.Kill(pid, unix.SIGCONT)
}

const (
	lowestNice    = 19
	ioprioDefault = 0
	ioprioIdle    = 3 << 13
	ioprioWhoPgrp = 2
)

// setPriority sets the CPU and I/O priority of a child's process group. Errors are ignored, so that a host that refuses one
// of the calls still gets its backup.
func setPriority(pid, nice int, ioprio uintptr) {
	_ = unix.Setpriority(unix.PRIO_PGRP, pid, nice)
	_, _, _ = unix.Syscall(unix.SYS_IOPRIO_SET, ioprioWhoPgrp, uintptr(pid), ioprio)
	_ = os.WriteFile(fmt.Sprintf("/proc/%d/autogroup", pid), fmt.Append(nil, nice), 0)
}

// hasRoomForCache reports whether the disk of dir has the bytes and the inodes for a cache. restic hangs on a cache that it
// cannot write.
func hasRoomForCache(dir string) bool {
	const inodeReserve = 1024
	free, total := durable.Inodes(dir)
	return durable.AvailableBytes(dir) >= cacheReserve && (total == 0 || free >= inodeReserve)
}
