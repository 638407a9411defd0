//go:build linux

package process

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// launchOnOwnThread starts a copy that has volumes, binds, a umask or capabilities, from a dedicated thread. For volumes
// and binds the thread gets a mount namespace, which its children inherit and which ends with the last of them.
func (d *Driver) launchOnOwnThread(kind int, l *launchRequest) {
	defer close(l.done)
	confine := program.Confinement{Plain: kind == plain, Privileged: d.isRoot, KeepClass: d.keepClass, Settings: l.settings, FileCapabilities: l.fileCaps}
	l.attr.Sys.AmbientCaps = confine.AmbientCaps()
	warn, err := program.ConfineThread(confine)
	if warn != nil {
		d.log.Warn("confine copies", "error", warn)
	}
	if err != nil {
		l.err = fmt.Errorf("confine a thread for starting copies: %w", err)
		return
	}

	if len(l.volumes)+len(l.binds) > 0 {
		if err := mountVolumesAndBinds(l.copyDir, l.volumes, l.binds); err != nil {
			l.err = &volumeError{err}
		}
	}
	if l.err == nil {
		l.run(nil)
		l.yieldCPUToRestartedCopy()
	}
}

// volumeError reports that a volume or a bind cannot be mounted for its copy.
type volumeError struct{ err error }

func (e *volumeError) Error() string {
	if errors.Is(e.err, unix.EPERM) || errors.Is(e.err, unix.EACCES) {
		return fmt.Sprintf("this agent may not mount (%v); leave path out, and have the program use STATE_DIR", e.err)
	}
	return e.err.Error()
}

func (e *volumeError) Unwrap() error { return e.err }

// mountVolumesAndBinds gives the calling thread a new mount namespace, and mounts the binds and volumes at their paths in
// it. The volumes' data is in copyDir.
func mountVolumesAndBinds(copyDir string, volumes []workload.Volume, binds []workload.Bind) error {
	err := unix.Unshare(unix.CLONE_NEWNS)
	if err == nil {
		// Make mount propagation one-way. File systems that the host mounts later become visible to the copy, but the copy's
		// mounts stay private.
		err = unix.Mount("", "/", "", unix.MS_SLAVE|unix.MS_REC, "")
	}
	if err != nil {
		return fmt.Errorf("make a mount namespace: %w", err)
	}

	defer unix.Umask(unix.Umask(0)) // clear this thread's umask, so that every user can traverse new mount points
	root, err := os.OpenRoot(copyDir)
	if err != nil {
		return err
	}
	defer root.Close()

	attach, seal := map[string]func() error{}, []func() error{}
	for _, b := range binds {
		m, err := program.CloneBindSource(b, false)
		if err != nil {
			return err
		}
		defer m.Close()
		attach[b.Path], seal = m.Attach, append(seal, m.Seal)
	}
	for _, v := range volumes {
		attach[v.Path] = func() error {
			if err := mountVolume(root, v); err != nil {
				return fmt.Errorf("show volume %s at %s: %w", v.Name, v.Path, err)
			}
			return nil
		}
	}

	for _, path := range slices.Sorted(maps.Keys(attach)) { // sorted, so that a parent path is mounted before the paths inside it
		if err := attach[path](); err != nil {
			return err
		}
	}
	for _, do := range seal {
		err = errors.Join(err, do())
	}
	return err
}

// mountVolume bind-mounts a volume at its path. It names the source by descriptor, because the copy may have put a
// symlink anywhere in its directory.
func mountVolume(root *os.Root, v workload.Volume) error {
	dir, err := root.OpenFile(filepath.Join(workload.VolumesDir, v.Name), os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	defer dir.Close()
	if err := program.CreateMountPointDir(v.Path); err != nil {
		return err
	}
	return unix.Mount("/proc/thread-self/fd/"+strconv.Itoa(int(dir.Fd())), v.Path, "", unix.MS_BIND|unix.MS_REC, "")
}
