//go:build linux

package program

import (
	"errors"
	"io/fs"
	"os"
	"slices"
	"syscall"
)

// OwnerIn returns the owner of a file below root, and whether the file exists.
func OwnerIn(root *os.Root, name string) (uid uint32, ok bool) {
	info, err := root.Lstat(name)
	if err != nil {
		return 0, false
	}
	return info.Sys().(*syscall.Stat_t).Uid, true
}

// ChownTree recursively changes the owner of a file or directory, but only for files that belong to one of oldUIDs. It
// follows no symlink. A directory is changed after its content, so the owner of the top directory shows whether the work is
// done.
func ChownTree(root *os.Root, name string, uid, gid uint32, oldUIDs ...uint32) error {
	info, err := root.Lstat(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil && info.IsDir() {
		err = chownDirContent(root, name, uid, gid, oldUIDs)
	}
	if err != nil {
		return err
	}
	if owner := info.Sys().(*syscall.Stat_t).Uid; owner == uid || !slices.Contains(oldUIDs, owner) {
		return nil
	}
	return root.Lchown(name, int(uid), int(gid))
}

func chownDirContent(root *os.Root, name string, uid, gid uint32, oldUIDs []uint32) error {
	dir, err := root.OpenRoot(name)
	if err != nil {
		return err
	}
	defer dir.Close()
	entries, err := fs.ReadDir(dir.FS(), ".")
	for _, e := range entries {
		if err := ChownTree(dir, e.Name(), uid, gid, oldUIDs...); err != nil {
			return err
		}
	}
	return err
}
