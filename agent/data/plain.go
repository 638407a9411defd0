//go:build linux

package data

import (
	"context"
	"os"
	"path/filepath"
	"strconv"

	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/program"
	"github.com/ganglion-mesh/ganglion/workload/removed"
)

// Plain is the fallback implementation of workload.Dirs, used if the driver has none. Each copy gets the directory <app>/<n>
// below a common root, owned by the agent's user.
type Plain struct {
	Apps    string
	Removed *removed.Store
}

// CopyDir implements workload.Dirs.
func (p Plain) CopyDir(id workload.CopyID) string {
	return filepath.Join(p.Apps, id.App, strconv.Itoa(id.N))
}

// FilesOwner implements workload.Dirs.
func (p Plain) FilesOwner(workload.Spec) (uid, gid int, err error) {
	return os.Getuid(), os.Getgid(), nil
}

// ReplaceDir implements workload.Dirs.
func (p Plain) ReplaceDir(_ context.Context, id workload.CopyID, with string) error {
	if err := os.MkdirAll(p.Apps, 0o711); err != nil {
		return err
	}
	root, err := os.OpenRoot(p.Apps)
	if err != nil {
		return err
	}
	defer root.Close()
	n := strconv.Itoa(id.N)
	if err := p.Removed.Remove(root, filepath.Join(id.App, n), id.App, n); err != nil {
		return err
	}
	return program.MoveDir(with, p.CopyDir(id))
}
