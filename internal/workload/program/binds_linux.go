package program

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/accounts"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// OpenBind opens the source of a bind mount with O_PATH. It follows no symlink in b.Below.
func OpenBind(b workload.Bind) (*os.File, error) {
	source, err := os.OpenFile(b.Source, unix.O_PATH, 0)
	if err != nil || b.Below == "" {
		return source, err
	}
	defer source.Close()
	fd, err := openNoLinks(int(source.Fd()), b.Below)
	if errors.Is(err, unix.ELOOP) {
		return nil, fmt.Errorf("open %s: a part of the path has become a symbolic link", b.HostPath())
	}
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: b.HostPath(), Err: err}
	}
	return os.NewFile(uintptr(fd), b.HostPath()), nil
}

func openNoLinks(dir int, name string) (int, error) {
	return unix.Openat2(dir, name, &unix.OpenHow{Flags: unix.O_PATH | unix.O_CLOEXEC, Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_SYMLINKS})
}

// Mount is a bind mount that is being set up, by a thread with its own mount namespace. The steps are CloneBindSource, Attach,
// attaching any nested mounts, and Seal.
type Mount struct {
	workload.Bind
	fd      int
	dir     bool
	pending uint64 // the attributes that Seal has to set
}

// CloneBindSource clones the mount of a bind's source. With nodev, the copy cannot open devices in it.
func CloneBindSource(b workload.Bind, nodev bool) (m *Mount, err error) {
	m = &Mount{Bind: b}
	if b.ReadOnly {
		m.pending |= unix.MOUNT_ATTR_RDONLY
	}
	if nodev {
		m.pending |= unix.MOUNT_ATTR_NODEV
	}
	if err := m.cloneSource(); err != nil {
		return nil, fmt.Errorf("mount %s: %w", b.Path, err)
	}
	return m, nil
}

func (m *Mount) cloneSource() error {
	source, err := OpenBind(m.Bind)
	if err != nil {
		return err
	}
	defer source.Close()
	info, err := source.Stat()
	if err != nil {
		return err
	}
	m.dir = info.IsDir()

	clone := func(how uint) (err error) {
		m.fd, err = unix.OpenTree(int(source.Fd()), "", unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC|unix.AT_EMPTY_PATH|how)
		return os.NewSyscallError("open_tree", err)
	}
	if !m.Host {
		return clone(0)
	}

	if err := clone(unix.AT_RECURSIVE); err != nil || m.pending == 0 {
		return err
	}
	attr := &unix.MountAttr{Attr_set: m.pending}
	if m.ReadOnly { // mounts that the host adds later would propagate here as writable
		attr.Propagation = unix.MS_PRIVATE
	}
	if unix.MountSetattr(m.fd, "", unix.AT_EMPTY_PATH|unix.AT_RECURSIVE, attr) == nil {
		m.pending = 0
		return nil
	}
	m.Close()
	return clone(0) // clone without submounts, which cannot be restricted before Linux 5.12
}

// Close releases the descriptor. An attached mount stays.
func (m *Mount) Close() { unix.Close(m.fd) }

// Attach mounts m at its path, and covers the directories in m.Hide with empty ones.
func (m *Mount) Attach() error {
	err := moveMount(m.fd, func() (int, error) { return OpenMountPoint(m.Path, m.dir) })
	for i := 0; i < len(m.Hide) && err == nil; i++ {
		err = m.hide(m.Hide[i])
	}
	if err != nil {
		return fmt.Errorf("mount %s: %w", m.Path, err)
	}
	if m.Host {
		return m.Seal()
	}
	return nil
}

func moveMount(mount int, openTarget func() (int, error)) error {
	target, err := openTarget()
	if err != nil {
		return err
	}
	defer unix.Close(target)
	return os.NewSyscallError("move_mount", unix.MoveMount(mount, "", target, "", unix.MOVE_MOUNT_F_EMPTY_PATH|unix.MOVE_MOUNT_T_EMPTY_PATH))
}

// hide mounts an empty read-only tmpfs over a subdirectory of the mount. A missing subdirectory is not an error.
func (m *Mount) hide(dir string) error {
	tmpfs, err := unix.Fsopen("tmpfs", unix.FSOPEN_CLOEXEC)
	if err != nil {
		return os.NewSyscallError("fsopen", err)
	}
	defer unix.Close(tmpfs)
	if err := errors.Join(unix.FsconfigSetString(tmpfs, "mode", "555"), unix.FsconfigCreate(tmpfs)); err != nil {
		return os.NewSyscallError("fsconfig", err)
	}
	empty, err := unix.Fsmount(tmpfs, unix.FSMOUNT_CLOEXEC, unix.MOUNT_ATTR_RDONLY)
	if err != nil {
		return os.NewSyscallError("fsmount", err)
	}
	defer unix.Close(empty)

	if err := moveMount(empty, func() (int, error) { return openNoLinks(m.fd, dir) }); err != nil && !errors.Is(err, unix.ENOENT) {
		return fmt.Errorf("hide %s: %w", dir, err)
	}
	return nil
}

