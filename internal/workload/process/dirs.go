//go:build linux

package process

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/container"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
	"github.com/ganglion-mesh/ganglion/internal/workload/removed"
)

const (
	appsDir  = "apps"
	stateDir = "state" // subdirectory of a copy's directory that the copy gets as STATE_DIR
)

// dirs locates, makes and removes the directories of copies and of their records.
type dirs struct {
	data       string // the agent's data_dir
	removed    *removed.Store
	containers *container.Host
}

// makeDirs makes the directories that belong to the agent. Copies may traverse data_dir and apps to reach their own
// directories, but can list neither.
func makeDirs(dir string) error {
	if err := os.MkdirAll(dir, 0o711); err != nil {
		return err
	}
	for _, sub := range []struct {
		path string
		mode fs.FileMode
	}{{"", 0o711}, {appsDir, 0o711}, {privateDir, 0o700}, {filepath.Join(privateDir, copiesDir), 0o700}} {
		path := filepath.Join(dir, sub.path)
		if err := os.Mkdir(path, sub.mode); err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
		if err := os.Chmod(path, sub.mode); err != nil {
			return err
		}
	}
	return nil
}

func (d dirs) copyDir(id workload.CopyID) string {
	return filepath.Join(d.data, appsDir, id.App, strconv.Itoa(id.ParentCopy().N))
}

// StateDir implements workload.StateDirs.
func (d *Driver) StateDir(id workload.CopyID) string {
	return filepath.Join(d.dirs.copyDir(id), stateDir)
}

// makeCopyDir makes apps/<app>/<n> and in it the state directory and those of
// volumes, owned by the copy's user. The agent owns apps/<app>, so the entry <n>
// can be trusted. Anything below it is under the copy's control.
func (d dirs) makeCopyDir(spec workload.Spec, a *account) error {
	id := spec.ID.ParentCopy()
	root, err := os.OpenRoot(filepath.Join(d.data, appsDir))
	if err != nil {
		return err
	}
	defer root.Close()
	if err := root.Mkdir(id.App, 0o711); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	app, err := openDir(nil, filepath.Join(root.Name(), id.App))
	if err != nil {
		return err
	}
	defer app.Close()
	if err := app.Chmod(0o711); err != nil { // the umask may have removed bits
		return err
	}

	copyPath := filepath.Join(id.App, strconv.Itoa(id.N))
	if target, err := filepath.EvalSymlinks(d.copyDir(id)); err == nil && isLink(root, copyPath) {
		return fmt.Errorf("%s is a link, as the systemd driver makes one; set driver back to systemd, "+
			"or make sure that the copy does not run, and run: rm %[1]s && mv %s %[1]s", d.copyDir(id), target)
	}
	if former, ok := program.OwnerIn(root, copyPath); ok && a != nil && former != a.uid {
		if err := program.ChownTree(root, copyPath, a.uid, a.gid, formerOwnerUIDs(root, copyPath, former, spec)...); err != nil {
			return fmt.Errorf("give its files to user %d: %w", a.uid, err)
		}
	}

	dir, err := makeOwnedDir(app, strconv.Itoa(id.N), a)
	if err != nil {
		return err
	}
	defer dir.Close()
	state, err := makeOwnedDir(dir, stateDir, a)
	if err != nil {
		return err
	}
	if err := state.Close(); err != nil || len(spec.Volumes) == 0 {
		return err
	}

	volumes, err := makeOwnedDir(dir, workload.VolumesDir, a)
	if err != nil {
		return err
	}
	defer volumes.Close()
	for _, v := range spec.Volumes {
		f, err := makeOwnedDir(volumes, v.Name, a)
		if err != nil {
			return err
		}
		f.Close()
	}
	return nil
}

func isLink(root *os.Root, name string) bool {
	_, err := root.Readlink(name)
	return err == nil
}

// formerOwnerUIDs returns the uids whose files must be chowned when a copy's user changes. That is normally just the owner
// of the copy's directory. If that owner is root, the copy may have run as a container, with its data owned by users of the
// image. The owners of STATE_DIR and the volumes are then included too.
func formerOwnerUIDs(root *os.Root, copyPath string, owner uint32, spec workload.Spec) []uint32 {
	users, dirs := []uint32{owner}, []string{stateDir}
	for _, v := range spec.Volumes {
		dirs = append(dirs, filepath.Join(workload.VolumesDir, v.Name))
	}
	for _, dir := range dirs {
		if uid, ok := program.OwnerIn(root, filepath.Join(copyPath, dir)); ok && owner == 0 {
			users = append(users, uid)
		}
	}
	return users
}

