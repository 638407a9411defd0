//go:build linux

package volumes

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// fewFiles is the number of entries below which a tree is flushed file by file. One syncfs is faster for more, but it also
// waits for the writes of all other programs.
const fewFiles = 64

// Flush writes the files of a stopped copy to disk.
func (mgr *Manager) Flush(id workload.CopyID) error {
	root, err := os.OpenRoot(mgr.cfg.Dirs.CopyDir(id))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer root.Close()
	if flushEachFile(root) == nil && flushDirAndParents(root.Name()) == nil {
		return nil
	}
	return flushFileSystem(root.Name())
}

func flushFileSystem(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	defer dir.Close()
	return durable.SyncFileSystem(dir)
}

// flushEachFile flushes each file and directory of a small tree. It fails for a large one.
func flushEachFile(root *os.Root) error {
	seen := 0
	for names := []string{"."}; len(names) > 0; names = names[1:] {
		f, err := root.OpenFile(names[0], os.O_RDONLY|unix.O_NONBLOCK, 0)
		if err != nil {
			return err
		}
		entries, _ := f.ReadDir(fewFiles) // a regular file has no entries, so ignore the error
		if err := errors.Join(f.Sync(), f.Close()); err != nil {
			return err
		}
		if seen += len(entries); seen >= fewFiles {
			return unix.E2BIG
		}
		for _, e := range entries {
			if e.IsDir() || e.Type().IsRegular() {
				names = append(names, filepath.Join(names[0], e.Name()))
			}
		}
	}
	return nil
}

// flushDirAndParents flushes a directory of a copy, and the parent directories that a driver may have created.
func flushDirAndParents(dir string) error {
	const levels = 6 // number of directories in data_dir/apps/APP/N/volumes/NAME
	dir, err := filepath.EvalSymlinks(dir)
	for i := 0; i < levels && err == nil; i++ {
		err, dir = durable.SyncDir(dir), filepath.Dir(dir)
	}
	return err
}