// Seal applies the requested restrictions, read-only and nodev, to an attached mount.
func (m *Mount) Seal() error {
	if m.pending == 0 {
		return nil
	}
	err := unix.MountSetattr(m.fd, "", unix.AT_EMPTY_PATH, &unix.MountAttr{Attr_set: m.pending})
	if st := new(unix.Statfs_t); err != nil && unix.Fstatfs(m.fd, st) == nil { // before Linux 5.12
		// These flags have the same values for mount_setattr, statfs and mount.
		const kept = unix.MS_RDONLY | unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOEXEC
		err = unix.Mount("", m.Path, "", unix.MS_BIND|unix.MS_REMOUNT|uintptr(m.pending)|uintptr(st.Flags)&kept, "")
	}
	if err != nil {
		return fmt.Errorf("restrict the mount at %s: %w", m.Path, err)
	}
	m.pending = 0
	return nil
}

// OpenMountPoint opens a directory or a file to mount on, with O_PATH, and makes it if it is missing. For a file, a
// symlink at path is itself the mount point, so the file that it leads to stays visible. The magic links of a mounted
// /proc are not followed, because they lead to the host.
func OpenMountPoint(path string, dir bool) (fd int, err error) {
	how := &unix.OpenHow{Flags: unix.O_PATH | unix.O_CLOEXEC | unix.O_NOFOLLOW, Resolve: unix.RESOLVE_NO_MAGICLINKS}
	if dir {
		how.Flags ^= unix.O_NOFOLLOW | unix.O_DIRECTORY
	}
	if fd, err = unix.Openat2(unix.AT_FDCWD, path, how); errors.Is(err, unix.ENOENT) {
		if err := makeMountPoint(path, dir); err != nil {
			return -1, err
		}
		fd, err = unix.Openat2(unix.AT_FDCWD, path, how)
	}
	if err != nil {
		return -1, &fs.PathError{Op: "open", Path: path, Err: err}
	}

	if st := new(unix.Stat_t); !dir && unix.Fstat(fd, st) == nil && st.Mode&unix.S_IFMT == unix.S_IFDIR {
		unix.Close(fd)
		return -1, fmt.Errorf("%s is a directory, and a file cannot take its place; name a path in it", path)
	}
	return fd, nil
}

func makeMountPoint(path string, dir bool) error {
	parent, err := OpenMountPoint(filepath.Dir(path), true)
	if err != nil {
		return err
	}
	defer unix.Close(parent)
	if dir {
		err = unix.Mkdirat(parent, filepath.Base(path), 0o755)
	} else {
		err = unix.Mknodat(parent, filepath.Base(path), unix.S_IFREG|0o644, 0)
	}
	switch {
	case errors.Is(err, unix.EROFS):
		return fmt.Errorf("%s does not exist, and its directory is read-only; create it there, or choose another path", path)
	case err != nil && !errors.Is(err, unix.EEXIST):
		return &fs.PathError{Op: "create", Path: path, Err: err}
	}
	return nil
}

// MakeDir makes a directory and its parents, if they are missing. It does not follow the magic links of /proc.
func MakeDir(path string) error {
	fd, err := OpenMountPoint(path, true)
	if err == nil {
		unix.Close(fd)
	}
	return err
}

// OpenBindSourceDir opens the source directory of a bind mount, so that it can be prepared for its first use. It also reports
// whether the directory is still as it was created: owned by root, with mode 0755.
func OpenBindSourceDir(b workload.Bind) (dir *os.File, hasDefaultOwner bool, err error) {
	source, err := OpenBind(b)
	if err != nil {
		return nil, false, err
	}
	defer source.Close()
	fd, err := unix.Openat(int(source.Fd()), ".", unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, false, &fs.PathError{Op: "open", Path: b.HostPath(), Err: err}
	}
	var st unix.Stat_t
	return os.NewFile(uintptr(fd), b.HostPath()), unix.Fstat(fd, &st) == nil && st.Uid == 0 && st.Mode&0o7777 == 0o755, nil
}

// ChownNewBindDirs chowns newly created bind mount directories to the copy's user, so that the copy can write to them. It affects
// only writable binds with the Fill option whose directory is still owned by root with mode 0755. It is for copies that do
// not run in a container.
func ChownNewBindDirs(spec workload.Spec, owner accounts.User) error {
	for _, b := range spec.Binds {
		if !b.Fill || b.ReadOnly || spec.User == "" {
			continue
		}
		dir, unowned, err := OpenBindSourceDir(b)
		if unowned {
			err = dir.Chown(int(owner.UID), int(owner.GID))
		}
		if dir.Close(); err != nil {
			return fmt.Errorf("prepare the directory for %s: %w", b.Path, err)
		}
	}
	return nil
}
