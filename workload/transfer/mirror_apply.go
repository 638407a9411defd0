//go:build linux

package transfer

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// errBroken means that the tree and the journals do not add up to a whole state.
var errBroken = errors.New("the mirror is damaged")

// applier applies ops to the holder's tree.
//
// In a replay the tree may already show later ops, so a path may have any type. Each early op therefore
// makes its path and the parents of that path what it needs, and follows no symbolic link. The later ops
// then repeat their work.
type applier struct {
	top    destination
	strict bool // this is no replay: a file that is not fresh must exist

	dirPath string
	dir     destination // the directory of the last op
	file    *os.File    // the open file
	name    string
}

func newApplier(tree string, owner Owner) (*applier, error) {
	root, err := os.OpenRoot(tree)
	return &applier{top: destination{root: root, user: &owner}}, err
}

func (a *applier) close() {
	if a.file != nil {
		a.file.Close()
	}
	a.leave()
	a.top.root.Close()
}

func (a *applier) leave() {
	if a.dir.root != nil {
		a.dir.root.Close()
	}
	a.dir, a.dirPath = destination{}, ""
}

// enter makes a directory the current one. If create is set, it replaces all that is in the way.
func (a *applier) enter(dir string, create bool) error {
	if dir == a.dirPath {
		return nil
	}
	a.leave()
	root, err := a.top.root.OpenRoot(".")
	if err != nil {
		return err
	}
	a.dir = destination{root: root, user: a.top.user}
	for name := range strings.SplitSeq(dir, "/") {
		if err := a.needDir(name, create); err != nil {
			return err
		}
		if root, err = a.dir.root.OpenRoot(name); err != nil {
			return err
		}
		a.dir.root.Close()
		a.dir.root = root
	}
	a.dirPath = dir
	return nil
}

// needDir makes sure that an entry of the current directory is a directory in which this process can work.
// An opDirMeta follows for all directories above a change, and restores their modes.
func (a *applier) needDir(name string, create bool) error {
	info, err := a.dir.root.Lstat(name)
	switch {
	case err == nil && info.IsDir():
		if os.Geteuid() == 0 {
			return nil
		}
		return a.dir.makeAccessible([]byte(name), attr{Mode: uint32(info.Mode().Perm())})
	case err != nil && !missing(err):
		return err
	case !create:
		return unix.ENOTDIR
	}
	if err := a.remove(name); err != nil {
		return err
	}
	return a.dir.makeDir(name)
}

func (a *applier) remove(name string) error {
	err := a.dir.root.RemoveAll(name)
	if errors.Is(err, fs.ErrPermission) {
		return Remove(filepath.Join(a.top.root.Name(), a.dirPath, name))
	}
	return err
}

// early applies all but hard links and the metadata of directories.
func (a *applier) early(o op) error {
	switch o.Kind {
	case opData:
		_, err := a.file.WriteAt(o.data, o.Off)
		return err
	case opHole:
		return punch(a.file, o.Off, o.N)
	case opClose:
		f := a.file
		a.file = nil
		return errors.Join(a.dir.setMetadata(f, a.name, o.Attr, o.Xattrs), f.Close())
	}
	if !o.changes() || o.late() {
		return nil
	}
	if err := a.enter(path.Dir(string(o.Path)), true); err != nil {
		return err
	}
	name := path.Base(string(o.Path))
	switch o.Kind {
	case opDir:
		return a.needDir(name, true)
	case opFile:
		return a.open(name, o)
	}
	if err := a.remove(name); err != nil || o.Kind == opRemove {
		return err
	}
	if err := a.dir.root.Symlink(string(o.Target), name); err != nil {
		return err
	}
	if owner, ok := a.dir.owner(o.Attr); ok {
		return a.dir.root.Lchown(name, owner.UID, owner.GID)
	}
	return nil
}

func (a *applier) open(name string, o op) error {
	info, err := a.dir.root.Lstat(name)
	if err != nil && !missing(err) {
		return err
	}
	regular := err == nil && info.Mode().IsRegular()
	if a.strict && !o.Fresh && !regular {
		return fmt.Errorf("%w: %q is missing", errBroken, o.Path)
	}
	if err == nil && (o.Fresh || !regular) {
		if err := a.remove(name); err != nil {
			return err
		}
	}
	in, err := a.dir.openFile(&item{path: []byte(name)})
	if err != nil {
		return err
	}
	if a.file, a.name = in.file, name; in.size == o.N {
		return nil
	}
	return a.file.Truncate(o.N)
}

// late applies hard links and the metadata of directories. No early op may be applied after a
// link is made: it could write through the link into another file.
func (a *applier) late(o op) error {
	name := string(o.Path)
	switch o.Kind {
	case opLink:
		if info, err := a.top.root.Lstat(string(o.Target)); missing(err) || err == nil && !info.Mode().IsRegular() {
			return fmt.Errorf("%w: %q is missing", errBroken, o.Target)
		}
		if err := a.enter(path.Dir(name), true); err != nil {
			return err
		}
		return a.top.hardLink(string(o.Target), name)
	case opDirMeta:
		defer a.leave()
		if err := a.enter(name, false); missing(err) {
			return nil // a later pass has removed it
		} else if err != nil {
			return err
		}
		return a.dir.setDirMetadata(item{[]byte("."), record{Attr: o.Attr, Xattrs: o.Xattrs}})
	}
	return nil
}
