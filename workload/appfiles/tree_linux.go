package appfiles

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// Owner is a user and a group.
type Owner struct{ UID, GID int }

func ownerOf(info fs.FileInfo) Owner {
	st := info.Sys().(*syscall.Stat_t)
	return Owner{int(st.Uid), int(st.Gid)}
}

// OwnerIn returns the owner of a path in the file system of an image, or that of the nearest
// directory above it.
func OwnerIn(image, name string) (Owner, error) {
	top, err := os.Open(image)
	if err != nil {
		return Owner{}, err
	}
	defer top.Close()
	how := &unix.OpenHow{Flags: unix.O_PATH | unix.O_CLOEXEC, Resolve: unix.RESOLVE_IN_ROOT | unix.RESOLVE_NO_MAGICLINKS}
	for ; path.Dir(name) != name; name = path.Dir(name) {
		if fd, err := unix.Openat2(int(top.Fd()), name, how); err == nil {
			var st unix.Stat_t
			err = errors.Join(unix.Fstat(fd, &st), unix.Close(fd))
			return Owner{int(st.Uid), int(st.Gid)}, err
		}
	}
	return Owner{}, nil
}

// give changes an owner through chown. An agent that is not root keeps its files.
func (o Owner) give(chown func(uid, gid int) error) error {
	if os.Geteuid() != 0 {
		return nil
	}
	return chown(o.UID, o.GID)
}

// source is an unpacked package, which nobody has checked.
type source struct {
	root *os.Root
	list List
}

func openSource(dir string) (*source, error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	s := &source{root: root}
	data, err := readPlain(root, ListName, maxList)
	if errors.Is(err, fs.ErrNotExist) {
		err = ErrNoSource
	}
	if err == nil {
		s.list, err = ParseList(data)
	}
	if err != nil {
		return nil, errors.Join(err, root.Close())
	}
	return s, nil
}

// openPlain opens a regular file. It does not wait if a pipe has taken the file's place.
func openPlain(root *os.Root, name string) (*os.File, error) {
	f, err := root.OpenFile(name, os.O_RDONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	if info, err := f.Stat(); err != nil || kindOf(info) != File {
		return nil, errors.Join(fmt.Errorf("%q is not a file", name), f.Close())
	}
	return f, nil
}

func readPlain(root *os.Root, name string, most int64) ([]byte, error) {
	f, err := openPlain(root, name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, most))
}

// tree is a directory that a copy may change at any time. No link in it is followed. If a link
// appears between a look and a write, os.Root still keeps the write inside.
type tree struct {
	root  *os.Root
	write func(to *os.File, e Entry) error // writes the content of a file
	flush bool                             // changes have to survive a power cut

	dirs map[string]Owner // the directories that were seen
}

// parent returns the owner of the directory that holds name. ok is false unless all elements above
// name are directories.
func (t *tree) parent(name string) (_ Owner, ok bool) {
	dir := path.Dir(name)
	if o, seen := t.dirs[dir]; seen {
		return o, true
	}
	if dir != "." {
		if _, ok := t.parent(dir); !ok {
			return Owner{}, false
		}
	}
	info, err := t.root.Lstat(dir)
	if err != nil || !info.IsDir() {
		return Owner{}, false
	}
	if t.dirs == nil {
		t.dirs = map[string]Owner{}
	}
	t.dirs[dir] = ownerOf(info)
	return t.dirs[dir], true
}

