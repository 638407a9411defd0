//go:build linux

package transfer

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// destinationTree is the tree on the receiving host.
type destinationTree struct {
	dir  string   // Config.Dir, for errors
	root *os.Root // the "data" subdirectory, which holds the received files
	vol  *os.File // the data directory as a file, to measure and flush its file system
	user *Owner   // local owner for the files of the copy's user (Config.Owner); nil: this process
}

func (d *destinationTree) makeDir(name string) error {
	err := d.root.Mkdir(name, ownerRWX)
	if errors.Is(err, fs.ErrExist) {
		return nil // removeStaleEntries has kept the existing directory
	}
	return err
}

// makeAccessible restores this process's access to a directory whose mode an earlier pass
// has restricted.
func (d *destinationTree) makeAccessible(dir []byte, a attr) error {
	if a.Mode&ownerRWX == ownerRWX {
		return nil
	}
	return d.root.Chmod(string(bytes.Clone(dir)), ownerRWX)
}

// openFile opens or creates the local file of an item for writing. A file that may share its inode with an unrelated path is
// replaced first.
func (d *destinationTree) openFile(e *indexItem) (*incomingFile, error) {
	name := string(e.path)
	if e.Fresh {
		if info, err := d.root.Lstat(name); err == nil && linkCount(info) > 1 {
			if err := d.root.Remove(name); err != nil {
				return nil, err
			}
		}
	}

	const flags = os.O_RDWR | os.O_CREATE | unix.O_NONBLOCK
	f, err := d.root.OpenFile(name, flags, 0o600)
	if errors.Is(err, fs.ErrPermission) { // a file that its owner may not write
		if err := d.root.Chmod(name, 0o600); err != nil {
			return nil, err
		}
		f, err = d.root.OpenFile(name, flags, 0o600)
	}
	if err != nil {
		return nil, err
	}

	info, err := f.Stat()
	if err == nil && !info.Mode().IsRegular() {
		err = fmt.Errorf("%q is not a regular file", name)
	}
	if err != nil {
		f.Close()
		return nil, err
	}
	return &incomingFile{indexItem: e, file: f, size: info.Size()}, nil
}

func (d *destinationTree) hardLink(first, name string) error {
	a, err := d.root.Lstat(first)
	if isMissing(err) {
		return nil // the file was removed during this pass; the next pass notices that
	}
	if err != nil {
		return err
	}
	b, err := d.root.Lstat(name)
	switch {
	case err == nil && os.SameFile(a, b):
		return nil
	case err == nil:
		err = d.root.Remove(name)
	case isMissing(err):
		err = nil
	}
	if err != nil {
		return err
	}
	return d.root.Link(first, name)
}

// localOwner returns the owner of a file on this host. It reports false in an
// unprivileged process, which cannot change owners.
func (d *destinationTree) localOwner(a attr) (Owner, bool) {
	if os.Geteuid() != 0 {
		return Owner{}, false
	}
	o := Owner{os.Getuid(), os.Getgid()}
	if d.user != nil {
		o = *d.user
	}
	if a.UID != 0 {
		o.UID = int(a.UID - 1)
	}
	if a.GID != 0 {
		o.GID = int(a.GID - 1)
	}
	return o, true
}

// setMetadata sets the metadata of a file or directory. The order matters: changing the owner clears setuid and
// capabilities, and the modification time must be set last.
func (d *destinationTree) setMetadata(f *os.File, name string, a attr, x []xattr) error {
	if o, ok := d.localOwner(a); ok {
		if err := f.Chown(o.UID, o.GID); err != nil {
			return err
		}
	}
	writeXattrs(int(f.Fd()), x)
	if err := unix.Fchmod(int(f.Fd()), a.Mode&0o7777); err != nil {
		return err
	}
	mtime := time.Unix(0, a.Mtime)
	return d.root.Chtimes(name, mtime, mtime)
}

func (d *destinationTree) setDirMetadata(e indexItem) error {
	dir, err := d.root.OpenFile(string(e.path), os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	defer dir.Close()
	return d.setMetadata(dir, string(e.path), e.Attr, e.Xattrs)
}

// wrapDiskError adds the operation and the directory to an error of this host's disk, and a remedy if the disk is full.
func (d *destinationTree) wrapDiskError(op string, err error) error {
	if errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) {
		return fmt.Errorf("%s in %s: %w; free some", op, d.dir, err)
	}
	return fmt.Errorf("%s in %s: %w", op, d.dir, err)
}
