//go:build linux

package container

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/spawn"
	"github.com/ganglion-mesh/ganglion/workload/program"
)

// Namespace is the mount namespace of a copy. It lasts until it is closed and its last process has
// ended. Nothing of it shows in the host's table of mounts.
type Namespace struct {
	plan   *Plan
	file   *os.File
	latest *os.File      // see holdLatest
	rest   *spawn.Script // see Plan.attributes
	procs  *spawn.Script // see Plan.mountProc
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
	if n != nil { // a nil file is refused
		n.latest.Close()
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
	if err := p.enterNet(); err != nil {
		return err
	}
	unix.Umask(0)
	if n.file, err = os.Open("/proc/thread-self/ns/mnt"); err != nil {
		return err
	}
	if err := mount("", "/", "", unix.MS_REC|unix.MS_SLAVE, ""); err != nil {
		return err
	}
	var taken, names mounts
	defer taken.close()
	defer names.close()
	if err := errors.Join(taken.takeSystem(p), taken.takeBinds(p), names.takeNames(p)); err != nil {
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
	if err := errors.Join(p.hideSys(), names.placeNames(), os.MkdirAll(p.Dir, 0o755)); err != nil || p.OwnPID {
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

// hideSys covers the parts of /sys that hold secrets of the firmware, or measure the power that
// other programs use.
func (p *Plan) hideSys() error {
	for _, dir := range []string{"/sys/firmware", "/sys/devices/virtual/powercap"} {
		if _, err := os.Lstat(dir); err != nil || p.Rights.Privileged {
			continue
		}
		if err := mount("tmpfs", dir, "tmpfs", unix.MS_RDONLY|inert, "mode=555"); err != nil {
			return err
		}
	}
	return nil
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
