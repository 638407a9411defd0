//go:build linux

package transfer

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/minio/highwayhash"
	"golang.org/x/sys/unix"
)

// scan is one pass over the home's tree. It emits the ops that make the holder's tree equal
// to what it reads, and records their result in the ledger.
type scan struct {
	*round
	ctx    context.Context //nolint:containedctx // of the one pass
	out    *opWriter
	only   subset // nil: a full pass
	last   bool   // nothing writes
	paused bool   // writers wait for this pass
	begun  int64  // nanoseconds

	ops       int                // emitted
	deferred  int                // entries that are left to the last pass
	bytes     int64              // of the tree, on the disk
	spared    time.Duration      // spent on work that a paused pass does not do
	inFiles   time.Duration      // spent on files that were not current
	postponed time.Duration      // that a paused pass needs for the busy files that this one has not read
	toClone   int                // busy files that are left to be cloned
	visited   int                // entries
	names     map[inode]mainName // of files with several names; bNames has the rest
	namesSize int
	clones    []source // to be compared after the pause
}

type inode struct{ dev, ino uint64 }

// mainName is the name through which the holder's file id is written.
type mainName struct {
	id   uint64
	path string
}

// maxNames bounds the bytes of scan.names.
const maxNames = 4 << 20

// place is a directory entry at the home, with the ledger's entry for its path.
type place struct {
	dir  int // descriptor
	name string
	path string
	key  []byte
	old  held
	only subset // of a directory
}

func (s *scan) run() error {
	s.names, s.begun = map[inode]mainName{}, time.Now().UnixNano()
	s.ledger.drop(bNames)
	key := entryKey(0, ".")
	if err := s.directory(place{int(s.top.Fd()), ".", ".", key, s.ledger.entry(key), s.only}); err != nil {
		return err
	}
	if s.only == nil {
		s.entries = s.visited
		s.total.Store(s.bytes)
	}
	return s.ledger.err
}

func (s *scan) emit(o op) error {
	s.ops++
	begun := time.Now()
	err := s.out.send(o)
	s.spared += time.Since(begun)
	return err
}

// check records progress, and returns the error that ends the pass, if any.
func (s *scan) check() error {
	if s.ticks.Add(1); s.ctx.Err() != nil {
		return context.Cause(s.ctx)
	}
	if !s.last {
		s.watch.keepUp()
	}
	return s.ledger.err
}

// leave leaves an entry to the last pass, and makes sure that the round has one.
func (s *scan) leave(p place) {
	s.deferred++
	s.watch.leave(p.path)
}

// eachName calls f with the names in a directory.
func eachName(dir *os.File, f func(name string) error) error {
	for {
		names, err := dir.Readdirnames(4 * step)
		slices.Sort(names)
		for _, name := range names {
			if err := f(name); err != nil {
				return err
			}
		}
		if errors.Is(err, io.EOF) || gone(err) {
			return nil
		}
		if err != nil {
			return err
		}
	}
}

// openAt opens a directory entry. It follows no symbolic link, and does not wait for the writer of a pipe.
func openAt(dir int, name string, flags int) (*os.File, error) {
	fd, err := unix.Openat(dir, name, flags|unix.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	_, _ = unix.FcntlInt(uintptr(fd), unix.F_SETFL, 0) // or package os tries to poll it
	return os.NewFile(uintptr(fd), name), nil
}

func (t *tree) stat(f *os.File) (attr, error) {
	var st unix.Stat_t
	err := unix.Fstat(int(f.Fd()), &st)
	return t.attr(&st), err
}

// recent reports whether a further change may leave the times in a as they are. An mtime far in
// the future was set by a program, and says nothing.
func (t *tree) recent(a attr, now time.Time) bool {
	since := now.Add(-t.racy).UnixNano()
	return a.Ctime > since || a.Mtime > since && a.Mtime < now.Add(t.racy).UnixNano()
}

// fileClock returns the time by the clock that stamps files. It lags behind time.Now.
func fileClock() time.Time {
	var ts unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_REALTIME_COARSE, &ts) // without it, all files count as recent
	return time.Unix(ts.Unix())
}

// undisturbed fails a last pass if an entry that it has read has changed since the pass began.
// A ctime in the future is from before the clock was set back.
func (s *scan) undisturbed(p place, before, after attr) error {
	if s.last && (after.stamp() != before.stamp() || after.Ctime > s.begun && after.Ctime <= time.Now().UnixNano()) {
		return fmt.Errorf("%q was written during the last pass, by a program that was not paused", p.path)
	}
	return nil
}

