package senses

import (
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/inotify"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// FilesConfig configures a sense that watches files for changes.
type FilesConfig struct {
	// Target is the name by which rules refer to this sense. Required.
	Target string
	// Paths are the files and directories to watch; in a directory, a change of any entry counts. They must be
	// absolute, at most 64, and need not exist.
	Paths []string
	// Tree extends each directory to the directories below it, at most maxDirectories in all.
	Tree bool
	// Match makes the sense count the new lines that match, and not the changes. Paths must then lead to regular files.
	Match *regexp.Regexp
	// Refusal is why this host does not let the sense read lines. The sense then reports it, and opens no file.
	Refusal error
	// Root is the directory in which this process finds the host's "/". Readings leave it out. Default: this process's own root.
	Root string
	// Now is the boot clock; required.
	Now Clock
	// Relook is the polling interval. Polling catches the changes that inotify misses. Default: 10 s.
	Relook time.Duration
	// Logger receives warnings. Default: discard.
	Logger *slog.Logger
}

// maxPaths is the maximum number of paths that one sense can watch.
const maxPaths = 64

func (c *FilesConfig) validate() error {
	c.Relook = orDefault(c.Relook, 10*time.Second)
	c.Logger = loggerOrDiscard(c.Logger)
	switch {
	case c.Now == nil:
		return errNoClock
	case !isValidSenseName(c.Target):
		return errBadName
	case len(c.Paths) == 0 || len(c.Paths) > maxPaths:
		return fmt.Errorf("%d paths: want 1 to %d", len(c.Paths), maxPaths)
	case c.Relook < 100*time.Millisecond:
		return fmt.Errorf("relook every %s: want at least 100ms", c.Relook)
	}
	for i, p := range c.Paths {
		if !filepath.IsAbs(p) {
			return fmt.Errorf("path %q: want an absolute one", p)
		}
		c.Paths[i] = filepath.Clean(p)
	}
	return nil
}

// Files reports any change to the content or metadata of files. A write counts when the
// file is closed, or at a poll if the file stays open. Simultaneous changes may count as one.
// With FilesConfig.Match it reports matching lines instead.
type Files struct {
	cfg    FilesConfig
	target reflexes.Target

	ageIsRead      atomic.Bool
	readersChanged chan struct{} // cap 1: ageIsRead has changed

	// These fields are kept between calls of Run.
	count int64
	seen  map[string]fingerprint // the last fingerprint of each path; absent before the first read
}

// NewFiles returns a sense that counts changes of files.
func NewFiles(cfg FilesConfig) (*Files, error) {
	cfg.Paths = slices.Clone(cfg.Paths)
	if err := cfg.validate(); err != nil {
		return nil, fmt.Errorf("set up the sense of files %q: %w", cfg.Target, err)
	}
	return &Files{
		cfg: cfg, target: reflexes.Target{Scope: reflexes.ScopeSense, Name: cfg.Target},
		readersChanged: make(chan struct{}, 1), seen: map[string]fingerprint{},
	}, nil
}

// Target implements SingleTargetSense.
func (f *Files) Target() reflexes.Target { return f.target }

// Name implements Sense.
func (f *Files) Name() string { return "files:" + f.cfg.Target }

// Vars implements Sense.
func (f *Files) Vars() []reflexes.VarID {
	return []reflexes.VarID{reflexes.SenseCount, reflexes.SenseSubject, reflexes.SenseAge, reflexes.SenseExists, reflexes.SenseError}
}

// fingerprint is the metadata that reveals a change of a file.
type fingerprint struct {
	exists, dir  bool
	dev, ino     uint64
	size         int64
	mtime, ctime unix.Timespec
}

func fingerprintOf(path string) fingerprint {
	var st unix.Stat_t
	if unix.Stat(path, &st) != nil {
		return fingerprint{}
	}
	return fingerprintOfStat(&st)
}

func fingerprintOfStat(st *unix.Stat_t) fingerprint {
	if st.Mode&unix.S_IFMT == unix.S_IFDIR {
		return fingerprint{exists: true, dir: true, dev: st.Dev, ino: st.Ino, mtime: st.Mtim}
	}
	return fingerprint{exists: true, dev: st.Dev, ino: st.Ino, size: st.Size, mtime: st.Mtim, ctime: st.Ctim}
}

func (f fingerprint) isSameFile(other fingerprint) bool {
	return f.exists && other.exists && f.dev == other.dev && f.ino == other.ino
}

// reset implements resettable. The count begins anew, because it was reported as Unknown, after which the engine takes the
// whole count for new events.
func (f *Files) reset() {
	clear(f.seen)
	f.count = 0
}

// Run implements Sense.
func (f *Files) Run(ctx context.Context, emit Emit) error {
	if f.cfg.Match != nil {
		f.countMatchingLines(ctx, emit)
		return nil
	}

	ino, err := inotify.New()
	r := &fileWatchState{
		fileReporter: fileReporter{Files: f, emit: emit},
		watches:      newDirectoryWatches(&f.cfg, ino), batches: make(chan inotifyBatch), done: make(chan struct{}),
	}
	if err != nil {
		f.cfg.Logger.Warn("files cannot be watched, so they are polled", "sense", f.cfg.Target, "every", f.cfg.Relook, "error", err)
		r.watches.problem = "only the named paths are polled: " + err.Error()
		return r.watchFiles(ctx)
	}
	var wg sync.WaitGroup
	wg.Go(r.receiveInotifyEvents)
	err = r.watchFiles(ctx)
	close(r.done)
	ino.Close()
	wg.Wait()
	return err
}

// fileWatchState holds the state of one call of Files.Run.
type fileWatchState struct {
	fileReporter
	watches *directoryWatches
	batches chan inotifyBatch
	done    chan struct{}
}

// fileReporter emits the readings of one call of Files.Run.
type fileReporter struct {
	*Files
	emit Emit

	reportedExistence reflexes.Value
	reportedProblem   string // the last value of sense.error
	reportedAt        time.Time
}

type inotifyBatch struct {
	events []inotify.Event
	err    error
}

func (s *fileWatchState) receiveInotifyEvents() {
	for {
		events, err := s.watches.ino.Read()
		select {
		case s.batches <- inotifyBatch{events, err}:
		case <-s.done:
			return
		}
		if err != nil {
			return
		}
	}
}

func (s *fileWatchState) watchFiles(ctx context.Context) error {
	poll := time.NewTicker(s.cfg.Relook)
	defer poll.Stop()
	ageDue := time.NewTimer(0)
	defer ageDue.Stop()

	s.watchAndCheckAllPaths()
	// Emit the initial count. It shows the consumer that watching has begun, and no later change is missed.
	s.emit([]reflexes.Reading{newReading(reflexes.SenseCount, s.target, reflexes.Int(s.count), s.cfg.Now())})
	for {
		s.reportExistence()
		s.reportProblem(s.watches.problem)
		select {
		case <-ctx.Done():
			return nil
		case <-poll.C:
			s.watchAndCheckAllPaths()
			// A writer that has only just begun will probably close its file, and is counted then.
			for _, path := range s.watches.takeOpenWrites(s.cfg.Relook / 10) {
				s.reportChange(path)
			}
		case n := <-s.batches:
			if n.err != nil {
				return fmt.Errorf("watch files: %w", n.err)
			}
			s.applyEvents(n.events)
		case <-s.readersChanged:
			s.reportAge(s.emit, ageDue)
		case <-ageDue.C:
			s.reportAge(s.emit, ageDue)
		}
	}
}

// reportExistence emits sense.exists when it has changed.
func (s *fileReporter) reportExistence() {
	exists := reflexes.Bool(slices.ContainsFunc(s.cfg.Paths, func(path string) bool { return s.seen[path].exists }))
	if exists != s.reportedExistence {
		s.reportedExistence = exists
		s.emit([]reflexes.Reading{newReading(reflexes.SenseExists, s.target, exists, s.cfg.Now())})
	}
}

// reportProblem emits sense.error when it has changed, and before it would expire.
func (s *fileReporter) reportProblem(problem string) {
	if problem == s.reportedProblem && time.Since(s.reportedAt) < reflexes.SenseError.Info().MaxAge/2 {
		return
	}
	s.reportedProblem, s.reportedAt = problem, time.Now()
	s.emit([]reflexes.Reading{newReading(reflexes.SenseError, s.target, errorValue(s.reportedProblem), s.cfg.Now())})
}

func (s *fileWatchState) applyEvents(events []inotify.Event) {
	if s.cfg.Tree && slices.ContainsFunc(events, isDirectoryMovedAway) {
		s.watches.refresh() // the watches below that directory have outdated paths
	}

	for _, e := range events {
		dir, ok := s.watches.dirs[e.Watch]
		switch {
		case e.IsQueueOverflow():
			s.watchAndCheckAllPaths()
			for _, p := range s.cfg.Paths {
				if s.seen[p].dir {
					s.reportChange(p) // inotify lost events, so assume that a file in the directory has changed
				}
			}
		case !ok:
		case e.IsWatchRemoved() && dir.role == roleSubdirectory:
			s.watches.forget(e.Watch)
		case e.IsWatchRemoved():
			s.watchAndCheckAllPaths()
		case e.Name == "", isHalfWritten(s.cfg.Root+dir.path, e):
		case e.Mask&unix.IN_MODIFY != 0:
			s.watches.noteOpenWrite(e.Watch, e.Name)
		default:
			s.checkEntry(dir, e)
		}
	}
}

func isDirectoryMovedAway(e inotify.Event) bool {
	return e.Mask&unix.IN_ISDIR != 0 && e.Mask&unix.IN_MOVED_FROM != 0
}

// isHalfWritten reports whether e is the creation of a file that its writer has yet to close.
func isHalfWritten(dir string, e inotify.Event) bool {
	if e.Mask&unix.IN_CREATE == 0 || e.Mask&unix.IN_ISDIR != 0 {
		return false
	}
	var st unix.Stat_t
	return unix.Lstat(filepath.Join(dir, e.Name), &st) == nil && st.Mode&unix.S_IFMT == unix.S_IFREG && st.Nlink == 1
}

// checkEntry checks the watched paths that a changed directory entry may affect: the entry itself and, for a symbolic link,
// the files behind it.
func (s *fileWatchState) checkEntry(dir watchedDirectory, e inotify.Event) {
	entry := filepath.Join(dir.path, e.Name)
	if dir.role != roleParent && e.Mask&unix.IN_ATTRIB == 0 {
		// Update the watches first, so that the count also covers the changes that they have missed.
		if s.cfg.Tree && e.Mask&unix.IN_ISDIR != 0 && e.Mask&(unix.IN_CREATE|unix.IN_MOVED_TO) != 0 {
			s.watches.addDirectory(entry, roleSubdirectory)
		}
		s.watches.forgetOpenWrite(e.Watch)
		if dir.role == roleNamed {
			s.seen[dir.path] = fingerprintOf(s.cfg.Root + dir.path)
		}
		s.reportChange(entry)
	}

	for _, p := range s.cfg.Paths {
		if filepath.Dir(p) != dir.path || p == dir.path {
			continue
		}
		if p == entry && (e.Mask&unix.IN_ISDIR != 0 || s.seen[p].dir) { // also for a link to a directory
			s.watches.refresh()
		}
		if p == entry && e.Mask&unix.IN_CLOSE_WRITE != 0 && wasJustWritten(s.cfg.Root+p) {
			delete(s.seen, p)
			s.reportChange(p)
		}
		s.checkPath(p)
	}
}

// wasJustWritten reports whether a file's modification time is too recent to rely on. Kernels before 6.13 update that
// time in steps of up to 10 ms, which may hide a second change.
func wasJustWritten(path string) bool {
	var st unix.Stat_t
	return unix.Stat(path, &st) == nil && time.Since(time.Unix(st.Mtim.Unix())).Abs() < 20*time.Millisecond
}

func (s *fileWatchState) watchAndCheckAllPaths() {
	s.watches.refresh()
	for _, p := range s.cfg.Paths {
		s.checkPath(p)
	}
}

// checkPath compares a path with its last fingerprint, and reports a change.
func (s *fileWatchState) checkPath(path string) {
	current := fingerprintOf(s.cfg.Root + path)
	previous, known := s.seen[path]
	s.seen[path] = current
	if current.dir && s.watches.ino != nil {
		previous.mtime = current.mtime // ignore the directory's mtime: inotify already reports each changed entry
	}
	if known && previous != current {
		s.reportChange(path)
	}
}

func (s *fileWatchState) reportChange(path string) { s.reportEvents(path, 1) }

// reportEvents adds n to sense.count, with the path as sense.subject.
func (s *fileReporter) reportEvents(path string, n int64) {
	s.count += n
	at := s.cfg.Now()
	s.emit([]reflexes.Reading{
		newReading(reflexes.SenseSubject, s.target, reflexes.Text(strings.ToValidUTF8(path, "�")), at),
		newReading(reflexes.SenseCount, s.target, reflexes.Int(s.count), at),
	})
}
