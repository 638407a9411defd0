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

// destination is the tree on the receiving host.
type destination struct {
	dir  string   // Config.Dir, for errors
	root *os.Root // dir/data
	vol  *os.File // the same, to measure and flush its file system
	user *Owner   // Config.Owner
}

func (d *destination) makeDir(name string) error {
	err := d.root.Mkdir(name, ownerMayAll)
	if errors.Is(err, fs.ErrExist) {
		return nil // tidy has left directories alone
	}
	return err
}

// makeAccessible restores this process's access to a directory whose mode an earlier pass
// has restricted.
func (d *destination) makeAccessible(dir []byte, a attr) error {
	if a.Mode&ownerMayAll == ownerMayAll {
		return nil
	}
	return d.root.Chmod(string(bytes.Clone(dir)), ownerMayAll)
}

func (d *destination) openFile(e *item) (*incoming, error) {
	name := string(e.path)
	if e.Fresh {
		if info, err := d.root.Lstat(name); err == nil && links(info) > 1 {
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
	return &incoming{item: e, file: f, size: info.Size()}, nil
}

func (d *destination) hardLink(first, name string) error {
	a, err := d.root.Lstat(first)
	if missing(err) {
		return nil // it was removed while this pass went on; the next one sees it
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
	case missing(err):
		err = nil
	}
	if err != nil {
		return err
	}
	return d.root.Link(first, name)
}

// owner returns the owner of a file on this host. It reports false in an
// unprivileged process, which cannot change owners.
func (d *destination) owner(a attr) (Owner, bool) {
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

// setMetadata sets the metadata of a file or directory. The order matters: a change of
// the owner clears setuid and capabilities, and each change but the last sets the time.
func (d *destination) setMetadata(f *os.File, name string, a attr, x []xattr) error {
	if o, ok := d.owner(a); ok {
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

func (d *destination) setDirMetadata(e item) error {
	dir, err := d.root.OpenFile(string(e.path), os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	defer dir.Close()
	return d.setMetadata(dir, string(e.path), e.Attr, e.Xattrs)
}

// explain explains an error of this host's disk.
func (d *destination) explain(op string, err error) error {
	if errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) {
		return fmt.Errorf("%s in %s: %w; free some", op, d.dir, err)
	}
	return fmt.Errorf("%s in %s: %w", op, d.dir, err)
}