// failed handles an error in opening an entry. A live pass leaves the entry to the last pass whatever
// the error is: a writer may have removed it, replaced it by another type, changed its mode or leased it.
func (s *scan) failed(p place, err error) error {
	if !s.last {
		s.leave(p)
		return nil
	}
	return &fs.PathError{Op: "read", Path: p.path, Err: err}
}

func (s *scan) visit(p place) error {
	if g := s.guarded[p.path]; g != nil {
		return s.visitVolume(p, g)
	}
	return s.visitEntry(p)
}

func (s *scan) visitEntry(p place) error {
	if err := s.check(); err != nil {
		return err
	}
	var st unix.Stat_t
	err := unix.Fstatat(p.dir, p.name, &st, unix.AT_SYMLINK_NOFOLLOW)
	if err != nil && !gone(err) {
		return s.failed(p, err)
	}
	a := s.tree.attr(&st)
	if s.visited++; err == nil {
		s.watch.meet(a)
	}
	switch {
	case err != nil || a.Kind == kindOther:
		return s.remove(&p)
	case len(p.path) >= unix.PathMax:
		return s.failed(p, unix.ENAMETOOLONG)
	case a.Kind == kindDir:
		return s.directory(p)
	case a.Kind == kindLink:
		return s.symlink(p)
	case a.Links > 1:
		return s.linked(p, a)
	}
	_, err = s.file(p, a)
	return err
}

// remove removes the holder's entry at p, if it has one.
func (s *scan) remove(p *place) error {
	if p.old.Kind == kindEnd {
		return nil
	}
	if err := s.ledger.remove(p.key, p.old, s.check); err != nil {
		return err
	}
	p.old = held{}
	return s.emit(op{Kind: opRemove, Path: []byte(p.path)})
}

// meta returns the op that sets metadata, and the ledger's entry for it.
func (s *scan) meta(k opKind, a attr, x []xattr, target []byte) (op, held) {
	o := op{Kind: k, Attr: attr{Mode: a.Mode, Mtime: a.Mtime, UID: a.UID, GID: a.GID}, Xattrs: x, Target: target}
	b := make([]byte, 0, 64)
	for _, n := range []uint64{uint64(a.Mode), uint64(a.Mtime), uint64(a.Size), a.UID, a.GID} {
		b = binary.BigEndian.AppendUint64(b, n)
	}
	for _, v := range x {
		b = fmt.Appendf(b, "%q%q", v.Name, v.Value)
	}
	sum := highwayhash.Sum128(append(b, target...), s.hasher.key)
	return o, held{Kind: a.Kind, Meta: sum[:], UID: a.UID, GID: a.GID}
}

func (s *scan) directory(p place) error {
	now := fileClock()
	dir, err := openAt(p.dir, p.name, unix.O_DIRECTORY)
	if err != nil {
		return s.failed(p, err)
	}
	defer dir.Close()
	a, err := s.tree.stat(dir)
	if err != nil {
		return s.failed(p, err)
	}
	s.watch.meet(a)
	ops, deferred, fd := s.ops, s.deferred, int(dir.Fd())
	if p.old.Kind != kindDir {
		if err := s.remove(&p); err != nil {
			return err
		}
		if err := s.emit(op{Kind: opDir, Path: []byte(p.path)}); err != nil {
			return err
		}
		p.old.ID = s.ledger.next(bHeld)
	}
	current, quick := p.old.current(a), p.only != nil && p.old.Ino == a.Ino
	if quick {
		err = s.visitSome(fd, p)
	} else {
		err = s.visitAll(dir, p, current)
	}
	if err == nil && s.last {
		var after attr
		if after, err = s.tree.stat(dir); err == nil {
			err = s.undisturbed(p, a, after)
		}
	}
	if err != nil || current && s.ops == ops && p.old.Ino == a.Ino {
		return err
	}
	o, e := s.meta(opDirMeta, a, readXattrs(fd), nil)
	if e.ID = p.old.ID; (current || !quick) && !s.tree.recent(a, now) && s.deferred == deferred {
		e.Have = a.stamp()
	}
	s.ledger.setInode(p, e, a.Ino)
	if s.ops == ops && bytes.Equal(e.Meta, p.old.Meta) {
		return nil
	}
	o.Path = []byte(p.path)
	return s.emit(o)
}

