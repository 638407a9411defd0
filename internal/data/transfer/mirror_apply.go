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

// errBroken means that the mirror's files and its journals no longer add up to a complete snapshot.
var errBroken = errors.New("the mirror is damaged")

// opApplier applies the operations of a round to the files on the holder.
//
// After a crash, the journal is replayed from the start, on a tree that may already have some of the later changes. A path
// can then have an unexpected type, such as a symlink in place of a directory. So each operation replaces whatever is in its
// way, and never follows a symlink. If that undoes a later change, the rest of the replay makes it again.
type opApplier struct {
	top    destinationTree
	strict bool // first attempt, not crash recovery: a missing file to be patched is an error

	dirPath string
	dir     destinationTree // the directory of the last op
	file    *os.File        // file that opFile has opened for the data ops that follow
	name    string
}

func newApplier(tree string, owner Owner) (*opApplier, error) {
	root, err := os.OpenRoot(tree)
	return &opApplier{top: destinationTree{root: root, user: &owner}}, err
}

func (a *opApplier) close() {
	if a.file != nil {
		a.file.Close()
	}
	a.closeDir()
	a.top.root.Close()
}

func (a *opApplier) closeDir() {
	if a.dir.root != nil {
		a.dir.root.Close()
	}
	a.dir, a.dirPath = destinationTree{}, ""
}

// enterDir makes dir the current directory. If create is set, it creates missing directories and replaces other entries in
// their way.
func (a *opApplier) enterDir(dir string, create bool) error {
	if dir == a.dirPath {
		return nil
	}
	a.closeDir()
	root, err := a.top.root.OpenRoot(".")
	if err != nil {
		return err
	}
	a.dir = destinationTree{root: root, user: a.top.user}

	for name := range strings.SplitSeq(dir, "/") {
		if err := a.ensureDir(name, create); err != nil {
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

// ensureDir makes sure that the named entry of the current directory is a directory that this process can write to. It may
// loosen the permissions for that. The round restores them at its end, for all parent directories of changed files.
func (a *opApplier) ensureDir(name string, create bool) error {
	info, err := a.dir.root.Lstat(name)
	switch {
	case err == nil && info.IsDir():
		if os.Geteuid() == 0 {
			return nil
		}
		return a.dir.makeAccessible([]byte(name), attr{Mode: uint32(info.Mode().Perm())})
	case err != nil && !isMissing(err):
		return err
	case !create:
		return unix.ENOTDIR
	}
	if err := a.remove(name); err != nil {
		return err
	}
	return a.dir.makeDir(name)
}

func (a *opApplier) remove(name string) error {
	err := a.dir.root.RemoveAll(name)
	if errors.Is(err, fs.ErrPermission) {
		return Remove(filepath.Join(a.top.root.Name(), a.dirPath, name))
	}
	return err
}

// applyContentOp applies an op, unless it is a hard link or directory metadata, which are left to applyLinkOrDirMeta.
func (a *opApplier) applyContentOp(o op) error {
	switch o.Kind {
	case opData:
		_, err := a.file.WriteAt(o.data, o.Off)
		return err
	case opHole:
		return punchHole(a.file, o.Off, o.N)
	case opClose:
		f := a.file
		a.file = nil
		return errors.Join(a.dir.setMetadata(f, a.name, o.Attr, o.Xattrs), f.Close())
	}

	if !o.changesTree() || o.isLinkOrDirMeta() {
		return nil
	}
	if err := a.enterDir(path.Dir(string(o.Path)), true); err != nil {
		return err
	}

	name := path.Base(string(o.Path))
	switch o.Kind {
	case opDir:
		return a.ensureDir(name, true)
	case opFile:
		return a.openFile(name, o)
	}

	if err := a.remove(name); err != nil || o.Kind == opRemove {
		return err
	}
	if err := a.dir.root.Symlink(string(o.Target), name); err != nil {
		return err
	}
	if owner, ok := a.dir.localOwner(o.Attr); ok {
		return a.dir.root.Lchown(name, owner.UID, owner.GID)
	}
	return nil
}

func (a *opApplier) openFile(name string, o op) error {
	info, err := a.dir.root.Lstat(name)
	if err != nil && !isMissing(err) {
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

	in, err := a.dir.openFile(&indexItem{path: []byte(name)})
	if err != nil {
		return err
	}
	if a.file, a.name = in.file, name; in.size == o.N {
		return nil
	}
	return a.file.Truncate(o.N)
}

// applyLinkOrDirMeta applies hard links and the metadata of directories. applyContentOp must not run after a link is made:
// it could write through the link into another file.
func (a *opApplier) applyLinkOrDirMeta(o op) error {
	name := string(o.Path)
	switch o.Kind {
	case opLink:
		if info, err := a.top.root.Lstat(string(o.Target)); isMissing(err) || err == nil && !info.Mode().IsRegular() {
			return fmt.Errorf("%w: %q is missing", errBroken, o.Target)
		}
		if err := a.enterDir(path.Dir(name), true); err != nil {
			return err
		}
		return a.top.hardLink(string(o.Target), name)
	case opDirMeta:
		defer a.closeDir()
		if err := a.enterDir(name, false); isMissing(err) {
			return nil // a later operation of the same round has removed the directory
		} else if err != nil {
			return err
		}
		return a.dir.setDirMetadata(indexItem{[]byte("."), indexRecord{Attr: o.Attr, Xattrs: o.Xattrs}})
	}
	return nil
}
