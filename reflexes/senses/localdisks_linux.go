package senses

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/procfs"
)

// localDisk is a file system on this host's own storage, as opposed to a network file system.
type localDisk struct {
	procfs.Mount
	path string // the path by which rules refer to the disk: its mount point, or a path below that
}

// localTypes are the types of local file systems that can fill up.
var localTypes = []string{
	"bcachefs", "btrfs", "exfat", "ext2", "ext3", "ext4", "f2fs", "jfs", "nilfs2", "ntfs3", "reiserfs", "tmpfs", "vfat", "xfs", "zfs",
}

func isLocal(m procfs.Mount) bool {
	return slices.Contains(localTypes, m.Type) || m.Type == "overlay" && m.Point == "/"
}

// maxDisks limits how many file systems are reported, not counting those that rules name.
const maxDisks = 128

// localDisks returns the mounted local file systems, each under its shortest mount point. Of mounts stacked on one
// path, only the topmost counts. The paths in names are added, and need not be mount points.
func localDisks(proc string, names []string) ([]localDisk, error) {
	top, err := mountsOf(proc, "self")
	if err != nil {
		return nil, err
	}

	best := map[string]procfs.Mount{}
	for _, m := range top {
		if !isLocal(m) {
			continue
		}
		if old, ok := best[m.Device]; !ok || len(m.Point) < len(old.Point) || len(m.Point) == len(old.Point) && m.Point < old.Point {
			best[m.Device] = m
		}
	}

	disks := make([]localDisk, 0, len(best)+len(names))
	for _, m := range best {
		disks = append(disks, localDisk{m, m.Point})
	}
	slices.SortFunc(disks, func(a, b localDisk) int { return strings.Compare(a.path, b.path) })
	disks = disks[:min(len(disks), maxDisks)]

	for _, name := range names {
		m, ok := mountOf(name, top)
		if ok && isLocal(m) && !slices.ContainsFunc(disks, func(d localDisk) bool { return d.path == name }) {
			disks = append(disks, localDisk{m, name})
		}
	}
	return disks, nil
}

// mountsOf returns the mounts that a process sees, by path.
func mountsOf(proc, pid string) (map[string]procfs.Mount, error) {
	b, err := os.ReadFile(filepath.Join(proc, pid, "mountinfo"))
	if err != nil {
		return nil, fmt.Errorf("find file systems: %w", err)
	}
	top := map[string]procfs.Mount{}
	for _, m := range procfs.ParseMounts(string(b)) {
		top[m.Point] = m
	}
	return top, nil
}

// isReadOnly reports whether a file system is read-only for the host. The sandbox of the agent's systemd unit has its
// own read-only mounts, such as /boot. So for a mount that the agent sees as read-only, the view of PID 1 decides, if
// it is accessible.
func (d *localDisk) isReadOnly(proc string, st *unix.Statfs_t) bool {
	if d.refusesWritesAfterError() {
		return true
	}
	if st.Flags&unix.ST_RDONLY == 0 {
		return false
	}
	host, err := mountsOf(proc, "1")
	if err != nil {
		return true
	}
	m, ok := mountOf(d.path, host)
	return !ok || m.Device != d.Device || m.ReadOnly || slices.Contains(strings.Split(m.Options, ","), "ro")
}

// refusesWritesAfterError reports whether ext4 refuses writes after an error. Since Linux 6.12, ext4 no longer marks such a
// file system as read-only. From 6.15 on, a mount option shows the state. In between, the state looks like a shutdown,
// in which even reading an extended attribute fails.
func (d *localDisk) refusesWritesAfterError() bool {
	if !strings.HasPrefix(d.Type, "ext") {
		return false
	}
	if slices.Contains(strings.Split(d.Options, ","), "emergency_ro") {
		return true
	}
	_, err := unix.Getxattr(d.Point, "user.ganglion", nil)
	return errors.Is(err, unix.EIO)
}

// mountOf finds the mount that contains a path, from the path's text alone and without following symbolic links.
func mountOf(path string, mounts map[string]procfs.Mount) (m procfs.Mount, ok bool) {
	if !filepath.IsAbs(path) {
		return m, false
	}
	for dir := filepath.Clean(path); ; dir = filepath.Dir(dir) {
		if m, ok = mounts[dir]; ok || dir == "/" {
			return m, ok
		}
	}
}

// statfs reads the usage of the file system. It refuses to follow a symbolic link to another file system, which might
// hang.
func (d *localDisk) statfs(st *unix.Statfs_t) error {
	if d.path == d.Point {
		return retryEINTR(func() error { return unix.Statfs(d.path, st) })
	}

	root, err := unix.Open(d.Point, unix.O_PATH|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(root)

	rest, err := filepath.Rel(d.Point, d.path)
	if err != nil {
		return err
	}
	fd, err := unix.Openat2(root, rest, &unix.OpenHow{Flags: unix.O_PATH | unix.O_CLOEXEC, Resolve: unix.RESOLVE_NO_XDEV})
	if errors.Is(err, unix.ENOSYS) || errors.Is(err, unix.EPERM) { // Linux before 5.6, or a seccomp filter that predates openat2
		fd, err = openWithoutLinks(root, rest)
	}
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	return retryEINTR(func() error { return unix.Fstatfs(fd, st) })
}

// openWithoutLinks opens a directory below root, and refuses every symbolic link on the way.
func openWithoutLinks(root int, path string) (int, error) {
	const flags = unix.O_PATH | unix.O_CLOEXEC | unix.O_NOFOLLOW | unix.O_DIRECTORY
	first, rest, deeper := strings.Cut(path, "/")
	fd, err := unix.Openat(root, first, flags, 0)
	if err != nil || !deeper {
		return fd, err
	}
	defer unix.Close(fd)
	return openWithoutLinks(fd, rest)
}

// retryEINTR calls do until no signal interrupts it.
func retryEINTR(do func() error) (err error) {
	for err = unix.EINTR; errors.Is(err, unix.EINTR); {
		err = do()
	}
	return err
}
