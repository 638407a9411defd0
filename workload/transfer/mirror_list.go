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

// lister writes a request with the listing and the sums of the holder's tree.
type lister struct {
	ctx    context.Context //nolint:containedctx // of the one request
	out    *opWriter
	tick   func() // called on each progress
	hasher *hasher
	bytes  int64 // of the files, on the disk
}

func (l *lister) run(dir string, h *hello) error {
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
	if err := l.out.out.flush(); err != nil { // so that a refusal comes before the work
		return err
	}
	if err := l.directory(top, "."); err != nil {
		return err
	}
	return l.send(op{Kind: opEnd})
}

func (l *lister) send(o op) error {
	if l.tick(); l.ctx.Err() != nil {
		return context.Cause(l.ctx)
	}
	return l.out.send(o)
}

func (l *lister) directory(dir *os.File, name string) error {
	return eachName(dir, func(entry string) error { return l.entry(int(dir.Fd()), entry, path.Join(name, entry)) })
}

// entry lists all but readable files and directories as kindOther, which the home replaces.
func (l *lister) entry(dir int, name, full string) error {
	var st unix.Stat_t
	if err := unix.Fstatat(dir, name, &st, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return &fs.PathError{Op: "stat", Path: full, Err: err}
	}
	a, o := new(tree).attr(&st), op{Kind: opListed, Path: []byte(full), Attr: attr{Kind: kindOther}}
	if a.Kind != kindFile && a.Kind != kindDir {
		return l.send(o)
	}
	f, err := openAt(dir, name, 0)
	if errors.Is(err, fs.ErrPermission) {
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
		return l.directory(f, full)
	}
	l.bytes += a.Used / int64(max(a.Links, 1))
	for chunk := nextChunk(f, 0, a.Size); chunk != noChunk; chunk = nextChunk(f, chunk+1, a.Size) {
		sums, err := l.hasher.chunk(l.ctx, f, chunk, a.Size)
		if err != nil {
			return err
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
