// Package dumpfile keeps a restored dump in the directory of a copy until the copy has loaded it.
//
// While the dump file exists, the volumes in the same directory count as incomplete. The dump stays with the volumes when
// they are moved, mirrored or set aside in removed/, so that half-loaded data is never mistaken for complete data.
package dumpfile

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// The names of the dump's files in the directory of a copy. The copy can replace them, so they are not trusted.
const (
	dataFile    = ".ganglion-dump"
	commandFile = ".ganglion-dump.json" // holds the command line that loads the dump, as JSON

	maxCommand = 1 << 20
)

// MarkForLoading marks a file in dir as the dump to be loaded, by renaming it from name to dataFile. It also stores the command that
// loads the dump, and returns the dump's size. It syncs nothing to disk.
func MarkForLoading(dir, name string, command []string) (size int64, err error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return 0, err
	}
	defer root.Close()
	info, err := root.Lstat(name)
	if err != nil {
		return 0, err
	}
	text, _ := json.Marshal(command) // strings always marshal
	return info.Size(), errors.Join(root.WriteFile(commandFile, text, 0o600), root.Rename(name, dataFile))
}

// IsWaitingToLoad reports whether dir has a dump that is yet to be loaded.
func IsWaitingToLoad(dir string) bool {
	_, err := os.Lstat(filepath.Join(dir, dataFile))
	return err == nil
}

// Open opens the dump that is waiting in dir to be loaded. It also returns the command line that loads the dump.
func Open(dir string) (data *os.File, command []string, err error) {
	text, err := openRegular(filepath.Join(dir, commandFile))
	if err != nil {
		return nil, nil, err
	}
	defer text.Close()
	if err := json.NewDecoder(io.LimitReader(text, maxCommand)).Decode(&command); err != nil {
		return nil, nil, fmt.Errorf("read %s: %w", text.Name(), err)
	}
	data, err = openRegular(filepath.Join(dir, dataFile))
	return data, command, err
}

func openRegular(path string) (*os.File, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	if info, err := f.Stat(); err != nil || !info.Mode().IsRegular() {
		f.Close()
		return nil, fmt.Errorf("%s is not a regular file", path)
	}
	return f, nil
}

// ClearVolumes deletes the contents of the named volumes below dir, so that a dump is loaded into clean volumes. It keeps
// the volume directories themselves, because the agent treats a missing one as lost data.
func ClearVolumes(dir string, volumes []string) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	for _, volume := range volumes {
		entries, err := fs.ReadDir(root.FS(), volume)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		for _, e := range entries {
			err = errors.Join(err, root.RemoveAll(filepath.Join(volume, e.Name())))
		}
		if err := errors.Join(err, root.RemoveAll(volume+workload.SourceRecord)); err != nil {
			return err
		}
	}
	return nil
}

// Finish durably removes the dump of dir after it has been loaded. The caller must have flushed the volumes.
func Finish(dir string) error {
	if err := os.Remove(filepath.Join(dir, dataFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	_ = os.Remove(filepath.Join(dir, commandFile)) // a leftover command file is harmless once the dump is gone
	return durable.SyncDir(dir)
}
