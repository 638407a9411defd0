// Package durable changes files such that a crash, of the process or of the host, leaves
// them with either the old or the new content. It also encodes stored state as JSON, with
// a format number and a checksum: see Marshal and Read.
package durable

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
)

// Replace atomically writes data to the file at path, with the given permissions. On success the content survives a loss of
// power. On error the file is most likely unchanged. It writes path.new first, so calls for one path must not overlap. On a
// full disk it uses the space that ReserveDiskSpace has reserved.
func Replace(path string, data []byte, mode fs.FileMode) error {
	err := replaceViaTempFile(path, data, mode)
	if isOutOfSpace(err) && replaceViaPreallocFile(path, data, mode, true) == nil {
		return nil
	}
	return err
}

func replaceViaTempFile(path string, data []byte, mode fs.FileMode) error {
	f, err := os.OpenFile(path+".new", os.O_CREATE|os.O_WRONLY|os.O_TRUNC, mode)
	if err != nil {
		return err
	}
	return writeAndRename(f, path, data)
}

// ReplacePrivate atomically writes a file of mode 0600. Unlike Replace, it may be called by several processes at once, and
// it fails on a full disk.
func ReplacePrivate(path string, data []byte) error {
	f, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+".*")
	if cause := errors.Unwrap(err); errors.Is(err, fs.ErrNotExist) { // the temporary name means nothing to a user
		return fmt.Errorf("write to %s: %w; create that directory, or name another", filepath.Dir(path), cause)
	} else if err != nil {
		return fmt.Errorf("write to %s: %w", filepath.Dir(path), cmp.Or(cause, err))
	}
	return writeAndRename(f, path, data)
}

// writeAndRename writes data to the temporary file f, closes it and renames it to path.
func writeAndRename(f *os.File, path string, data []byte) error {
	_, err := f.Write(data)
	if err = errors.Join(err, f.Sync(), f.Close()); err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	return SyncDir(filepath.Dir(path))
}

// ReplaceNoSync is like Replace, but does not flush to disk. The change is atomic if the process crashes. After a loss of power the
// file may hold anything.
func ReplaceNoSync(path string, data []byte, mode fs.FileMode) error {
	tmp := path + ".new"
	err := os.WriteFile(tmp, data, mode)
	if err == nil {
		return os.Rename(tmp, path)
	}
	_ = os.Remove(tmp) // a partial file takes space
	if isOutOfSpace(err) && replaceViaPreallocFile(path, data, mode, false) == nil {
		return nil
	}
	return err
}

// SyncDir flushes a directory, so that changes of its entries survive a loss of power.
func SyncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// RemoveIfEmptyOrZeroed removes the file at path if it is empty or holds only zero bytes. A loss of power can leave an unflushed file
// in that state.
func RemoveIfEmptyOrZeroed(path string) error {
	b, err := os.ReadFile(path)
	if err != nil || slices.ContainsFunc(b, func(c byte) bool { return c != 0 }) {
		return err
	}
	return os.Remove(path)
}