// visitAll visits the entries that the holder has, and lists the directory only if it is not current.
func (s *scan) visitAll(dir *os.File, p place, current bool) error {
	fd, id := int(dir.Fd()), p.old.ID
	err := s.ledger.eachChild(id, func(c heldName) error {
		return s.visit(place{fd, c.name, path.Join(p.path, c.name), entryKey(id, c.name), c.held, nil})
	})
	if err != nil || current {
		return err
	}
	return eachName(dir, func(name string) error {
		if key := entryKey(id, name); s.ledger.get(bHeld, key) == nil {
			return s.visit(place{fd, name, path.Join(p.path, name), key, held{}, nil})
		}
		return s.check()
	})
}

// index records the inode number of an entry that is otherwise unchanged.
func (s *scan) index(p place, a attr) {
	if p.old.Ino != a.Ino {
		s.ledger.setInode(p, p.old, a.Ino)
	}
}

func (s *scan) symlink(p place) error {
	l, err := s.tree.entry(p.dir, p.name)
	if err == nil && l.Attr.Kind != kindLink {
		err = unix.ENOENT
	}
	if err != nil {
		return s.failed(p, err)
	}
	o, e := s.meta(opSymlink, attr{Kind: kindLink, UID: l.Attr.UID, GID: l.Attr.GID}, nil, l.Target)
	if p.old.Kind == kindLink && bytes.Equal(e.Meta, p.old.Meta) {
		s.index(p, l.Attr)
		return nil
	}
	if err := s.remove(&p); err != nil {
		return err
	}
	s.ledger.setInode(p, e, l.Attr.Ino)
	o.Path = []byte(p.path)
	return s.emit(o)
}

// linked visits a file with several names. One of them gets the content, and the last pass links the others to it.
// That needs all names, so each pass visits them.
func (s *scan) linked(p place, a attr) error {
	s.watch.leave(p.path)
	node := inode{a.Dev, a.Ino}
	main, ok := s.mainName(node)
	if !ok && s.stillMain(p.old, node) {
		main, ok = mainName{p.old.ID, string(p.old.Primary)}, true
		s.setMainName(node, main)
	}
	switch {
	case !ok || main.path == p.path:
		id, err := s.file(p, a)
		if !ok && id != 0 {
			s.setMainName(node, mainName{id, p.path})
		}
		return err
	case p.old.Primary != nil && p.old.ID == main.id:
		return nil
	case !s.last:
		s.deferred++
		return nil
	}
	if err := s.remove(&p); err != nil {
		return err
	}
	s.ledger.setEntry(p.key, held{Kind: kindOther, ID: main.id, Primary: []byte(main.path)})
	return s.emit(op{Kind: opLink, Path: []byte(p.path), Target: []byte(main.path)})
}

// stillMain reports whether the name to which e links is the same file as before on the holder,
// and is node at the home. Keeping that name saves sending the content again.
func (s *scan) stillMain(e held, node inode) bool {
	if e.Primary == nil {
		return false
	}
	if main := s.ledger.lookup(string(e.Primary)); main.Kind != kindFile || main.ID != e.ID {
		return false
	}
	at := s.top
	for name := range strings.SplitSeq(string(e.Primary), "/") {
		f, err := openAt(int(at.Fd()), name, unix.O_PATH)
		if err != nil {
			return false
		}
		defer f.Close()
		at = f
	}
	a, err := s.tree.stat(at)
	return err == nil && node == inode{a.Dev, a.Ino}
}

func (n inode) key() []byte { return binary.BigEndian.AppendUint64(numberKey('i', n.dev), n.ino) }

func (s *scan) mainName(node inode) (mainName, bool) {
	if main, ok := s.names[node]; ok {
		return main, true
	}
	if b := s.ledger.get(bNames, node.key()); b != nil {
		return mainName{binary.BigEndian.Uint64(b), string(b[8:])}, true
	}
	return mainName{}, false
}

func (s *scan) setMainName(node inode, main mainName) {
	if s.namesSize += 64 + len(main.path); s.namesSize <= s.maxNames {
		s.names[node] = main
		return
	}
	s.ledger.write(bNames, node.key(), append(binary.BigEndian.AppendUint64(nil, main.id), main.path...))
	s.ledger.limit()
}