// makeOwnedDir makes a directory in parent if it is missing, makes the given account its owner, and returns it open. It
// follows no symlink, and changes the owner by descriptor, in case the name is replaced meanwhile. Hard links are no risk,
// because directories cannot have them.
func makeOwnedDir(parent *os.File, name string, a *account) (*os.File, error) {
	err := ignoreEINTR(func() error { return unix.Mkdirat(int(parent.Fd()), name, 0o700) })
	if err != nil && !errors.Is(err, unix.EEXIST) {
		return nil, &fs.PathError{Op: "mkdir", Path: filepath.Join(parent.Name(), name), Err: err}
	}
	dir, err := openDir(parent, name)
	if err != nil {
		return nil, err
	}
	if a == nil {
		return dir, nil
	}
	if err := dir.Chown(int(a.uid), int(a.gid)); err != nil {
		dir.Close()
		return nil, err
	}
	return dir, nil
}

// openDir opens name if it is a directory. It does not follow a symlink in the last element of name.
func openDir(parent *os.File, name string) (*os.File, error) {
	at, path := unix.AT_FDCWD, name
	if parent != nil {
		at, path = int(parent.Fd()), filepath.Join(parent.Name(), name)
	}
	var fd int
	err := ignoreEINTR(func() (err error) {
		fd, err = unix.Openat(at, name, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
		return err
	})
	if err != nil {
		return nil, &fs.PathError{Op: "open directory", Path: path, Err: err}
	}
	return os.NewFile(uintptr(fd), path), nil
}

// ensureStopped returns an error if the copy is running. Otherwise it kills any leftover processes, and frees the resources
// that were cached for a fast restart. The caller holds s.mu.
func (d *Driver) ensureStopped(ctx context.Context, s *copyState, id workload.CopyID) error {
	if s.live != nil && !s.live.gone.Load() {
		return errors.New("the copy is running; stop it first")
	}
	if s.live == nil && s.prep == nil {
		if err := d.refuseIfRunningUnadopted(id); err != nil {
			return err
		}
	}
	if err := d.cleanUpEarlierStarts(ctx, s); err != nil {
		return fmt.Errorf("kill orphans: %w", err)
	}
	s.prep.close()
	s.prep, s.live = nil, nil
	return nil
}

// whileStopped calls do if the copy is stopped, and keeps the copy from starting meanwhile. Errors begin with the
// operation op.
func (d *Driver) whileStopped(ctx context.Context, id workload.CopyID, op string, do func() error) error {
	s, err := d.getOrCreateCopyState(id)
	if err != nil {
		return err
	}
	return s.pauseLock.WhileStopped(&s.mu, op, id, func() error { return d.ensureStopped(ctx, s, id) }, do)
}

// CopyDir implements workload.Dirs.
func (d *Driver) CopyDir(id workload.CopyID) string { return d.dirs.copyDir(id) }

// FilesOwner implements workload.Dirs.
func (d *Driver) FilesOwner(spec workload.Spec) (uid, gid int, err error) {
	if spec.Container != nil { // root owns the directory of a copy that runs an image; see container.Host.Prepare
		return 0, 0, nil
	}
	a, err := d.account(context.Background(), spec)
	if err != nil || a == nil {
		return os.Getuid(), os.Getgid(), err
	}
	return int(a.uid), int(a.gid), nil
}

// ReplaceDir implements workload.Dirs.
func (d *Driver) ReplaceDir(ctx context.Context, id workload.CopyID, newDir string) error {
	return d.whileStopped(ctx, id, "replace the directory of", func() error {
		if err := d.dirs.removeCopyDir(id); err != nil {
			return err
		}
		return program.MoveDir(newDir, d.dirs.copyDir(id))
	})
}

// Purge implements workload.Driver.
func (d *Driver) Purge(ctx context.Context, id workload.CopyID) error {
	return d.whileStopped(ctx, id, "purge", func() error {
		if d.cg.v2 != "" {
			_ = unix.Rmdir(filepath.Join(d.cg.v2, copyName(id)))
		}
		d.cg.removeV1Groups(copyName(id))
		return errors.Join(d.dirs.removeRuntimeDir(id, d.bootID), d.dirs.removeCopyDir(id),
			d.dirs.containers.Remove(id), d.out.Purge(id), os.RemoveAll(d.dirs.recordDir(id)))
	})
}

// removeCopyDir removes the copy's directory, following no link.
func (d dirs) removeCopyDir(id workload.CopyID) error {
	root, err := os.OpenRoot(filepath.Join(d.data, appsDir))
	if err != nil {
		return err
	}
	defer root.Close()
	n := strconv.Itoa(id.N)
	if err := d.removed.SoftDeleteDir(root, filepath.Join(id.App, n), id.App, n); err != nil {
		return err
	}
	_ = root.Remove(id.App) // fails, as it should, while other copies of the app have directories
	return nil
}

// AppsDir returns the directory with the data of copies, as <app>/<n>.
func (d *Driver) AppsDir() string { return filepath.Join(d.cfg.Dir, appsDir) }

// Removed returns the store that receives the data of purged copies.
func (d *Driver) Removed() *removed.Store { return d.dirs.removed }
