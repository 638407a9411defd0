package senses

import (
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/inotify"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// FilesConfig configures a sense of changed files.
type FilesConfig struct {
	// Target is the sense's name, as rules know it; required.
	Target string
	// Paths are the files, and directories of which every entry counts; absolute,
	// at most 64. They need not exist.
	Paths []string
	// Now is the boot clock; required.
	Now Clock
	// Relook is how often all paths are polled, in addition to inotify. Default: 10 s.
	Relook time.Duration
	// Logger; default: discard.
	Logger *slog.Logger
}

// maxPaths bounds the paths of one sense.
const maxPaths = 64

func (c *FilesConfig) validate() error {
	c.Relook = defaulted(c.Relook, 10*time.Second)
	c.Logger = loggerOr(c.Logger)
	switch {
	case c.Now == nil:
		return errNoClock
	case !isName(c.Target):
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
// file is closed. Simultaneous changes may count as one.
type Files struct {
	cfg    FilesConfig
	target reflexes.Target

	// Kept between runs.
	count int64
	seen  map[string]fingerprint // of files; absent before the first read
}

// NewFiles returns a sense of changed files.
func NewFiles(cfg FilesConfig) (*Files, error) {
	cfg.Paths = slices.Clone(cfg.Paths)
	if err := cfg.validate(); err != nil {
		return nil, fmt.Errorf("set up the sense of files %q: %w", cfg.Target, err)
	}
	return &Files{cfg: cfg, target: reflexes.Target{Scope: reflexes.ScopeSense, Name: cfg.Target}, seen: map[string]fingerprint{}}, nil
}

// Target implements Targeted.
func (f *Files) Target() reflexes.Target { return f.target }

// Name implements Sense.
func (f *Files) Name() string { return "files:" + f.cfg.Target }

// Vars implements Sense.
func (f *Files) Vars() []reflexes.VarID {
	return []reflexes.VarID{reflexes.SenseCount, reflexes.SenseSubject}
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
	if st.Mode&unix.S_IFMT == unix.S_IFDIR {
		return fingerprint{exists: true, dir: true, dev: st.Dev, ino: st.Ino, mtime: st.Mtim}
	}
	return fingerprint{exists: true, dev: st.Dev, ino: st.Ino, size: st.Size, mtime: st.Mtim, ctime: st.Ctim}
}

// reset implements resettable.
func (f *Files) reset() { clear(f.seen) }

// Run implements Sense.
func (f *Files) Run(ctx context.Context, emit Emit) error {
	ino, err := inotify.New()
	r := &filesRun{Files: f, emit: emit, ino: ino, dirs: map[int32]string{}, news: make(chan fileNews), done: make(chan struct{})}
	if err != nil {
		f.cfg.Logger.Warn("files cannot be watched, so they are polled", "sense", f.cfg.Target, "every", f.cfg.Relook, "error", err)
		return r.loop(ctx)
	}
	var wg sync.WaitGroup
	wg.Go(r.receive)
	err = r.loop(ctx)
	close(r.done)
	ino.Close()
	wg.Wait()
	return err
}

// filesRun is one run of the sense.
type filesRun struct {
	*Files
	emit Emit
	ino  *inotify.Watcher // nil if the kernel gave none
	dirs map[int32]string // watched directories
	news chan fileNews
	done chan struct{}
}

type fileNews struct {
	events []inotify.Event
	err    error
}

func (r *filesRun) receive() {
	for {
		events, err := r.ino.Read()
		select {
		case r.news <- fileNews{events, err}:
		case <-r.done:
			return
		}
		if err != nil {
			return
		}
	}
}

func (r *filesRun) loop(ctx context.Context) error {
	again := time.NewTicker(r.cfg.Relook)
	defer again.Stop()
	r.watch()
	r.lookAll()
	// From now on nothing is missed.
	r.emit([]reflexes.Fact{fact(reflexes.SenseCount, r.target, reflexes.Int(r.count), r.cfg.Now())})
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-again.C:
			r.watch()
			r.lookAll()
		case n := <-r.news:
			if n.err != nil {
				return fmt.Errorf("watch files: %w", n.err)
			}
			r.take(n.events)
		}
	}
}

// Files are watched through their directories, because a watch on a file misses its replacement.
const fileMask = unix.IN_CLOSE_WRITE | unix.IN_CREATE | unix.IN_DELETE | unix.IN_MOVED_FROM | unix.IN_MOVED_TO | unix.IN_ATTRIB |
	unix.IN_DELETE_SELF | unix.IN_MOVE_SELF | unix.IN_ONLYDIR

// watch adds the missing watches. A path that cannot be watched is polled and retried later.
func (r *filesRun) watch() {
	if r.ino == nil {
		return
	}
	for _, p := range r.cfg.Paths {
		for _, dir := range []string{filepath.Dir(p), p} {
			if wd, err := r.ino.Add(dir, fileMask); err == nil {
				r.dirs[wd] = dir
			}
		}
	}
}

func (r *filesRun) take(events []inotify.Event) {
	for _, e := range events {
		dir, ok := r.dirs[e.Watch]
		switch {
		case e.Lost():
			r.watch()
			r.lookAll()
			for _, p := range r.cfg.Paths {
				if r.seen[p].dir {
					r.changed(p) // assume that an entry has changed
				}
			}
		case !ok:
		case e.Ended():
			delete(r.dirs, e.Watch)
			r.watch()
			r.lookAll()
		case e.Name == "", halfWritten(dir, e):
		default:
			r.entry(dir, e)
		}
	}
}

// halfWritten reports whether e is the creation of a file that its writer has yet to close.
func halfWritten(dir string, e inotify.Event) bool {
	if e.Mask&unix.IN_CREATE == 0 || e.Mask&unix.IN_ISDIR != 0 {
		return false
	}
	var st unix.Stat_t
	return unix.Lstat(filepath.Join(dir, e.Name), &st) == nil && st.Mode&unix.S_IFMT == unix.S_IFREG && st.Nlink == 1
}

// entry checks the paths that a changed directory entry may affect: the entry itself
// and, for a link, the files behind it.
func (r *filesRun) entry(dir string, e inotify.Event) {
	const attributesOnly = unix.IN_ATTRIB
	for _, p := range r.cfg.Paths {
		switch {
		case p == dir && e.Mask&attributesOnly == 0:
			r.seen[p] = fingerprintOf(p)
			r.changed(filepath.Join(dir, e.Name))
		case filepath.Dir(p) == dir:
			if filepath.Base(p) == e.Name && e.Mask&unix.IN_ISDIR != 0 {
				r.watch()
			}
			if filepath.Base(p) == e.Name && e.Mask&unix.IN_CLOSE_WRITE != 0 && justWritten(p) {
				delete(r.seen, p)
				r.changed(p)
			}
			r.look(p)
		}
	}
}

// justWritten reports whether a file's modification time is too recent to rely on.
// Kernels before 6.13 count it in steps of up to 10 ms, which may hide a second change.
func justWritten(path string) bool {
	var st unix.Stat_t
	return unix.Stat(path, &st) == nil && time.Since(time.Unix(st.Mtim.Unix())).Abs() < 20*time.Millisecond
}

func (r *filesRun) lookAll() {
	for _, p := range r.cfg.Paths {
		r.look(p)
	}
}

// look compares a path with its last fingerprint.
func (r *filesRun) look(path string) {
	now := fingerprintOf(path)
	was, known := r.seen[path]
	r.seen[path] = now
	if now.dir && r.ino != nil {
		was.mtime = now.mtime // inotify reports its entries one by one
	}
	if known && was != now {
		r.changed(path)
	}
}

func (r *filesRun) changed(path string) {
	r.count++
	at := r.cfg.Now()
	r.emit([]reflexes.Fact{
		fact(reflexes.SenseSubject, r.target, reflexes.Text(strings.ToValidUTF8(path, "�")), at),
		fact(reflexes.SenseCount, r.target, reflexes.Int(r.count), at),
	})
}
