package output

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/helperproc"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// controlPipe is the named pipe from the store to the collector, in the store's directory. The store writes a line with
// the name of a copy for each pair of pipes that it opens, and empty lines to see whether the collector reads.
const controlPipe = ".collector.pipe"

// collectorTimeout is how long a collector process may take to open the control pipe, or to exit. collectorTries is how many
// of its starts may fail before the store collects the output itself.
const (
	collectorTimeout = 3 * time.Second
	collectorTries   = 3
)

// pingTicks is the time between two pings, in units of Config.Interval. A collector that has not read one ping by the next
// is replaced.
const pingTicks = 10

// emptyLine is the byte that a ping sends. It is a global, because with vmsplice the pipe refers to this memory until
// the collector reads it.
var emptyLine byte = '\n'

// collectorLink is the store's connection to the collector process. It also keeps that process running.
type collectorLink struct {
	cfg Config

	mu      sync.Mutex
	control *os.File // a write end of controlPipe; nil: not open yet
	sent    int64    // total bytes written to the control pipe
	pinged  int64    // total bytes written up to and including the last ping
	missed  bool     // a line was dropped because the pipe was full
	closed  bool
}

// connect opens the write end of the control pipe if it is not open yet, or always if reopen is set. The collector exits
// once this write end and the pipes of all copies are closed.
func (l *collectorLink) connect(reopen bool) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return os.ErrClosed
	}
	if l.control != nil && !reopen {
		return nil
	}

	dir, err := os.Open(l.cfg.Dir)
	if err != nil {
		return err
	}
	defer dir.Close()
	reader, err := openPipe(dir, controlPipe, os.O_RDONLY) // opening the write end below fails unless the pipe has a reader
	if err != nil {
		return err
	}
	defer reader.Close()
	writer, err := openat(dir, controlPipe, os.O_WRONLY, 0)
	if err != nil {
		return err
	}

	withFD(writer, func(fd int) { err = unix.SetNonblock(fd, true) })
	l.control.Close() // closing nil does nothing
	l.control, l.pinged = writer, 0
	return err
}

func (l *collectorLink) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.control.Close() // closing nil does nothing
	l.control, l.closed = nil, true
}

// withControlPipe calls do with the control pipe's descriptor while it holds the lock. It does nothing if the pipe is
// not open.
func (l *collectorLink) withControlPipe(do func(fd int)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.control != nil {
		withFD(l.control, do)
	}
}

// openPipes makes the output files and pipes of a copy in its directory, opens the pipes, and announces them to the collector.
func (l *collectorLink) openPipes(dir *os.File, id workload.CopyID) (both [len(streamNames)]*os.File, err error) {
	if err := l.connect(false); err != nil {
		return both, err
	}
	both, err = openStdoutAndStderr(func(name string) (*os.File, error) {
		file, err := openExpectingType(dir, liveFileName(name), os.O_WRONLY|os.O_CREATE, 0)
		if err != nil {
			return nil, err
		}
		file.Close()
		return openPipe(dir, pipeFileName(name), os.O_RDWR)
	})
	if err == nil {
		l.withControlPipe(func(fd int) { l.send(fd, id.String()) })
	}
	return both, err
}

// send writes one line to the control pipe. If no collector runs, the line is not needed, because a new collector finds
// all pipes.
func (l *collectorLink) send(fd int, line string) {
	n, err := unix.Write(fd, []byte(line+"\n"))
	l.sent += int64(max(n, 0))
	l.missed = l.missed || errors.Is(err, unix.EAGAIN)
}

// isRunning reports whether a collector has the control pipe open.
func (l *collectorLink) isRunning() (runs bool) {
	l.withControlPipe(func(fd int) {
		state := []unix.PollFd{{Fd: int32(fd)}}
		_, _ = unix.Poll(state, 0) // if this is interrupted, a later call asks again
		runs = state[0].Revents&unix.POLLERR == 0
	})
	return runs
}