// look returns what lies at name, or nil.
func (t *tree) look(name string) (fs.FileInfo, error) {
	if _, ok := t.parent(name); !ok {
		return nil, nil
	}
	info, err := t.root.Lstat(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return info, err
}

// holds reports whether info, a result of look, has the kind and the content of e.
func (t *tree) holds(info fs.FileInfo, e Entry) bool {
	switch {
	case info == nil || kindOf(info) != e.Kind:
		return info == nil && e.Kind == ""
	case e.Kind == Link:
		target, err := t.root.Readlink(e.Path)
		return err == nil && target == e.Target
	case e.Kind == Dir:
		return true
	case info.Size() != e.Size:
		return false
	}
	f, err := openPlain(t.root, e.Path)
	if err != nil {
		return false
	}
	defer f.Close()
	hash := sha256.New()
	_, err = io.Copy(hash, io.LimitReader(f, e.Size+1))
	return err == nil && hex.EncodeToString(hash.Sum(nil)) == e.Sum
}

// judge decides whether e may replace what lies at its path, and who then owns it. now is nil
// if nothing lies there.
type judge func(e Entry, now fs.FileInfo) (_ Owner, ok bool)

// change makes paths hold the entries; an entry without a Kind removes its path. Each file appears
// whole, by a rename. It returns the paths that stay as they are: those that may refuses, and
// those that another file is in the way of.
func (t *tree) change(ctx context.Context, entries List, may judge) (kept []string, err error) {
	slices.SortFunc(entries, func(a, b Entry) int { return strings.Compare(a.Path, b.Path) })
	if err := errors.Join(t.root.RemoveAll(staging), t.root.Mkdir(staging, 0o700)); err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, t.root.RemoveAll(staging)) }()
	stage, err := t.root.OpenRoot(staging)
	if err != nil {
		return nil, err
	}
	defer stage.Close()
	for i, e := range entries {
		if err := errors.Join(ctx.Err(), t.prepare(stage, strconv.Itoa(i), e)); err != nil {
			return nil, fmt.Errorf("write %q: %w", e.Path, err)
		}
	}
	if err := t.sync(); err != nil {
		return nil, err
	}
	for _, e := range slices.Backward(entries) { // a directory after its content
		if e.Kind == "" {
			if kept, err = t.put(ctx, stage, "", e, may, kept); err != nil {
				return nil, err
			}
		}
	}
	for i, e := range entries {
		if e.Kind != "" {
			if kept, err = t.put(ctx, stage, strconv.Itoa(i), e, may, kept); err != nil {
				return nil, err
			}
		}
	}
	slices.Sort(kept)
	return kept, t.sync()
}

// prepare makes e under another name.
func (t *tree) prepare(stage *os.Root, name string, e Entry) error {
	switch e.Kind {
	case Link:
		return stage.Symlink(e.Target, name)
	case Dir:
		return errors.Join(stage.Mkdir(name, 0o700), stage.Chmod(name, e.Mode))
	case File:
		f, err := stage.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
		if err != nil {
			return err
		}
		return errors.Join(t.write(f, e), f.Chmod(e.Mode), f.Close())
	}
	return nil
}

// put gives a prepared entry its path, or appends that path to kept.
func (t *tree) put(ctx context.Context, stage *os.Root, name string, e Entry, may judge, kept []string) ([]string, error) {
	now, err := t.look(e.Path)
	if err := errors.Join(err, ctx.Err()); err != nil || now == nil && e.Kind == "" {
		return kept, err
	}
	_, reached := t.parent(e.Path)
	owner, ok := may(e, now)
	switch {
	case !reached || !ok:
		return append(kept, e.Path), nil
	case now != nil && now.IsDir() && e.Kind == Dir:
		return kept, setDir(t.root, e.Path, e.Mode, owner)
	case now != nil && (e.Kind == "" || e.Kind == Dir || now.IsDir()):
		delete(t.dirs, e.Path)
		err = t.root.Remove(e.Path)
	}
	if errors.Is(err, unix.ENOTEMPTY) {
		return append(kept, e.Path), nil
	}
	if err != nil || e.Kind == "" {
		return kept, err
	}
	if err := owner.give(func(uid, gid int) error { return stage.Lchown(name, uid, gid) }); err != nil {
		return kept, err
	}
	return kept, t.root.Rename(path.Join(staging, name), e.Path)
}

func setDir(root *os.Root, name string, mode fs.FileMode, owner Owner) error {
	dir, err := root.OpenFile(name, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	return errors.Join(owner.give(dir.Chown), dir.Chmod(mode), dir.Close())
}

// sync flushes the file system. Thousands of calls of fsync would take longer.
func (t *tree) sync() error {
	if !t.flush {
		return nil
	}
	dir, err := t.root.Open(".")
	if err != nil {
		return err
	}
	defer dir.Close()
	return os.NewSyscallError("syncfs", unix.Syncfs(int(dir.Fd())))
}

// copyTo writes the content of a file of the source.
func (s *source) copyTo(to *os.File, e Entry) error {
	f, err := openPlain(s.root, e.Data())
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = io.CopyN(to, f, e.Size)
	return err
}
