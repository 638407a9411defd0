package output

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// Command is the command-line argument that makes the ganglion binary run as the output collector. The next argument is the
// output directory.
const Command = "collector"

// quitSignal ends the collector even while copies run. The collector ignores the usual signals: at a shutdown it must
// outlast the copies, and it exits by itself after them.
const quitSignal = unix.SIGUSR1

// batchDelay is the collector's pause after a pass in which no pipe was half full. It limits how often a copy that
// writes line by line wakes the collector.
const batchDelay = 2 * time.Millisecond

// recheckInterval is how often the collector looks at unfinished lines and at pipes without writers.
const recheckInterval = 500 * time.Millisecond

// largestPipe is the size to which an unprivileged copy may enlarge its pipe.
const largestPipe = 1 << 20

// RunCollector is the main function of a collector's process.
func RunCollector(dir string) error {
	signal.Ignore(unix.SIGTERM, unix.SIGINT, unix.SIGHUP)
	ctx, stop := signal.NotifyContext(context.Background(), quitSignal)
	defer stop()
	return Collect(ctx, Config{Dir: dir})
}

// Collect moves the output of copies from their pipes into size-limited files. It returns when ctx ends, or when neither the
// agent's Store nor any copy has a pipe open. It returns at once if another collector is running.
func Collect(ctx context.Context, cfg Config) error {
	if err := cfg.validate(); err != nil {
		return err
	}
	c := &collector{
		cfg: cfg, epollFD: -1, control: -1, buf: make([]byte, chunkBytes),
		sources: map[int32]*source{}, pipes: map[uint64]bool{}, waiting: map[*source]bool{},
	}
	defer c.close()
	err := c.open()
	if err == nil {
		err = c.run(ctx)
	}
	if err != nil && !errors.Is(err, unix.EWOULDBLOCK) {
		return fmt.Errorf("collect output in %s: %w", cfg.Dir, err)
	}
	return nil
}

// collector has the state of Collect. One goroutine uses it.
type collector struct {
	cfg         Config
	root        *os.Root
	epollFD     int    // an epoll instance
	control     int    // the read end of controlPipe
	line        []byte // the incomplete last line read from controlPipe
	sources     map[int32]*source
	pipes       map[uint64]bool // inodes of the pipes that are already open as sources
	buf         []byte
	journal     journalQueue
	waiting     map[*source]bool // sources to check again: they have no writer, or pending journal messages
	lastRecheck time.Time        // time of the last periodic check of pipes with no writer or with unsent journal lines
}

// open opens the output directory, the control pipe and the epoll instance. It takes two locks on the control pipe. The
// flock keeps a second collector from running. The fcntl lock lets the agent look up this process's pid.
func (c *collector) open() (err error) {
	if c.root, err = os.OpenRoot(c.cfg.Dir); err != nil {
		return err
	}
	if c.journal.masks.dataDir, err = os.OpenRoot(filepath.Dir(c.cfg.Dir)); err != nil {
		return err
	}
	if c.control, err = openReadEnd(unix.AT_FDCWD, filepath.Join(c.cfg.Dir, controlPipe)); err != nil {
		return fmt.Errorf("open %s: %w", controlPipe, err)
	}
	if err := unix.Flock(c.control, unix.LOCK_EX|unix.LOCK_NB); err != nil {
		return err
	}
	// The agent queries this lock for the collector's pid when it needs to restart the collector.
	_ = unix.FcntlFlock(uintptr(c.control), unix.F_SETLK, &unix.Flock_t{Type: unix.F_RDLCK})
	if c.epollFD, err = unix.EpollCreate1(unix.EPOLL_CLOEXEC); err != nil {
		return err
	}
	return c.watch(c.control, unix.EPOLLIN|unix.EPOLLET) // Use edge triggering, or epoll would report a hang-up endlessly while the agent is down.
}

func (c *collector) watch(fd int, events uint32) error {
	return unix.EpollCtl(c.epollFD, unix.EPOLL_CTL_ADD, fd, &unix.EpollEvent{Events: events, Fd: int32(fd)})
}

func (c *collector) close() {
	for _, src := range c.sources {
		c.remove(src)
	}
	c.journal.wait()
	unix.Close(c.epollFD)
	unix.Close(c.control)
	for _, root := range []*os.Root{c.root, c.journal.masks.dataDir} {
		if root != nil {
			root.Close()
		}
	}
}

func (c *collector) run(ctx context.Context) error {
	woken, wake, err := os.Pipe()
	if err != nil {
		return err
	}
	defer woken.Close()
	defer wake.Close()
	defer context.AfterFunc(ctx, func() { wake.Close() })()
	if err := c.watch(int(woken.Fd()), unix.EPOLLIN); err != nil {
		return err
	}

	apps, err := fs.ReadDir(c.root.FS(), ".")
	if err != nil {
		return err
	}
	for _, app := range apps {
		for _, id := range copiesIn(c.root, app.Name()) {
			c.add(id)
		}
	}

	events := make([]unix.EpollEvent, 256)
	for agentConnected := c.openAnnouncedPipes(); ctx.Err() == nil && (agentConnected || len(c.sources) > 0); {
		n, err := unix.EpollWait(c.epollFD, events, c.timeout())
		if err != nil && !errors.Is(err, unix.EINTR) {
			return err
		}

		largestChunk := 0
		for _, e := range events[:max(n, 0)] {
			if src := c.sources[e.Fd]; src != nil {
				largestChunk = max(largestChunk, c.drain(src))
			} else if int(e.Fd) == c.control {
				agentConnected = c.openAnnouncedPipes()
			}
		}

		c.recheckWaitingPipes()
		if largestChunk > 0 && largestChunk < chunkBytes/2 {
			sleep.For(ctx, batchDelay)
		}
		if !agentConnected && len(c.sources) == 0 {
			agentConnected = c.openAnnouncedPipes() // check again: a restarted agent opens the pipe without causing an epoll event
		}
	}
	return nil
}

