// Package output keeps the output of copies. A copy writes stdout and stderr to two named pipes. The collector, one
// process per host that outlives the agent, moves the bytes into size-limited files. Pipes and files lie in a directory
// that no copy can write. Readers use absolute offsets, which stay valid while the files rotate.
//
// If no collector is configured, copies append directly to the log files, and the Store rotates those by copy-and-truncate.
// The same applies to copies that were started by a release without a collector.
//
// The store also records the order of a copy's writes to stdout and stderr, and where the output of each start begins (see
// DESIGN.md). The process driver and the systemd driver both use this package.
package output

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// The two streams of a copy.
const (
	Stdout = "stdout"
	Stderr = "stderr"
)

var streamNames = [...]string{Stdout, Stderr}

// rewatchBelowBytes is a rate in bytes per second. A copy that lost its inotify watch for writing too much is watched again
// once it writes less than this.
const rewatchBelowBytes = 1 << 20

// Config says where output is kept and how much of it.
type Config struct {
	Dir      string        // made with mode 0700 if it does not exist; its parent has masks.FileName
	MaxBytes int64         // size at which a file rotates; default 10 MiB
	Keep     int           // files per stream, including the one being written; at least 2, default 3
	Interval time.Duration // time between two checks of the file sizes; default 1s
	Logger   *slog.Logger  // default: none
	// StartCollector starts a process that outlives the caller and runs Collect with the same Dir,
	// MaxBytes and Keep. Nil: copies write to files.
	StartCollector func(context.Context) error
}

