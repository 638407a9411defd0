//go:build linux

package process

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/program"
)

// runAlone starts a copy that has volumes, a umask or low ports, from a thread of its own. For
// volumes the thread gets a mount namespace: children inherit it, and it ends with the last of them.
func (d *Driver) runAlone(kind int, l *launch) {
	defer close(l.done)
	confine := program.Confinement{Plain: kind == plain, Privileged: d.root, KeepClass: d.keepClass, Settings: l.settings}
	l.attr.Sys.AmbientCaps = confine.AmbientCaps()
	warn, err := program.ConfineThread(confine)
	if warn != nil {
		d.log.Warn("confine copies", "error", warn)
	}
	if err != nil {
		l.err = fmt.Errorf("confine a thread for starting copies: %w", err)
		return
	}
	if len(l.volumes) > 0 {
		l.err = mountVolumes(l.own, l.volumes)
	}
	if l.err == nil {
		l.run(nil)
		l.giveWay()
	}
}

// volumeError is a volume that cannot be mounted for its copy.
type volumeError struct {
	volume workload.Volume
	err    error
}

func (e *volumeError) Error() string {
	if errors.Is(e.err, unix.EPERM) || errors.Is(e.err, unix.EACCES) {
		return fmt.Sprintf("show volume %s at %s: this agent may not mount (%v); leave path out, and have the program use STATE_DIR", e.volume.Name, e.volume.Path, e.err)
	}
	return fmt.Sprintf("show volume %s at %s: %v", e.volume.Name, e.volume.Path, e.err)
}

func (e *volumeError) Unwrap() error { return e.err }

// mountVolumes gives the calling thread a mount namespace in which the volumes of the copy
// with the directory own are at their paths.
func mountVolumes(own string, volumes []workload.Volume) error {
	err := unix.Unshare(unix.CLONE_NEWNS)
	if err == nil {
		// Later mounts of the host appear in this namespace, but not the other way
		// round.
		err = unix.Mount("", "/", "", unix.MS_SLAVE|unix.MS_REC, "")
	}
	if err != nil {
		return &volumeError{volumes[0], err}
	}
	root, err := os.OpenRoot(own)
	if err != nil {
		return err
	}
	defer root.Close()
	for _, v := range volumes {
		if err := mountVolume(root, v); err != nil {
			return &volumeError{v, err}
		}
	}
	return nil
}

// mountVolume mounts by descriptor: the copy may have put a link anywhere in its directory.
func mountVolume(root *os.Root, v workload.Volume) error {
	dir, err := root.OpenFile(filepath.Join(workload.VolumesDir, v.Name), os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	defer dir.Close()
	if err := program.MountPoint(v.Path); err != nil {
		return err
	}
	return unix.Mount("/proc/thread-self/fd/"+strconv.Itoa(int(dir.Fd())), v.Path, "", unix.MS_BIND|unix.MS_REC, "")
}
