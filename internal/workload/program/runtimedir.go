package program

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// CheckRuntimeDir returns a StartError if the copy cannot have its runtime directory. Drivers
// give the directory to the copy's user and remove it later, so it must be missing or empty.
func CheckRuntimeDir(spec workload.Spec) error {
	name, path := spec.Settings.RuntimeDir, spec.Settings.RuntimePath()
	if name == "" {
		return nil
	}
	refuse := func(why error) error {
		return &workload.StartError{ID: spec.ID, Err: fmt.Errorf("make the runtime directory %s: %w", path, why)}
	}
	if name == "." || name == ".." || name != filepath.Base(path) {
		return refuse(errors.New("run.runtime_dir must be a name, not a path"))
	}

	info, err := os.Lstat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return refuse(err)
	case !info.IsDir():
		return refuse(errors.New("a file or link has that name; choose another run.runtime_dir"))
	}
	entries, err := os.ReadDir(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return refuse(err)
	}
	if len(entries) > 0 {
		return refuse(fmt.Errorf("the directory holds %s of another service or copy; stop that one and remove its files, or choose another run.runtime_dir",
			entries[0].Name()))
	}
	return nil
}