func (c *Config) validate() error {
	if c.Dir == "" {
		return errors.New("open output: Dir is empty")
	}
	if c.MaxBytes == 0 {
		c.MaxBytes = 10 << 20
	}
	if c.Keep == 0 {
		c.Keep = 3
	}
	if c.MaxBytes < 0 || c.Keep < 2 {
		return fmt.Errorf("open output: MaxBytes %d and Keep %d: want more than 0 and at least 2", c.MaxBytes, c.Keep)
	}
	if c.Interval == 0 {
		c.Interval = time.Second
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return nil
}

// Store is the output of all copies of one host. It must be the only Store of
// its directory. All methods may be called concurrently.
type Store struct {
	readBlocks sync.Pool // buffers of readers, each a *[chunkBytes]byte

	cfg  Config
	root *os.Root

	indexes   *outputIndexSet
	collector *collectorLink

	tracking sync.Mutex               // held while a copy becomes tracked or released; taken before mu
	released map[workload.CopyID]bool // copies that no longer run here, but stay tracked until their pipes are drained

	mu      sync.Mutex
	streams map[streamKey]*stream // output streams that this agent process has used
	first   sync.Once
	used    chan struct{} // closed when the first stream is created
}

type streamKey struct {
	id   workload.CopyID
	name string
}

// New opens the store.
func New(cfg Config) (*Store, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(cfg.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("open output: %w", err)
	}
	root, err := os.OpenRoot(cfg.Dir)
	if err != nil {
		return nil, fmt.Errorf("open output: %w", err)
	}
	return &Store{
		cfg: cfg, root: root, indexes: newOutputIndexSet(cfg.Logger), collector: &collectorLink{cfg: cfg},
		released: map[workload.CopyID]bool{}, streams: map[streamKey]*stream{}, used: make(chan struct{}),
	}, nil
}

// Close releases the store's own descriptors. The files that Open has returned stay open.
func (s *Store) Close() error {
	if s.indexes.watcher != nil {
		s.indexes.watcher.close()
	}
	s.collector.close()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, st := range s.streams {
		st.closePipe()
	}
	clear(s.streams)
	return s.root.Close()
}

// slowTicks is the period, in units of Config.Interval, of the extra checks for rare cases: missed inotify events, and
// copies that bypass their pipes.
const slowTicks = 5

// Run keeps a collector running, limits the size of the files, and records in which order copies write, until ctx ends.
func (s *Store) Run(ctx context.Context) error {
	select { // there is nothing to do until the output of a copy is opened
	case <-ctx.Done():
		return nil
	case <-s.used:
	}

	var helpers sync.WaitGroup
	defer helpers.Wait()
	helpers.Go(func() { s.collector.run(ctx) })
	if s.indexes.watcher != nil {
		helpers.Go(func() { s.indexes.watchWrites(ctx) })
	}

	for n := 1; ; n++ {
		s.indexes.poll(n%slowTicks == 0)
		s.forgetStoppedCopies()
		if !sleep.For(ctx, sleep.UntilNextTick(s.cfg.Interval)) {
			s.indexes.poll(false)
			return nil
		}
		if err := s.rotate(n%slowTicks == 0); err != nil {
			s.cfg.Logger.Warn("rotate output", "error", err)
		}
	}
}

// FileOwner is the user and group that own a copy's output files, so that the copy can reopen /dev/stdout. The directory
// still belongs to the agent.
type FileOwner struct {
	UID, GID int
}

// Self is the FileOwner that leaves the files to the agent's own user.
var Self = FileOwner{UID: -1, GID: -1}

// Open returns stdout and stderr for a new start of a copy. The caller closes them. They are pipes that are also open for
// reading, so that a copy never gets SIGPIPE. Without a collector, or on a file system without pipes, they are the log files
// themselves, which then get the given FileOwner.
func (s *Store) Open(id workload.CopyID, owner FileOwner) (stdout, stderr *os.File, err error) {
	return s.open(id, owner, s.cfg.StartCollector != nil)
}

// Reopen returns stdout and stderr for a copy that is already running, as Open does. If the copy writes directly to the
// log files, Reopen returns those and no pipes.
func (s *Store) Reopen(id workload.CopyID, owner FileOwner) (stdout, stderr *os.File, err error) {
	_, noFile := s.root.Lstat(filepath.Join(dirOf(id), liveFileName(Stdout)))
	_, noPipe := s.root.Lstat(filepath.Join(dirOf(id), pipeFileName(Stdout)))
	return s.open(id, owner, s.cfg.StartCollector != nil && (noPipe == nil || noFile != nil))
}

func (s *Store) open(id workload.CopyID, owner FileOwner, piped bool) (stdout, stderr *os.File, err error) {
	dir, err := s.makeDir(id)
	if err != nil {
		return nil, nil, fmt.Errorf("open output of %s: %w", id, err)
	}
	defer dir.Close()

	var both [len(streamNames)]*os.File
	if piped {
		if both, err = s.collector.openPipes(dir, id); err != nil {
			s.cfg.Logger.Warn("the copy writes its output to files itself", "copy", id.String(), "error", err)
		}
	}
	if !piped || err != nil {
		if both, err = openStdoutAndStderr(func(name string) (*os.File, error) { return openCurrentLogFile(dir, name, owner) }); err != nil {
			return nil, nil, fmt.Errorf("open output of %s: %w", id, err)
		}
	}

	s.watchCopyOutput(id).prepareForNextRun()
	return both[0], both[1], nil
}

// openStdoutAndStderr opens both streams, or none.
func openStdoutAndStderr(open func(name string) (*os.File, error)) (both [len(streamNames)]*os.File, err error) {
	if both[0], err = open(Stdout); err != nil {
		return both, err
	}
	if both[1], err = open(Stderr); err != nil {
		both[0].Close()
	}
	return both, err
}

// RecordExit notes that a copy has ended: later output belongs to its next start. exit is one word: the
// exit code, the name of a signal, or stopped, fenced or unknown. It costs microseconds, so that it
// may be called before a restart.
func (s *Store) RecordExit(id workload.CopyID, exit string) {
	if l := s.indexes.get(id); l != nil {
		l.recordCopyExit(exit)
	} else if _, err := s.root.Lstat(dirOf(id)); err == nil {
		// The copy has output on disk but is not tracked yet. That happens if it exited while the agent was down.
		s.WatchAdoptedCopy(id)
		s.getOrCreateIndex(id).recordCopyExit(exit)
	}
}

// RecordStart records that a copy was started or restarted. All output since the copy's last exit, or else since its log files
// were opened, is attributed to the new process.
func (s *Store) RecordStart(id workload.CopyID, startNumber int, version string) {
	if l := s.indexes.get(id); l != nil {
		l.recordStart(startNumber, version)
	}
}

// Paths returns the absolute paths of a copy's current log files, whether they exist or not.
func (s *Store) Paths(id workload.CopyID) (stdout, stderr string) {
	dir := s.Dir(id)
	return filepath.Join(dir, liveFileName(Stdout)), filepath.Join(dir, liveFileName(Stderr))
}

// Dir returns the absolute path of the directory with a copy's files and pipes.
func (s *Store) Dir(id workload.CopyID) string { return filepath.Join(s.cfg.Dir, dirOf(id)) }

// Purge removes all output of a copy that does not run.
func (s *Store) Purge(id workload.CopyID) error {
	l := s.getOrCreateIndex(id)
	l.diskMu.Lock()
	defer l.diskMu.Unlock()
	for _, name := range streamNames {
		st := s.stream(id, name)
		st.mu.Lock()
		defer st.mu.Unlock()
	}

	err := s.root.RemoveAll(dirOf(id))
	if errors.Is(err, unix.ENOTEMPTY) { // the collector has just written the last output
		err = s.root.RemoveAll(dirOf(id))
	}
	if err != nil {
		return fmt.Errorf("purge output of %s: %w", id, err)
	}
	_ = s.root.Remove(id.App) // fails, as it should, while other copies have output
	s.untrack(l)
	return nil
}

// Copies lists the copies of an app that have output here, whether they are placed here or not.
func (s *Store) Copies(app string) []workload.CopyID { return copiesIn(s.root, app) }

func copiesIn(root *os.Root, app string) (ids []workload.CopyID) {
	if _, err := workload.ParseCopyID(app + "/0"); err != nil {
		return nil
	}
	copies, _ := fs.ReadDir(root.FS(), app) // no directory: no output
	for _, n := range copies {
		if id, err := workload.ParseCopyID(app + "/" + n.Name()); err == nil {
			ids = append(ids, id)
		}
	}
	slices.SortFunc(ids, func(a, b workload.CopyID) int { return a.N - b.N })
	return ids
}

func (s *Store) stream(id workload.CopyID, name string) *stream {
	s.mu.Lock()
	defer s.mu.Unlock()
	k := streamKey{id, name}
	st := s.streams[k]
	if st == nil {
		s.first.Do(func() { close(s.used) })
		st = s.newStream(id, name)
		s.streams[k] = st
	}
	return st
}

func (s *Store) makeDir(id workload.CopyID) (*os.File, error) {
	if err := s.root.MkdirAll(dirOf(id), 0o700); err != nil {
		return nil, err
	}
	return openDir(s.root, dirOf(id))
}

func dirOf(id workload.CopyID) string { return filepath.Join(id.App, strconv.Itoa(id.N)) }

func liveFileName(streamName string) string { return streamName + ".log" }

// openCurrentLogFile opens the current log file of a stream, for a copy that writes to it directly.
func openCurrentLogFile(dir *os.File, name string, owner FileOwner) (*os.File, error) {
	_ = unix.Unlinkat(int(dir.Fd()), pipeFileName(name), 0) // a leftover pipe would make readers assume that the copy writes to it
	f, err := openExpectingType(dir, liveFileName(name), os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0)
	if err != nil || owner == Self {
		return f, err
	}
	if err := f.Chown(owner.UID, owner.GID); err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}
