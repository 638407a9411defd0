//go:build linux

package container

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/workload/program"
)

// detached is a mount that was taken from the host and is not attached yet.
type detached struct {
	fd    int
	path  string
	flags uintptr // to set when it is attached; 0: none
	tmpfs string  // the options of a new tmpfs, which has no fd

	bind *program.Mount // of the app; it has no fd here
}

type mounts []detached

func (m *mounts) close() {
	for _, d := range *m {
		if unix.Close(d.fd); d.bind != nil {
			d.bind.Close()
		}
	}
}

// take clones the mount of a file of the host.
func (m *mounts) take(dir int, source string, how uint, d detached) (err error) {
	if d.fd, err = unix.OpenTree(dir, source, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC|how); err != nil {
		return &fs.PathError{Op: "bind", Path: d.path, Err: err}
	}
	*m = append(*m, d)
	return nil
}

const deviceFlags = unix.MS_RDONLY | unix.MS_NOSUID | unix.MS_NOEXEC

// console is where a command of a user sees its terminal. Other processes see /dev/null there.
const console = "/dev/console"

// takeSystem takes /sys and the devices that every copy has.
func (m *mounts) takeSystem(p *Plan) error {
	var errs []error
	switch {
	case p.OwnNet: // makeSystem mounts a new one
	case p.Rights.Privileged:
		errs = append(errs, m.take(unix.AT_FDCWD, "/sys", unix.AT_RECURSIVE, detached{path: "/sys"}))
	default:
		errs = append(errs, m.takeSys(p))
	}
	if p.Rights.Privileged {
		return errors.Join(append(errs, m.take(unix.AT_FDCWD, "/dev", unix.AT_RECURSIVE, detached{path: "/dev"}))...)
	}
	for _, path := range []string{"/dev/null", "/dev/zero", "/dev/full", "/dev/random", "/dev/urandom", "/dev/tty"} {
		errs = append(errs, m.take(unix.AT_FDCWD, path, 0, detached{path: path, flags: deviceFlags}))
	}
	return errors.Join(append(errs, m.take(unix.AT_FDCWD, "/dev/null", 0, detached{path: console, flags: deviceFlags}))...)
}

// takeSys takes /sys and the control groups, where runtimes read their limits. It leaves out the
// kernel's other file systems there, such as tracefs. A host that is a container itself has
// a /sys that cannot be taken apart.
func (m *mounts) takeSys(p *Plan) error {
	var sys unix.Statfs_t
	if unix.Statfs("/sys", &sys) == nil && sys.Type == unix.SYSFS_MAGIC && m.takeInert("/sys", 0) == nil {
		if p.OwnCgroup {
			return nil
		}
		return m.takeInert("/sys/fs/cgroup", unix.AT_RECURSIVE)
	}
	return m.takeInert("/sys", unix.AT_RECURSIVE)
}

// takeInert takes a read-only mount that no later mount of the host appears in. Before Linux 5.12
// it takes none of the mounts below it.
func (m *mounts) takeInert(path string, how uint) error {
	if err := m.take(unix.AT_FDCWD, path, how, detached{path: path}); err != nil {
		return err
	}
	last := (*m)[len(*m)-1]
	attr := &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY | unix.MOUNT_ATTR_NOSUID | unix.MOUNT_ATTR_NODEV | unix.MOUNT_ATTR_NOEXEC, Propagation: unix.MS_PRIVATE}
	if unix.MountSetattr(last.fd, "", unix.AT_EMPTY_PATH|how, attr) == nil {
		return nil
	}
	unix.Close(last.fd)
	*m = (*m)[:len(*m)-1]
	return m.take(unix.AT_FDCWD, path, 0, detached{path: path, flags: unix.MS_RDONLY | inert})
}

func (m *mounts) takeBinds(p *Plan) error {
	own, err := os.OpenRoot(p.Own)
	if err != nil {
		return err
	}
	defer own.Close()
	for _, b := range p.Binds {
		switch b.Kind {
		case bindDevice:
			err = m.take(unix.AT_FDCWD, b.Source, 0, detached{path: b.Path, flags: deviceFlags})
		case bindHost:
			err = m.take(unix.AT_FDCWD, b.Source, 0, detached{path: b.Path, flags: unix.MS_RDONLY | inert})
		case bindTmpfs:
			*m = append(*m, detached{fd: -1, path: b.Path, flags: inert, tmpfs: b.Source})
		case bindExecTmpfs:
			*m = append(*m, detached{fd: -1, path: b.Path, flags: inert &^ unix.MS_NOEXEC, tmpfs: b.Source})
		default:
			err = m.takeOwn(own, b, p.nodev())
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// takeOwn takes a directory by descriptor, because an earlier version may have put a link in its place.
func (m *mounts) takeOwn(own *os.Root, b Bind, flags uintptr) error {
	dir, err := own.OpenFile(b.Source, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	defer dir.Close()
	return m.take(int(dir.Fd()), "", unix.AT_EMPTY_PATH, detached{path: b.Path, flags: flags})
}

// attach mounts all that was taken, inside the new root. It adds each tmpfs to v.
func (m *mounts) attach(v *volatile) error {
	for _, d := range *m {
		if d.bind != nil {
			if err := d.bind.Attach(); err != nil {
				return err
			}
			continue
		}
		if d.tmpfs != "" {
			if err := v.mountTmpfs("tmpfs", d.path, d.flags, d.tmpfs); err != nil {
				return err
			}
			continue
		}
		var st unix.Stat_t
		err := unix.Fstat(d.fd, &st)
		if err == nil {
			err = mountPoint(d.path, st.Mode&unix.S_IFMT == unix.S_IFDIR)
		}
		if err == nil {
			err = unix.MoveMount(d.fd, "", unix.AT_FDCWD, d.path, unix.MOVE_MOUNT_F_EMPTY_PATH|unix.MOVE_MOUNT_T_SYMLINKS)
		}
		if err == nil && d.flags != 0 {
			err = unix.Mount("", d.path, "", unix.MS_BIND|unix.MS_REMOUNT|d.flags, "")
		}
		if err != nil {
			return fmt.Errorf("mount %s: %w", d.path, err)
		}
	}
	return nil
}

// mountPoint makes a directory or a file to mount on, unless there is one.
func mountPoint(path string, dir bool) error {
	if dir {
		return program.MakeDir(path)
	}
	if _, err := os.Stat(path); err == nil {
		return nil
	}
	if err := program.MakeDir(filepath.Dir(path)); err != nil {
		return err
	}
	return unix.Mknod(path, unix.S_IFREG|0o644, 0)
}
