//go:build linux

package transfer

import (
	"context"
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"path"
	"sync/atomic"
	"syscall"

	"golang.org/x/sys/unix"
)

// treeLister writes the request body of a round: a listing of the mirror's files with their checksums.
type treeLister struct {
	ctx    context.Context //nolint:containedctx // of the one request
	out    *opWriter
	tick   func() // called whenever the listing advances, to reset the stall timer
	hasher *blockHasher
	bytes  int64 // disk space that the listed files use
}

func (l *treeLister) run(dir string, h *helloMessage) error {
	h.Key = make([]byte, keySize)
	rand.Read(h.Key)
	l.hasher = newHasher(h.Key, new(atomic.Int64))

	top, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer top.Close()

	if err := l.send(op{Kind: opHello, Hello: h}); err != nil {
		return err
	}
	if err := l.out.out.flush(); err != nil { // lets the home refuse the request before the files are hashed
		return err
	}
	if err := l.listDir(top, "."); err != nil {
		return err
	}
	return l.send(op{Kind: opEnd})
}

func (l *treeLister) send(o op) error {
	if l.tick(); l.ctx.Err() != nil {
		return context.Cause(l.ctx)
	}
	return l.out.send(o)
}

func (l *treeLister) listDir(dir *os.File, name string) error {
	return eachNameInDir(dir, func(entry string) error { return l.listEntry(int(dir.Fd()), entry, path.Join(name, entry)) })
}

// listEntry lists one directory entry. Anything but a readable file or directory is listed as kindOther, which makes the
// home replace it.
func (l *treeLister) listEntry(dir int, name, full string) error {
	var st unix.Stat_t
	if err := unix.Fstatat(dir, name, &st, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return &fs.PathError{Op: "stat", Path: full, Err: err}
	}
	a, o := new(sourceTree).toAttr(&st), op{Kind: opListed, Path: []byte(full), Attr: attr{Kind: kindOther}}
	if a.Kind != kindFile && a.Kind != kindDir {
		return l.send(o)
	}

	f, err := openAt(dir, name, 0)
	if errors.Is(err, fs.ErrPermission) || isDiskDamage(err) {
		return l.send(o)
	}
	if err != nil {
		return &fs.PathError{Op: "open", Path: full, Err: err}
	}
	defer f.Close()

	if o.Attr.Kind = a.Kind; a.Kind == kindFile && a.Links > 1 {
		o.Attr.Ino = a.Ino
	}
	if err := l.send(o); err != nil {
		return err
	}

	if a.Kind == kindDir {
		return l.listDir(f, full)
	}
	l.bytes += a.Used / int64(max(a.Links, 1))
	return l.listChecksums(f, a.Size)
}

// isDiskDamage reports whether an error comes from a bad disk or a corrupt file system.
func isDiskDamage(err error) bool {
	return errors.Is(err, syscall.EIO) || errors.Is(err, syscall.EUCLEAN) || errors.Is(err, syscall.EBADMSG)
}

// listChecksums lists the block checksums of a file. A chunk that cannot be read gets random checksums, so that the home
// sends it again.
func (l *treeLister) listChecksums(f *os.File, size int64) error {
	for chunk := nextDataChunk(f, 0, size); chunk != noChunk; chunk = nextDataChunk(f, chunk+1, size) {
		sums, err := l.hasher.hashChunk(l.ctx, f, chunk, size)
		if err != nil {
			sums = make([]byte, blocksInChunk(chunk, size)*sumSize)
			rand.Read(sums)
		}
		if err := l.send(op{Kind: opSums, Off: chunk, Sums: sums}); err != nil {
			return err
		}
	}
	return nil
}

func inodeOf(info fs.FileInfo) uint64 {
	if st, ok := info.Sys().(*syscall.Stat_t); ok {
		return st.Ino
	}
	return 0
}
