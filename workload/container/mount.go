//go:build linux

package container

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/spawn"
	"github.com/ganglion-mesh/ganglion/workload/program"
)

// Namespace is the mount namespace of a copy. It lasts until it is closed and its last process has
// ended. Nothing of it shows in the host's table of mounts.
type Namespace struct {
	plan  *Plan
	file  *os.File
	rest  *spawn.Script // see Plan.attributes
	procs *spawn.Script // see Plan.mountProc
}

// Mount makes the namespace of a prepared copy that does not run.
func (p *Plan) Mount() (n *Namespace, err error) {
	n = &Namespace{plan: p, procs: p.mountProc()}
	if n.rest, err = p.attributes(); err != nil {
		return nil, err
	}
	done := make(chan error)
	go program.OwnThread(func() { done <- n.build() })
	if err := <-done; err != nil {
		n.Close()
		return nil, fmt.Errorf("mount the image: %w", err)
	}
	return n, nil
}

// Close releases the namespace. It may be called on nil.
func (n *Namespace) Close() {
	if n != nil && n.file != nil {
		n.file.Close()
	}
}

// build runs on a thread that ends with it. It takes all that it needs from the host, and then
// changes its root. From there on the kernel resolves every link inside the image. /proc comes
// last, because its links lead outside.
func (n *Namespace) build() (err error) {
	p := n.plan
	if err := unix.Unshare(unix.CLONE_NEWNS); err != nil {
		return os.NewSyscallError("make a mount namespace", err)
	}
	unix.Umask(0)
	if n.file, err = os.Open("/proc/thread-self/ns/mnt"); err != nil {
		return err
	}
	if err := mount("", "/", "", unix.MS_REC|unix.MS_SLAVE, ""); err != nil {
		return err
	}
	var taken mounts
	defer taken.close()
	if err := errors.Join(taken.takeSystem(p), taken.takeBinds(p)); err != nil {
		return err
	}
	if err := p.enterRoot(); err != nil {
		return err
	}
	if err := p.makeSystem(); err != nil {
		return err
	}
	if err := taken.attach(); err != nil {
		return err
	}
	if err := errors.Join(linkNames(), os.MkdirAll(p.Dir, 0o755)); err != nil || p.OwnPID {
		return err
	}
	return n.procs.Run()
}

func mount(source, target, kind string, flags uintptr, options string) error {
	if err := unix.Mount(source, target, kind, flags, options); err != nil {
		return &fs.PathError{Op: "mount " + kind, Path: target, Err: err}
	}
	return nil
}

// nodev returns the flag for a file system that the copy can write to. The default capabilities
// let it make device nodes, and the flag keeps it from opening them.
func (p *Plan) nodev() uintptr {
	if p.Rights.Privileged {
		return 0
	}
	return unix.MS_NODEV
}

const inert = unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOEXEC

// makeSystem makes the directories that every program expects, and /dev without its devices.
func (p *Plan) makeSystem() error {
	for _, dir := range []string{"/dev", "/proc", "/sys"} {
		if info, err := os.Lstat(dir); err == nil && info.IsDir() {
			continue
		}
		if err := errors.Join(os.RemoveAll(dir), os.Mkdir(dir, 0o755)); err != nil {
			return err
		}
	}
	if err := os.Mkdir("/tmp", fs.ModeSticky|0o777); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	if p.Rights.Privileged {
		return nil
	}
	if err := mount("tmpfs", "/dev", "tmpfs", unix.MS_NOSUID|unix.MS_NODEV, "mode=755,size=64m"); err != nil {
		return err
	}
	return errors.Join(
		os.Mkdir("/dev/pts", 0o755), mount("devpts", "/dev/pts", "devpts", unix.MS_NOSUID|unix.MS_NOEXEC, "newinstance,ptmxmode=0666,mode=0620,gid=5"),
		os.Mkdir("/dev/shm", 0o755), mount("shm", "/dev/shm", "tmpfs", inert, "mode=1777"),
		os.Symlink("pts/ptmx", "/dev/ptmx"), os.Symlink("/proc/self/fd", "/dev/fd"),
		os.Symlink("fd/0", "/dev/stdin"), os.Symlink("fd/1", "/dev/stdout"), os.Symlink("fd/2", "/dev/stderr"),
	)
}

