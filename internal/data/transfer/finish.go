//go:build linux

package transfer

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"syscall"
)

// applyLinksAndDirMetadata makes the hard links and sets the modes and times of directories. It goes from the deepest path upwards,
// because making an entry in a directory changes that directory's time.
func (p *receivePass) applyLinksAndDirMetadata(ctx context.Context) error {
	return p.index.eachBatch(bChanged, true, func(list []indexItem) error {
		for _, e := range list {
			var err error
			switch {
			case e.Primary != nil:
				err = p.dest.hardLink(string(e.Primary), string(e.path))
			case e.Attr.Kind == kindDir:
				err = p.dest.setDirMetadata(e)
			}
			if err != nil {
				return p.dest.wrapDiskError("write", err)
			}
		}
		return context.Cause(ctx)
	})
}

// linkCount returns the number of hard links to a file, or 0 if that is unknown.
func linkCount(info fs.FileInfo) uint64 {
	st, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return 0
	}
	return uint64(st.Nlink) //nolint:unconvert // its type depends on the processor
}

// Remove deletes the directory of a transfer. If copied directory modes keep an unprivileged process out, Remove first makes
// those directories writable.
func Remove(dir string) error {
	err := os.RemoveAll(dir)
	if !errors.Is(err, fs.ErrPermission) {
		return err
	}

	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	_ = fs.WalkDir(root.FS(), ".", func(path string, e fs.DirEntry, _ error) error {
		if e != nil && e.IsDir() {
			_ = root.Chmod(path, ownerRWX)
		}
		return nil // RemoveAll reports directories that cannot be opened
	})
	return os.RemoveAll(dir)
}
