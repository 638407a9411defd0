//go:build linux

package volumes

import (
	"context"
	"os"
	"path/filepath"
	"strconv"

	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
	"github.com/ganglion-mesh/ganglion/internal/workload/removed"
)

// DefaultDirLayout is the fallback implementation of workload.Dirs, used if the driver has none. Each copy gets the directory <app>/<n>
// below a common root, owned by the agent's user.
type DefaultDirLayout struct {
	Apps    string
	Removed *removed.Store
}

// CopyDir implements workload.Dirs.
func (l DefaultDirLayout) CopyDir(id workload.CopyID) string {
	return filepath.Join(l.Apps, id.App, strconv.Itoa(id.N))
}

// FilesOwner implements workload.Dirs.
func (l DefaultDirLayout) FilesOwner(workload.Spec) (uid, gid int, err error) {
	return os.Getuid(), os.Getgid(), nil
}

// ReplaceDir implements workload.Dirs.
func (l DefaultDirLayout) ReplaceDir(_ context.Context, id workload.CopyID, newDir string) error {
	if err := os.MkdirAll(l.Apps, 0o711); err != nil {
		return err
	}
	root, err := os.OpenRoot(l.Apps)
	if err != nil {
		return err
	}
	defer root.Close()
	n := strconv.Itoa(id.N)
	if err := l.Removed.SoftDeleteDir(root, filepath.Join(id.App, n), id.App, n); err != nil {
		return err
	}
	return program.MoveDir(newDir, l.CopyDir(id))
}