// openAnnouncedPipes reads the copy IDs that the agent has written to the control pipe, and opens the output pipes of those copies.
// It reports whether the agent still has the control pipe open.
func (c *collector) openAnnouncedPipes() (agentConnected bool) {
	for {
		var buf [4096]byte
		n, err := unix.Read(c.control, buf[:])
		if n <= 0 {
			return err != nil // EAGAIN: the agent has the pipe open; EOF: it has not
		}
		lines := bytes.Split(append(c.line, buf[:n]...), []byte("\n"))
		c.line = lines[len(lines)-1]
		for _, name := range lines[:len(lines)-1] {
			if id, err := workload.ParseCopyID(string(name)); err == nil {
				c.add(id)
			}
		}
	}
}

// add opens the pipes of a copy, unless they are open.
func (c *collector) add(id workload.CopyID) {
	for _, name := range streamNames {
		src := &source{streamFiles: streamFiles{c.root, dirOf(id), name}, id: id, lossCause: io.ErrShortWrite}
		var err error
		if src.fd, err = src.openPipe(); err != nil {
			continue // the copy was purged meanwhile
		}
		var st unix.Stat_t
		if unix.Fstat(src.fd, &st) != nil || c.pipes[st.Ino] || c.watch(src.fd, unix.EPOLLIN) != nil {
			unix.Close(src.fd)
			continue
		}
		src.inode = st.Ino
		c.sources[int32(src.fd)], c.pipes[st.Ino] = src, true
		// epoll reports no hang-up for a pipe that had no writer when it was opened. Drain the pipe now to detect that case.
		for i := 0; i <= largestPipe/chunkBytes && c.drain(src) > 0; i++ {
		}
	}
}

func (c *collector) remove(src *source) {
	c.queueForJournal(src, src.lines.expire(time.Now().Add(journalWindow)))
	// Unregister explicitly. Closing the descriptor does not remove it from epoll while a just-forked child holds a
	// duplicate.
	_ = unix.EpollCtl(c.epollFD, unix.EPOLL_CTL_DEL, src.fd, nil)
	unix.Close(src.fd)
	delete(c.sources, int32(src.fd))
	delete(c.pipes, src.inode)
	delete(c.waiting, src)
}

// drain moves one chunk of output from a pipe to its log file, and returns the chunk's size. A pipe with no writers left is
// normally closed. It stays open while the copy's systemd unit exists, because systemd can reopen the pipe for a restart
// only if it has a reader.
func (c *collector) drain(src *source) int {
	n, err := src.drain(c.buf, c.cfg)
	vacant := err != nil
	if vacant && !src.unitIsLoaded() {
		c.remove(src)
		return 0
	}

	if vacant != src.noWriter {
		src.noWriter = vacant
		event := unix.EpollEvent{Events: unix.EPOLLIN, Fd: int32(src.fd)}
		if vacant {
			event.Events |= unix.EPOLLET // level-triggered epoll would report the hang-up endlessly
		}
		_ = unix.EpollCtl(c.epollFD, unix.EPOLL_CTL_MOD, src.fd, &event) // it cannot fail for a watched descriptor
	}

	var messages []string
	if src.unit != "" {
		messages = src.lines.feed(c.buf[:n], time.Now())
	}
	c.queueForJournal(src, messages)
	return n
}

// queueForJournal queues messages of one stream for the systemd journal. It also marks the stream for the periodic check if
// the stream has unsent messages or no writer.
func (c *collector) queueForJournal(src *source, messages []string) {
	if len(messages) > 0 && !c.journal.add(journalBatch{src.id, src.name, src.unit, messages}) {
		src.lines.skipped += len(messages)
	}
	if delete(c.waiting, src); src.noWriter || !src.lines.due().IsZero() {
		c.waiting[src] = true
	}
}

// recheckWaitingPipes sends the journal messages that are due, and checks the pipes without writers. It runs at most once in recheckInterval.
func (c *collector) recheckWaitingPipes() {
	now := time.Now()
	if now.Sub(c.lastRecheck) < recheckInterval {
		return
	}
	c.lastRecheck = now
	for _, src := range slices.Collect(maps.Keys(c.waiting)) {
		if due := src.lines.due(); !due.IsZero() && !now.Before(due) {
			c.queueForJournal(src, src.lines.expire(now))
		}
		if src.noWriter {
			c.drain(src)
		}
	}
}

// timeout returns how many milliseconds the collector may wait for events, or -1 for no limit.
func (c *collector) timeout() int {
	if len(c.waiting) == 0 {
		return -1
	}
	return int(recheckInterval.Milliseconds())
}
