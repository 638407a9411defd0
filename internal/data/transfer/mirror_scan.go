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

// scanPass is one scan of the source directory tree. It sends the operations that make the mirror match what it reads, and
// records them in the home's index of the mirror.
type scanPass struct {
	*roundSender
	ctx    context.Context //nolint:containedctx // of the one pass
	out    *opWriter
	only   pathSubset // the paths to visit; nil means the whole tree
	isLast bool       // this is the round's final scan, during which the app is paused or stopped
	paused bool       // the writers are paused during this pass
	begun  int64      // start of the pass, in Unix nanoseconds

	opCount       int           // number of ops emitted
	deferred      int           // number of entries that are left to the last pass
	bytes         int64         // disk space of the files visited so far
	liveOnlyTime  time.Duration // time spent on sending, flushing and the like; left out of the pause estimate
	fileTime      time.Duration // time spent on files that were not known to be up to date in the mirror
	postponedTime time.Duration // estimated time to read the large files that were left for the final scan
	flushTime     time.Duration // time spent on flushing the files whose blocks are watched
	wholeReads    wholeReads    // the large changing files that were read in full, or left for the final scan
	toClone       int           // number of large files of which the final scan must take a reflink copy
	visited       int           // number of entries visited
	// The first path found for each hard-linked inode. Entries beyond a memory limit are stored in the on-disk index
	// instead.
	primaryLinks map[inode]primaryHardLink
	namesSize    int
	clones       []sourceFile // copy-on-write clones of files, to be compared after the pause
}

type inode struct{ dev, ino uint64 }

// primaryHardLink identifies the path under which a hard-linked file's content is sent to the mirror. The file's other paths
// are then created as links to it.
type primaryHardLink struct {
	id   uint64
	path string
}

// maxNames limits the memory, in bytes, for the paths of hard-linked files in scanPass.primaryLinks.
const maxNames = 4 << 20

// scanEntry is a file or directory of the source tree that is being scanned, together with the record of what the mirror has
// at the same path.
type scanEntry struct {
	dir  int // descriptor of the parent directory
	name string
	path string
	key  []byte
	old  mirrorFileRecord
	only pathSubset // children to visit, if the entry is a directory; nil means all
}

func (s *scanPass) run() error {
	s.primaryLinks, s.begun = map[inode]primaryHardLink{}, time.Now().UnixNano()
	s.mirrorIndex.dropBucket(bNames)
	defer func() {
		if s.wholeReads.took > s.slowestReads.took {
			s.slowestReads = s.wholeReads
		}
	}()
	key := entryKey(0, ".")
	if err := s.visitDir(scanEntry{int(s.top.Fd()), ".", ".", key, s.mirrorIndex.entry(key), s.only}); err != nil {
		return err
	}
	if s.only == nil {
		s.entryCount = s.visited
		s.totalBytes.Store(s.bytes)
	}
	return s.mirrorIndex.err
}

func (s *scanPass) emit(o op) error {
	s.opCount++
	begun := time.Now()
	err := s.out.send(o)
	s.liveOnlyTime += time.Since(begun)
	return err
}

// checkProgress records progress, and returns the error that ends the pass, if any.
func (s *scanPass) checkProgress() error {
	if s.ticks.Add(1); s.ctx.Err() != nil {
		return context.Cause(s.ctx)
	}
	if !s.isLast {
		s.watch.drainIfDue()
	}
	return s.mirrorIndex.err
}

// deferToFinalScan postpones an entry to the final scan, when the app is paused. The entry counts as a change, so that the
// final scan is not skipped.
func (s *scanPass) deferToFinalScan(p scanEntry) {
	s.deferred++
	s.watch.revisit(p.path)
}

