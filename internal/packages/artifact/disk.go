package artifact

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
)

// disk is the directory of a store: its paths, durable writes and free space.
type disk struct {
	dir    string
	spare  int64 // bytes of disk space to leave free (Config.Spare)
	noSync bool  // skip fsync; for the fuzzer, which would spend all its time on it

	freeUpSpace func(context.Context, int64) // called to make room for that many bytes (Config.MakeRoom); may be nil
}

func (d *disk) path(parts ...string) string {
	return filepath.Join(append([]string{d.dir}, parts...)...)
}

func (d *disk) makeDirs() error {
	if err := removeTree(d.path(dirTemp)); err != nil {
		return err
	}
	for _, sub := range []struct {
		name string
		mode fs.FileMode
	}{{"", 0o711}, {dirPackages, 0o700}, {dirParts, 0o700}, {dirTrees, 0o711}, {dirTemp, 0o700}} {
		if err := os.MkdirAll(d.path(sub.name), sub.mode); err != nil {
			return err
		}
		if err := os.Chmod(d.path(sub.name), sub.mode); err != nil {
			return err
		}
	}
	return nil
}

// writeJSON atomically replaces the file at path with the JSON of v, by way of the store's temporary directory. It flushes
// the file, but not its directory.
func (d *disk) writeJSON(path string, v any) error {
	b, err := durable.Marshal(fileFormat, v)
	if err != nil {
		return err
	}
	f, err := os.CreateTemp(d.path(dirTemp), "meta-")
	if err != nil {
		return err
	}
	_, err = f.Write(b)
	err = errors.Join(err, d.sync(f), f.Close())
	if err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		os.Remove(f.Name()) //nolint:errcheck // return the first error
	}
	return err
}

func (d *disk) sync(f *os.File) error {
	if d.noSync {
		return nil
	}
	return f.Sync()
}

func (d *disk) syncDir(dir string) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.sync(f), f.Close())
}

// checkSpace returns a *SpaceError unless the given number of bytes fits on the disk. If space is short, it first calls
// Config.MakeRoom. The caller must not hold Store.mu.
func (d *disk) checkSpace(ctx context.Context, need int64) error {
	err := d.checkFits(need)
	if d.freeUpSpace == nil || !errors.As(err, new(*SpaceError)) {
		return err
	}
	d.freeUpSpace(ctx, need)
	return d.checkFits(need)
}

func (d *disk) checkFits(need int64) error {
	free, err := freeSpace(d.dir)
	if err != nil {
		return err
	}
	if free -= d.spare; free < need {
		return &SpaceError{Dir: d.dir, Need: need, Free: free}
	}
	return nil
}

// removeUnpackedDir removes an unpacked package. It first moves the directory to the temporary directory, so that a crash leaves
// no partial one. The caller holds Store.mu.
func (d *disk) removeUnpackedDir(name string) error {
	temp, err := os.MkdirTemp(d.path(dirTemp), "gone-")
	if err != nil {
		return err
	}
	_ = os.Chmod(d.path(dirTrees, name), modeUnfinished) // make it writable first: only root can move a read-only directory
	err = os.Rename(d.path(dirTrees, name), filepath.Join(temp, "tree"))
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	if err == nil {
		err = os.Remove(d.path(dirTrees, name+metaSuffix))
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return errors.Join(d.syncDir(d.path(dirTrees)), removeTree(temp))
}