// The parts of /proc that a copy cannot change, and those that it cannot read.
var (
	procReadOnly = []string{"/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger", "/proc/acpi", "/proc/asound", "/proc/scsi"}
	procHidden   = []string{"/proc/kcore", "/proc/keys", "/proc/timer_list"}
)

// mountProc returns the calls that mount /proc for the PID namespace of their process.
func (p *Plan) mountProc() *spawn.Script {
	s := &spawn.Script{}
	s.Add("mount /proc", unix.SYS_MOUNT, "proc", "/proc", "proc", inert, 0)
	if p.Rights.Privileged {
		return s
	}
	for _, path := range slices.Concat(procReadOnly, procHidden) {
		switch _, err := os.Lstat(path); {
		case errors.Is(err, fs.ErrNotExist):
		case slices.Contains(procHidden, path):
			s.Add("hide "+path, unix.SYS_MOUNT, "/dev/null", path, 0, unix.MS_BIND, 0).Tolerate(unix.ENOENT)
		default:
			s.Add("protect "+path, unix.SYS_MOUNT, path, path, 0, unix.MS_BIND, 0).Tolerate(unix.ENOENT)
			s.Add("protect "+path, unix.SYS_MOUNT, 0, path, 0, unix.MS_BIND|unix.MS_REMOUNT|unix.MS_RDONLY|inert, 0).Tolerate(unix.ENOENT)
		}
	}
	return s
}

// detached is a mount that was taken from the host and is not attached yet.
type detached struct {
	fd    int
	path  string
	flags uintptr // to set when it is attached; 0: none
}

type mounts []detached

func (m *mounts) close() {
	for _, d := range *m {
		unix.Close(d.fd)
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

// takeSystem takes /sys and the devices that every copy has. /sys comes with the control groups,
// where runtimes read their limits.
func (m *mounts) takeSystem(p *Plan) error {
	if err := m.take(unix.AT_FDCWD, "/sys", unix.AT_RECURSIVE, detached{path: "/sys"}); err != nil {
		return err
	}
	if p.Rights.Privileged {
		return m.take(unix.AT_FDCWD, "/dev", unix.AT_RECURSIVE, detached{path: "/dev"})
	}
	attr := &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY | unix.MOUNT_ATTR_NOSUID | unix.MOUNT_ATTR_NODEV | unix.MOUNT_ATTR_NOEXEC, Propagation: unix.MS_PRIVATE}
	var errs []error
	if unix.MountSetattr((*m)[0].fd, "", unix.AT_EMPTY_PATH|unix.AT_RECURSIVE, attr) != nil { // before Linux 5.12: without the control groups
		m.close()
		*m = nil
		errs = append(errs, m.take(unix.AT_FDCWD, "/sys", 0, detached{path: "/sys", flags: unix.MS_RDONLY | inert}))
	}
	for _, path := range []string{"/dev/null", "/dev/zero", "/dev/full", "/dev/random", "/dev/urandom", "/dev/tty"} {
		errs = append(errs, m.take(unix.AT_FDCWD, path, 0, detached{path: path, flags: deviceFlags}))
	}
	return errors.Join(append(errs, m.take(unix.AT_FDCWD, "/dev/null", 0, detached{path: console, flags: deviceFlags}))...)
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

// attach mounts all that was taken, inside the new root.
func (m *mounts) attach() error {
	for _, d := range *m {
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
		return os.MkdirAll(path, 0o755)
	}
	if _, err := os.Stat(path); err == nil {
		return nil
	}
	return errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), unix.Mknod(path, unix.S_IFREG|0o644, 0))
}
