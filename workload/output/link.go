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

	"github.com/ganglion-mesh/ganglion/internal/helperproc"
	"github.com/ganglion-mesh/ganglion/internal/pause"
	"github.com/ganglion-mesh/ganglion/workload"
)

// controlPipe lies in the store's directory. The store writes a line with the name of a copy for
// each pair of pipes that it opens, and empty lines to see whether the collector reads.
const controlPipe = ".collector.pipe"

// How long a collector may take to open the control pipe or to end, and how many starts may fail
// before the store collects by itself.
const (
	collectorStart = 3 * time.Second
	collectorTries = 3
)

// pingTicks is the number of intervals within which the collector must read a line.
const pingTicks = 10

// emptyLine is a ping. The pipe refers to this memory until the collector reads it.
var emptyLine byte = '\n'

// link is the store's side of the collector.
type link struct {
	cfg Config

	mu      sync.Mutex
	control *os.File // a write end of controlPipe; nil: not open yet
	sent    int64    // bytes written to it
	pinged  int64    // sent at the last ping
	missed  bool     // a line did not fit
	closed  bool
}

// connect opens the control pipe, once or anew. The collector ends when this end and all pipes of
// copies are closed.
func (l *link) connect(anew bool) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return os.ErrClosed
	}
	if l.control != nil && !anew {
		return nil
	}
	dir, err := os.Open(l.cfg.Dir)
	if err != nil {
		return err
	}
	defer dir.Close()
	reader, err := openPipe(dir, controlPipe, os.O_RDONLY) // without a reader the next open fails
	if err != nil {
		return err
	}
	defer reader.Close()
	writer, err := openat(dir, controlPipe, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	control(writer, func(fd int) { err = unix.SetNonblock(fd, true) })
	l.control.Close() // closing nil does nothing
	l.control, l.pinged = writer, 0
	return err
}

func (l *link) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.control.Close() // closing nil does nothing
	l.control, l.closed = nil, true
}

// use calls do with the control pipe and the lock, if the pipe is open.
func (l *link) use(do func(fd int)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.control != nil {
		control(l.control, do)
	}
}

// openPipes makes the files and pipes of a copy in its directory, and announces them.
func (l *link) openPipes(dir *os.File, id workload.CopyID) (both [len(names)]*os.File, err error) {
	if err := l.connect(false); err != nil {
		return both, err
	}
	both, err = openBoth(func(name string) (*os.File, error) {
		file, err := openKind(dir, live(name), os.O_WRONLY|os.O_CREATE, 0)
		if err != nil {
			return nil, err
		}
		file.Close()
		return openPipe(dir, pipeName(name), os.O_RDWR)
	})
	if err == nil {
		l.use(func(fd int) { l.send(fd, id.String()) })
	}
	return both, err
}

// send writes one line. If no collector runs, the line is not needed: a new one finds all pipes.
func (l *link) send(fd int, line string) {
	n, err := unix.Write(fd, []byte(line+"\n"))
	l.sent += int64(max(n, 0))
	l.missed = l.missed || errors.Is(err, unix.EAGAIN)
}

// runs reports whether a collector has the control pipe open.
func (l *link) runs() (runs bool) {
	l.use(func(fd int) {
		state := []unix.PollFd{{Fd: int32(fd)}}
		_, _ = unix.Poll(state, 0) // interrupted: asked again later
		runs = state[0].Revents&unix.POLLERR == 0
	})
	return runs
}

// ping reports whether the collector has read all lines up to the last ping.
func (l *link) ping() (answered bool) {
	l.use(func(fd int) {
		answered = !l.missed && l.sent-unread(fd) >= l.pinged
		// A write would change the pipe's time of modification, and keep an idle disk busy.
		if n, err := unix.Vmsplice(fd, []unix.Iovec{{Base: &emptyLine, Len: 1}}, unix.SPLICE_F_NONBLOCK); err == nil {
			l.sent += int64(n)
		} else {
			l.send(fd, "")
		}
		l.pinged, l.missed = l.sent, false
	})
	return answered
}

// pid returns the collector's process id by its lock. It is 0 if the collector is this process,
// or cannot be seen from it.
func (l *link) pid() (pid int) {
	l.use(func(fd int) {
		lock := unix.Flock_t{Type: unix.F_WRLCK}
		if unix.FcntlFlock(uintptr(fd), unix.F_GETLK, &lock) == nil && lock.Type != unix.F_UNLCK {
			pid = max(int(lock.Pid), 0)
		}
	})
	return pid
}

// run keeps a collector running until ctx ends. It replaces one that does not read, and one of
// another release.
func (l *link) run(ctx context.Context) {
	if l.cfg.StartCollector == nil {
		return
	}
	if l.connect(false) == nil && l.outdated() {
		l.end(ctx, quitSignal)
	}
	for n := 1; ctx.Err() == nil; n++ {
		if n%pingTicks == 0 && l.runs() && !l.ping() {
			l.cfg.Logger.Warn("the output collector does not read; replacing it")
			l.end(ctx, unix.SIGKILL)
		}
		if !l.runs() {
			l.start(ctx)
		}
		pause.For(ctx, pause.Tick(l.cfg.Interval))
	}
}

// outdated reports whether the collector runs another program than this process.
func (l *link) outdated() bool {
	theirs, err := os.Stat("/proc/" + strconv.Itoa(l.pid()) + "/exe")
	ours, ourErr := os.Stat("/proc/self/exe")
	return err == nil && ourErr == nil && !os.SameFile(theirs, ours)
}

// end signals the collector, and waits until it is gone.
func (l *link) end(ctx context.Context, sig syscall.Signal) {
	if pid := l.pid(); pid > 0 && unix.Kill(pid, sig) == nil {
		await(ctx, func() bool { return l.pid() != pid })
	}
}

// start starts a collector. If that keeps failing, this process collects until ctx ends, so that
// no copy waits for room in its pipe.
func (l *link) start(ctx context.Context) {
	if l.connect(true) != nil { // the pipe may have been deleted
		return
	}
	var err error
	for range collectorTries {
		if err = l.cfg.StartCollector(ctx); err == nil && await(ctx, l.runs) || ctx.Err() != nil {
			return
		}
	}
	if err == nil {
		err = fmt.Errorf("it did not open %s within %s", controlPipe, collectorStart)
	}
	l.cfg.Logger.Error("start the output collector: the agent collects output itself, and copies that write will wait while it is stopped", "error", err)
	if err := Collect(ctx, l.cfg); err != nil {
		l.cfg.Logger.Error("collect output", "error", err)
	}
}

// await reports whether done becomes true within collectorStart.
func await(ctx context.Context, done func() bool) bool {
	ctx, cancel := context.WithTimeout(ctx, collectorStart)
	defer cancel()
	for !done() {
		if !pause.For(ctx, 5*time.Millisecond) {
			return false
		}
	}
	return true
}

// Spawn returns a Config.StartCollector that runs argv as a child process in its own session.
func Spawn(argv []string) func(context.Context) error {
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
