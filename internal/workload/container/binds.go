//go:build linux

package container

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// detachedMount is a mount that was cloned from the host and is not attached in the container yet.
type detachedMount struct {
	fd    int
	path  string
	flags uintptr // mount flags to apply after attaching; 0: none
	tmpfs string  // if set, a new tmpfs is mounted with these options, and fd is unused

	bind *program.Mount // set for a bind mount that the app declares; fd is then unused
}

type detachedMounts []detachedMount

func (m *detachedMounts) close() {
	for _, d := range *m {
		if unix.Close(d.fd); d.bind != nil {
			d.bind.Close()
		}
	}
}

// clone prepares a bind mount of a host path, to be attached in the container later. It clones the mount with open_tree(2)
// and appends it to the list.
func (m *detachedMounts) clone(dir int, source string, openTreeFlags uint, d detachedMount) (err error) {
	if d.fd, err = unix.OpenTree(dir, source, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC|openTreeFlags); err != nil {
		return &fs.PathError{Op: "bind", Path: d.path, Err: err}
	}
	*m = append(*m, d)
	return nil
}

const deviceFlags = unix.MS_RDONLY | unix.MS_NOSUID | unix.MS_NOEXEC

// console is the path at which an interactive command sees its terminal. Other processes see /dev/null there.
const console = "/dev/console"

// cloneSysAndDevices clones the host's /sys and the devices that every copy has.
func (m *detachedMounts) cloneSysAndDevices(p *Plan) error {
	var errs []error
	switch {
	case p.OwnNet: // no /sys to clone: makeSystemDirs mounts a new sysfs
	case p.Rights.Privileged:
		errs = append(errs, m.clone(unix.AT_FDCWD, "/sys", unix.AT_RECURSIVE, detachedMount{path: "/sys"}))
	default:
		errs = append(errs, m.cloneSys(p))
	}
	if p.Rights.Privileged {
		return errors.Join(append(errs, m.clone(unix.AT_FDCWD, "/dev", unix.AT_RECURSIVE, detachedMount{path: "/dev"}))...)
	}
	for _, path := range []string{"/dev/null", "/dev/zero", "/dev/full", "/dev/random", "/dev/urandom", "/dev/tty"} {
		errs = append(errs, m.clone(unix.AT_FDCWD, path, 0, detachedMount{path: path, flags: deviceFlags}))
	}
	return errors.Join(append(errs, m.clone(unix.AT_FDCWD, "/dev/null", 0, detachedMount{path: console, flags: deviceFlags}))...)
}

// cloneSys clones /sys and the cgroups, where language runtimes read their limits. It leaves out the kernel's other file
// systems there, such as tracefs. If the host is itself a container, its /sys cannot be taken apart, and is cloned
// whole.
func (m *detachedMounts) cloneSys(p *Plan) error {
	var sys unix.Statfs_t
	if unix.Statfs("/sys", &sys) == nil && sys.Type == unix.SYSFS_MAGIC && m.cloneReadOnly("/sys", 0) == nil {
		if p.OwnCgroup {
			return nil
		}
		return m.cloneReadOnly("/sys/fs/cgroup", unix.AT_RECURSIVE)
	}
	return m.cloneReadOnly("/sys", unix.AT_RECURSIVE)
}

// cloneReadOnly clones a mount as read-only and private, so that no later mount of the host appears in it. Before Linux
// 5.12 it leaves out the mounts below path.
func (m *detachedMounts) cloneReadOnly(path string, openTreeFlags uint) error {
	if err := m.clone(unix.AT_FDCWD, path, openTreeFlags, detachedMount{path: path}); err != nil {
		return err
	}
	last := (*m)[len(*m)-1]
	attr := &unix.MountAttr{
		Attr_set:    unix.MOUNT_ATTR_RDONLY | unix.MOUNT_ATTR_NOSUID | unix.MOUNT_ATTR_NODEV | unix.MOUNT_ATTR_NOEXEC,
		Propagation: unix.MS_PRIVATE,
	}
	if unix.MountSetattr(last.fd, "", unix.AT_EMPTY_PATH|openTreeFlags, attr) == nil {
		return nil
	}
	unix.Close(last.fd)
	*m = (*m)[:len(*m)-1]
	return m.clone(unix.AT_FDCWD, path, 0, detachedMount{path: path, flags: unix.MS_RDONLY | inertMountFlags})
}

func (m *detachedMounts) cloneBinds(p *Plan) error {
	copyRoot, err := os.OpenRoot(p.Own)
	if err != nil {
		return err
	}
	defer copyRoot.Close()
	for _, b := range p.Binds {
		switch b.Kind {
		case bindDevice:
			err = m.clone(unix.AT_FDCWD, b.Source, 0, detachedMount{path: b.Path, flags: deviceFlags})
		case bindHost:
			err = m.clone(unix.AT_FDCWD, b.Source, 0, detachedMount{path: b.Path, flags: unix.MS_RDONLY | inertMountFlags})
		case bindTmpfs:
			*m = append(*m, detachedMount{fd: -1, path: b.Path, flags: inertMountFlags, tmpfs: b.Source})
		case bindExecTmpfs:
			*m = append(*m, detachedMount{fd: -1, path: b.Path, flags: inertMountFlags &^ unix.MS_NOEXEC, tmpfs: b.Source})
		default:
			err = m.cloneCopySubdir(copyRoot, b, p.nodevFlag())
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// cloneCopySubdir clones the mount of a subdirectory of the copy's own directory. It opens the subdirectory through os.Root and
// clones the descriptor, not the path, because an earlier version of the app may have put a symlink in its place.
func (m *detachedMounts) cloneCopySubdir(copyRoot *os.Root, b Bind, flags uintptr) error {
	dir, err := copyRoot.OpenFile(b.Source, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	defer dir.Close()
	return m.clone(int(dir.Fd()), "", unix.AT_EMPTY_PATH, detachedMount{path: b.Path, flags: flags})
}

// attach attaches all detached mounts inside the new root. It adds each tmpfs to v.
func (m *detachedMounts) attach(v *volatileDirs) error {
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
			err = makeMountPoint(d.path, st.Mode&unix.S_IFMT == unix.S_IFDIR)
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

// makeMountPoint makes a directory or a file to mount on, unless there is one.
func makeMountPoint(path string, dir bool) error {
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