// ping sends a new ping, and reports whether the collector has read all lines up to the previous one.
func (l *collectorLink) ping() (answered bool) {
	l.withControlPipe(func(fd int) {
		answered = !l.missed && l.sent-unreadBytes(fd) >= l.pinged
		// Use vmsplice, because write(2) would update the pipe's modification time and keep an idle disk busy.
		if n, err := unix.Vmsplice(fd, []unix.Iovec{{Base: &emptyLine, Len: 1}}, unix.SPLICE_F_NONBLOCK); err == nil {
			l.sent += int64(n)
		} else {
			l.send(fd, "")
		}
		l.pinged, l.missed = l.sent, false
	})
	return answered
}

// pid returns the collector's process id, taken from its lock on the control pipe. It is 0 if the collector is this
// process, or cannot be seen from it.
func (l *collectorLink) pid() (pid int) {
	l.withControlPipe(func(fd int) {
		lock := unix.Flock_t{Type: unix.F_WRLCK}
		if unix.FcntlFlock(uintptr(fd), unix.F_GETLK, &lock) == nil && lock.Type != unix.F_UNLCK {
			pid = max(int(lock.Pid), 0)
		}
	})
	return pid
}

// run keeps the log collector process running until ctx ends. It restarts the collector if that stops responding to pings.
// At the beginning, it also restarts a collector that still runs a different ganglion binary.
func (l *collectorLink) run(ctx context.Context) {
	if l.cfg.StartCollector == nil {
		return
	}
	if l.connect(false) == nil && l.isOutdated() {
		l.signalAndWait(ctx, quitSignal)
	}
	for n := 1; ctx.Err() == nil; n++ {
		if n%pingTicks == 0 && l.isRunning() && !l.ping() {
			l.cfg.Logger.Warn("the output collector does not read; replacing it")
			l.signalAndWait(ctx, unix.SIGKILL)
		}
		if !l.isRunning() {
			l.start(ctx)
		}
		sleep.For(ctx, sleep.UntilNextTick(l.cfg.Interval))
	}
}

// isOutdated reports whether the collector runs another program than this process.
func (l *collectorLink) isOutdated() bool {
	theirs, err := os.Stat("/proc/" + strconv.Itoa(l.pid()) + "/exe")
	ours, ourErr := os.Stat("/proc/self/exe")
	return err == nil && ourErr == nil && !os.SameFile(theirs, ours)
}

// signalAndWait signals the collector, and waits until it is gone.
func (l *collectorLink) signalAndWait(ctx context.Context, sig syscall.Signal) {
	if pid := l.pid(); pid > 0 && unix.Kill(pid, sig) == nil {
		pollUntil(ctx, func() bool { return l.pid() != pid })
	}
}

// start starts a collector. If that keeps failing, this process collects until ctx ends, so that no copy blocks on a
// full pipe.
func (l *collectorLink) start(ctx context.Context) {
	if l.connect(true) != nil { // the pipe may have been deleted
		return
	}
	var err error
	for range collectorTries {
		if err = l.cfg.StartCollector(ctx); err == nil && pollUntil(ctx, l.isRunning) || ctx.Err() != nil {
			return
		}
	}

	if err == nil {
		err = fmt.Errorf("it did not open %s within %s", controlPipe, collectorTimeout)
	}
	l.cfg.Logger.Error("start the output collector: the agent collects output itself, and copies that write will wait while it is stopped", "error", err)
	if err := Collect(ctx, l.cfg); err != nil {
		l.cfg.Logger.Error("collect output", "error", err)
	}
}

// pollUntil reports whether done becomes true within collectorTimeout.
func pollUntil(ctx context.Context, done func() bool) bool {
	ctx, cancel := context.WithTimeout(ctx, collectorTimeout)
	defer cancel()
	for !done() {
		if !sleep.For(ctx, 5*time.Millisecond) {
			return false
		}
	}
	return true
}

// NewCollectorStarter returns a Config.StartCollector that runs argv as a child process in its own session.
func NewCollectorStarter(argv []string) func(context.Context) error {
	var children []int
	return func(context.Context) error {
		children = slices.DeleteFunc(children, func(pid int) bool {
			reaped, _ := unix.Wait4(pid, nil, unix.WNOHANG, nil)
			return reaped != 0
		})
		cmd := helperproc.Command(argv)
		if err := cmd.Start(); err != nil {
			return err
		}
		children = append(children, cmd.Process.Pid)
		return cmd.Process.Release()
	}
}
