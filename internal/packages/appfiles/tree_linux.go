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

// FileOwnerInImage returns the owner of a path in the file system of an image, or that of the nearest
// directory above it.
func FileOwnerInImage(image, name string) (Owner, error) {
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

// chownIfRoot calls chown with this owner. It does nothing if the agent is not root.
func (o Owner) chownIfRoot(chown func(uid, gid int) error) error {
	if os.Geteuid() != 0 {
		return nil
	}
	return chown(o.UID, o.GID)
}

// sourcePackage is the unpacked package that supplies the files for one of an app's file items or volumes. Its content is not
// trusted.
type sourcePackage struct {
	root *os.Root
	list List
}

func openSourcePackage(dir string) (*sourcePackage, error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	s := &sourcePackage{root: root}
	data, err := readRegular(root, ListName, maxList)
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

// openRegular opens a regular file. It does not wait if a pipe has taken the file's place.
func openRegular(root *os.Root, name string) (*os.File, error) {
	f, err := root.OpenFile(name, os.O_RDONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	if info, err := f.Stat(); err != nil || kindOf(info) != File {
		return nil, errors.Join(fmt.Errorf("%q is not a file", name), f.Close())
	}
	return f, nil
}

func readRegular(root *os.Root, name string, maxBytes int64) ([]byte, error) {
	f, err := openRegular(root, name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, maxBytes))
}

// tree is a directory that a copy may change at any time. Its methods follow no symlink. If a symlink appears between a
// check and a write, os.Root still keeps the write inside.
type tree struct {
	root  *os.Root
	write func(to *os.File, e Entry) error // writes the content of a file
	flush bool                             // changes have to survive a power cut

	dirs map[string]Owner // owners of the directories that were already checked
}

// parentOwner returns the owner of the directory that contains the given path. ok is false unless all of the path's
// ancestors are real directories, not symlinks.
func (t *tree) parentOwner(name string) (_ Owner, ok bool) {
	dir := path.Dir(name)
	if o, seen := t.dirs[dir]; seen {
		return o, true
	}
	if dir != "." {
		if _, ok := t.parentOwner(dir); !ok {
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

// lstat returns the file info of name, or nil if there is no such file or a parent is not a directory.
func (t *tree) lstat(name string) (fs.FileInfo, error) {
	if _, ok := t.parentOwner(name); !ok {
		return nil, nil
	}
	info, err := t.root.Lstat(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return info, err
}

// matches reports whether a file on disk has the kind and the content of e. info is the file's result from tree.lstat.
func (t *tree) matches(info fs.FileInfo, e Entry) bool {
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

	f, err := openRegular(t.root, e.Path)
	if err != nil {
		return false
	}
	defer f.Close()
	hash := sha256.New()
	_, err = io.Copy(hash, io.LimitReader(f, e.Size+1))
	return err == nil && hex.EncodeToString(hash.Sum(nil)) == e.Sum
}

// replacePolicy decides whether e may replace the file at its path, and who then owns it. Its second argument describes the
// existing file, and is nil if there is none.
type replacePolicy func(e Entry, now fs.FileInfo) (_ Owner, ok bool)

// applyEntries writes the entries to their paths; an entry without a Kind removes its path. Each file appears complete,
// by a rename. It returns the paths that it left unchanged, because mayReplace refused or another file is in the way.
func (t *tree) applyEntries(ctx context.Context, entries List, mayReplace replacePolicy) (skipped []string, err error) {
	slices.SortFunc(entries, func(a, b Entry) int { return strings.Compare(a.Path, b.Path) })
	if err := errors.Join(t.root.RemoveAll(stagingDir), t.root.Mkdir(stagingDir, 0o700)); err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, t.root.RemoveAll(stagingDir)) }()
	stage, err := t.root.OpenRoot(stagingDir)
	if err != nil {
		return nil, err
	}
	defer stage.Close()

	for i, e := range entries {
		if err := errors.Join(ctx.Err(), t.stageEntry(stage, strconv.Itoa(i), e)); err != nil {
			return nil, fmt.Errorf("write %q: %w", e.Path, err)
		}
	}
	if err := t.sync(); err != nil {
		return nil, err
	}

	// Removals come first, so that they make way for new entries.
	for _, e := range slices.Backward(entries) { // in reverse order, so that a directory is removed after its content
		if e.Kind == "" {
			if skipped, err = t.installEntry(ctx, stage, "", e, mayReplace, skipped); err != nil {
				return nil, err
			}
		}
	}

	for i, e := range entries {
		if e.Kind != "" {
			if skipped, err = t.installEntry(ctx, stage, strconv.Itoa(i), e, mayReplace, skipped); err != nil {
				return nil, err
			}
		}
	}
	slices.Sort(skipped)
	return skipped, t.sync()
}

// stageEntry creates e in the staging directory, under the given name.
func (t *tree) stageEntry(stage *os.Root, name string, e Entry) error {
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

// installEntry moves a staged file into place, or removes the existing file if the entry has no Kind. It skips the entry if
// the policy refuses or another file is in the way. It returns the updated list of skipped paths.
func (t *tree) installEntry(ctx context.Context, stage *os.Root, name string, e Entry, mayReplace replacePolicy, skipped []string) ([]string, error) {
	existing, err := t.lstat(e.Path)
	if err := errors.Join(err, ctx.Err()); err != nil || existing == nil && e.Kind == "" {
		return skipped, err
	}

	_, reached := t.parentOwner(e.Path)
	owner, ok := mayReplace(e, existing)
	switch {
	case !reached || !ok:
		return append(skipped, e.Path), nil
	case existing != nil && existing.IsDir() && e.Kind == Dir:
		return skipped, setDirOwnerAndMode(t.root, e.Path, e.Mode, owner)
	case existing != nil && (e.Kind == "" || e.Kind == Dir || existing.IsDir()):
		delete(t.dirs, e.Path)
		err = t.root.Remove(e.Path)
	}
	if errors.Is(err, unix.ENOTEMPTY) {
		return append(skipped, e.Path), nil
	}
	if err != nil || e.Kind == "" {
		return skipped, err
	}

	if err := owner.chownIfRoot(func(uid, gid int) error { return stage.Lchown(name, uid, gid) }); err != nil {
		return skipped, err
	}
	return skipped, t.root.Rename(path.Join(stagingDir, name), e.Path)
}

func setDirOwnerAndMode(root *os.Root, name string, mode fs.FileMode, owner Owner) error {
	dir, err := root.OpenFile(name, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	return errors.Join(owner.chownIfRoot(dir.Chown), dir.Chmod(mode), dir.Close())
}

// sync flushes the whole file system if t.flush is set. Thousands of calls of fsync would take longer.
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

// writerBelow returns a tree's write function for the package's entries, if their paths have been put below name.
func (s *sourcePackage) writerBelow(name string) func(*os.File, Entry) error {
	return func(to *os.File, e Entry) error {
		e.Path = path.Join(".", strings.TrimPrefix(e.Path, name))
		return s.copyTo(to, e)
	}
}

// copyTo copies the content of the package's file e to the given open file.
func (s *sourcePackage) copyTo(dst *os.File, e Entry) error {
	f, err := openRegular(s.root, e.PathInPackage())
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = io.CopyN(dst, f, e.Size)
	return err
}