// eachNameInDir calls f with the names in a directory.
func eachNameInDir(dir *os.File, f func(name string) error) error {
	for {
		names, err := dir.Readdirnames(4 * pathsPerTxn)
		slices.Sort(names)
		for _, name := range names {
			if err := f(name); err != nil {
				return err
			}
		}
		if errors.Is(err, io.EOF) || isGone(err) {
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
	_, _ = unix.FcntlInt(uintptr(fd), unix.F_SETFL, 0) // clear O_NONBLOCK, or package os would try to poll the file
	return os.NewFile(uintptr(fd), name), nil
}

func (t *sourceTree) stat(f *os.File) (attr, error) {
	var st unix.Stat_t
	err := unix.Fstat(int(f.Fd()), &st)
	return t.toAttr(&st), err
}

// changedRecently reports whether a file changed so recently that a further change may leave its timestamps the same. An
// mtime far in the future was set by a program, and is ignored.
func (t *sourceTree) changedRecently(a attr, now time.Time) bool {
	since := now.Add(-t.granularity).UnixNano()
	return a.Ctime > since || a.Mtime > since && a.Mtime < now.Add(t.granularity).UnixNano()
}

// coarseRealtimeNow returns the time by the clock that stamps files. It lags behind time.Now.
func coarseRealtimeNow() time.Time {
	var ts unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_REALTIME_COARSE, &ts) // on failure the time is 1970, so all files count as recently changed
	return time.Unix(ts.Unix())
}

// checkUnchanged returns an error if an entry was modified during the final scan, when nothing should be writing. It ignores
// a ctime that lies in the future, which only means that the clock was set back.
func (s *scanPass) checkUnchanged(p scanEntry, before, after attr) error {
	if s.isLast && (after.changeStamp() != before.changeStamp() || after.Ctime > s.begun && after.Ctime <= time.Now().UnixNano()) {
		return fmt.Errorf("%q was written during the last pass, by a program that was not paused", p.path)
	}
	return nil
}

// handleOpenError handles an entry that cannot be opened. In the last pass that is an error. Earlier passes leave the entry
// to the last pass, whatever the cause: a running writer may have removed it, replaced it by another type, changed its mode
// or taken a file lease on it.
func (s *scanPass) handleOpenError(p scanEntry, err error) error {
	if !s.isLast {
		s.deferToFinalScan(p)
		return nil
	}
	return &fs.PathError{Op: "read", Path: p.path, Err: err}
}

func (s *scanPass) visit(p scanEntry) error {
	if g := s.guarded[p.path]; g != nil {
		return s.visitVolume(p, g)
	}
	return s.visitEntry(p)
}

func (s *scanPass) visitEntry(p scanEntry) error {
	if err := s.checkProgress(); err != nil {
		return err
	}

	var st unix.Stat_t
	err := unix.Fstatat(p.dir, p.name, &st, unix.AT_SYMLINK_NOFOLLOW)
	if err != nil && !isGone(err) {
		return s.handleOpenError(p, err)
	}
	a := s.tree.toAttr(&st)
	if s.visited++; err == nil {
		s.watch.checkDevice(a)
	}

	switch {
	case err != nil || a.Kind == kindOther:
		return s.removeFromMirror(&p)
	case len(p.path) >= unix.PathMax:
		return s.handleOpenError(p, unix.ENAMETOOLONG)
	case a.Kind == kindDir:
		return s.visitDir(p)
	case a.Kind == kindLink:
		return s.visitSymlink(p)
	case a.Links > 1:
		return s.visitHardLinked(p, a)
	}
	_, err = s.visitFile(p, a)
	return err
}

// removeFromMirror sends the operation that deletes an entry from the mirror, if the mirror has it, and updates the index.
func (s *scanPass) removeFromMirror(p *scanEntry) error {
	if p.old.Kind == kindEnd {
		return nil
	}
	if err := s.mirrorIndex.remove(p.key, p.old, s.checkProgress); err != nil {
		return err
	}
	p.old = mirrorFileRecord{}
	return s.emit(op{Kind: opRemove, Path: []byte(p.path)})
}

// metadataOp builds the operation that sets a file's metadata in the mirror. It also returns the index record that describes
// the file afterwards.
func (s *scanPass) metadataOp(k opKind, a attr, x []xattr, target []byte) (op, mirrorFileRecord) {
	o := op{Kind: k, Attr: attr{Mode: a.Mode, Mtime: a.Mtime, UID: a.UID, GID: a.GID}, Xattrs: x, Target: target}
	return o, mirrorFileRecord{Kind: a.Kind, Meta: metadataChecksum(s.hasher.key, a, x, target), UID: a.UID, GID: a.GID}
}

func metadataChecksum(key []byte, a attr, x []xattr, target []byte) []byte {
	b := make([]byte, 0, 64)
	for _, n := range []uint64{uint64(a.Mode), uint64(a.Mtime), uint64(a.Size), a.UID, a.GID} {
		b = binary.BigEndian.AppendUint64(b, n)
	}
	for _, v := range x {
		b = fmt.Appendf(b, "%q%q", v.Name, v.Value)
	}
	sum := highwayhash.Sum128(append(b, target...), key)
	return sum[:]
}

func (s *scanPass) visitDir(p scanEntry) error {
	now := coarseRealtimeNow()
	dir, err := openAt(p.dir, p.name, unix.O_DIRECTORY)
	if err != nil {
		return s.handleOpenError(p, err)
	}
	defer dir.Close()
	a, err := s.tree.stat(dir)
	if err != nil {
		return s.handleOpenError(p, err)
	}
	s.watch.checkDevice(a)

	ops, deferred, fd := s.opCount, s.deferred, int(dir.Fd())
	if p.old.Kind != kindDir {
		if err := s.removeFromMirror(&p); err != nil {
			return err
		}
		if err := s.emit(op{Kind: opDir, Path: []byte(p.path)}); err != nil {
			return err
		}
		p.old.ID = s.mirrorIndex.nextSequence(bContents)
	}

	current, quick := p.old.isCurrent(a), p.only != nil && p.old.Ino == a.Ino
	if quick {
		err = s.visitSelectedChildren(fd, p)
	} else {
		err = s.visitAllChildren(dir, p, current)
	}
	if err == nil && s.isLast {
		var after attr
		if after, err = s.tree.stat(dir); err == nil {
			err = s.checkUnchanged(p, a, after)
		}
	}
	if err != nil || current && s.opCount == ops && p.old.Ino == a.Ino {
		return err
	}

	// Saving the directory's timestamps lets later scans skip listing it. So save them only if all of its entries are known
	// to be in the index.
	o, e := s.metadataOp(opDirMeta, a, readXattrs(fd), nil)
	if e.ID = p.old.ID; (current || !quick) && !s.tree.changedRecently(a, now) && s.deferred == deferred {
		e.Have = a.changeStamp()
	}
	s.mirrorIndex.setEntryAndIndexInode(p, e, a.Ino)
	if s.opCount == ops && bytes.Equal(e.Meta, p.old.Meta) {
		return nil
	}
	o.Path = []byte(p.path)
	return s.emit(o)
}

// visitAllChildren visits the entries of a directory that the mirror already has. Unless the directory is known to be
// unchanged (current), it also lists the directory to find new entries.
func (s *scanPass) visitAllChildren(dir *os.File, p scanEntry, current bool) error {
	fd, id := int(dir.Fd()), p.old.ID
	err := s.mirrorIndex.eachChild(id, func(c indexedDirEntry) error {
		return s.visit(scanEntry{fd, c.name, path.Join(p.path, c.name), entryKey(id, c.name), c.mirrorFileRecord, nil})
	})
	if err != nil || current {
		return err
	}
	return eachNameInDir(dir, func(name string) error {
		if key := entryKey(id, name); s.mirrorIndex.get(bContents, key) == nil {
			return s.visit(scanEntry{fd, name, path.Join(p.path, name), key, mirrorFileRecord{}, nil})
		}
		return s.checkProgress()
	})
}

// recordInode records the inode number of an entry that is otherwise unchanged.
func (s *scanPass) recordInode(p scanEntry, a attr) {
	if p.old.Ino != a.Ino {
		s.mirrorIndex.setEntryAndIndexInode(p, p.old, a.Ino)
	}
}

func (s *scanPass) visitSymlink(p scanEntry) error {
	l, err := s.tree.readEntry(p.dir, p.name)
	if err == nil && l.Attr.Kind != kindLink {
		err = unix.ENOENT
	}
	if err != nil {
		return s.handleOpenError(p, err)
	}

	o, e := s.metadataOp(opSymlink, attr{Kind: kindLink, UID: l.Attr.UID, GID: l.Attr.GID}, nil, l.Target)
	if p.old.Kind == kindLink && bytes.Equal(e.Meta, p.old.Meta) {
		s.recordInode(p, l.Attr)
		return nil
	}

	if err := s.removeFromMirror(&p); err != nil {
		return err
	}
	s.mirrorIndex.setEntryAndIndexInode(p, e, l.Attr.Ino)
	o.Path = []byte(p.path)
	return s.emit(o)
}

// visitHardLinked handles a file with several hard links. The content is sent for one path, and the final scan creates the
// other paths as links to it. A scan must see all of the paths to link them correctly, so each one is revisited even if it
// has not changed.
func (s *scanPass) visitHardLinked(p scanEntry, a attr) error {
	s.watch.revisit(p.path)
	node := inode{a.Dev, a.Ino}
	main, ok := s.primaryLinkOf(node)
	if !ok && s.isHardLinkTargetUnchanged(p.old, node) {
		main, ok = primaryHardLink{p.old.ID, string(p.old.Primary)}, true
		s.setPrimaryLink(node, main)
	}

	switch {
	case !ok || main.path == p.path:
		id, err := s.visitFile(p, a)
		if !ok && id != 0 {
			s.setPrimaryLink(node, primaryHardLink{id, p.path})
		}
		return err
	case p.old.Primary != nil && p.old.ID == main.id:
		return nil
	case !s.isLast:
		s.deferred++
		return nil
	}

	if err := s.removeFromMirror(&p); err != nil {
		return err
	}
	s.mirrorIndex.setEntry(p.key, mirrorFileRecord{Kind: kindOther, ID: main.id, Primary: []byte(main.path)})
	return s.emit(op{Kind: opLink, Path: []byte(p.path), Target: []byte(main.path)})
}

// isHardLinkTargetUnchanged reports whether a hard link can keep the target path that it had in the previous round. That requires
// the target to be the same file as before in the mirror, and to have the given inode at the source. Keeping the target
// avoids sending the content again.
func (s *scanPass) isHardLinkTargetUnchanged(e mirrorFileRecord, node inode) bool {
	if e.Primary == nil {
		return false
	}
	if main := s.mirrorIndex.lookup(string(e.Primary)); main.Kind != kindFile || main.ID != e.ID {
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

func (s *scanPass) primaryLinkOf(node inode) (primaryHardLink, bool) {
	if main, ok := s.primaryLinks[node]; ok {
		return main, true
	}
	if b := s.mirrorIndex.get(bNames, node.key()); b != nil {
		return primaryHardLink{binary.BigEndian.Uint64(b), string(b[8:])}, true
	}
	return primaryHardLink{}, false
}

func (s *scanPass) setPrimaryLink(node inode, main primaryHardLink) {
	if s.namesSize += 64 + len(main.path); s.namesSize <= s.maxNames {
		s.primaryLinks[node] = main
		return
	}
	s.mirrorIndex.write(bNames, node.key(), append(binary.BigEndian.AppendUint64(nil, main.id), main.path...))
	s.mirrorIndex.commitIfBatchFull()
}
