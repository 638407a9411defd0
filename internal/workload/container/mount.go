//go:build linux

package container

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/spawn"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// Namespace is the mount namespace of a copy. It lasts until it is closed and its last process has ended. Its mounts do
// not show in the host's mount table.
type Namespace struct {
	plan            *Plan
	file            *os.File
	latest          *os.File      // the last start's mount namespace, kept open to speed up restarts; see keepMountNamespaceOpen
	processScript   *spawn.Script // system calls that set up each process: umask, limits, user and so on
	namespaceScript *spawn.Script // system calls that create the namespaces of each start
	init            *Init         // the init process of the last start, or nil

	volatile volatileDirs
	used     bool // a process has been started, so the volatile directories need a reset
}

// Mount creates the mount namespace of a stopped copy. Call it after Host.Prepare. groups are the copy's v1 cgroups, and
// must equal the Process.Groups of each later start.
func (p *Plan) Mount(groups ...string) (n *Namespace, err error) {
	n = &Namespace{plan: p, namespaceScript: p.namespaceScript()}
	if n.processScript, err = p.processScript(); err != nil {
		return nil, err
	}
	done := make(chan error)
	go program.RunOnDedicatedThread(func() { done <- n.build(groups) })
	if err := <-done; err != nil {
		n.Close()
		return nil, fmt.Errorf("mount the image: %w", err)
	}
	return n, nil
}

// Close releases the namespace. It may be called on nil.
func (n *Namespace) Close() {
	if n != nil { // closing a nil file is harmless
		n.latest.Close()
		n.file.Close()
		n.volatile.close()
		n.init.Release()
	}
}

// build creates the container's mount namespace and all mounts in it. This permanently changes the calling thread's
// namespaces and root, so the thread must be discarded afterwards. The host's mounts are cloned first, and attached only
// after the root has changed. That way no symlink in the image can lead to the host. For the same reason, /proc is not
// mounted yet.
func (n *Namespace) build(procs []string) (err error) {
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

	var systemMounts, resolverMounts, cgroupMounts, appBinds detachedMounts
	defer appBinds.close()
	defer systemMounts.close()
	defer resolverMounts.close()
	defer cgroupMounts.close()
	if err := errors.Join(systemMounts.cloneSysAndDevices(p), systemMounts.cloneBinds(p), resolverMounts.cloneResolverFiles(p),
		cgroupMounts.cloneCgroupsV1(p, procs), appBinds.cloneAppBinds(p, &systemMounts)); err != nil {
		return err
	}

	run := p.listRunDirs()
	if err := p.enterRoot(); err != nil {
		return err
	}

	n.volatile.addRunDirs(run)
	if err := n.makeSystemDirs(); err != nil {
		return err
	}
	if err := systemMounts.attach(&n.volatile); err != nil {
		return err
	}
	if err := errors.Join(p.maskSensitiveSysPaths(), cgroupMounts.attachCgroups(p), resolverMounts.attachResolverFiles(), p.linkSecrets()); err != nil {
		return err
	}

	// Attach the app's bind mounts last, so that the files created by the steps above do not end up in a bind-mounted
	// directory.
	if err := appBinds.attach(&n.volatile); err != nil {
		return err
	}
	if err := errors.Join(program.MakeDir(p.Dir), appBinds.applyFinalBindFlags()); err != nil {
		return err
	}

	n.volatile.saveBaselineListing()
	if p.ReadOnly {
		return mount("", "/", "", unix.MS_BIND|unix.MS_REMOUNT|unix.MS_RDONLY|p.nodevFlag(), "")
	}
	return nil
}

func mount(source, target, kind string, flags uintptr, options string) error {
	if err := unix.Mount(source, target, kind, flags, options); err != nil {
		return &fs.PathError{Op: "mount " + kind, Path: target, Err: err}
	}
	return nil
}

// nodevFlag returns MS_NODEV for file systems that the copy can write to, or 0 for a privileged copy. The default
// capabilities let a copy make device nodes, and the flag keeps it from opening them.
func (p *Plan) nodevFlag() uintptr {
	if p.Rights.Privileged {
		return 0
	}
	return unix.MS_NODEV
}

const inertMountFlags = unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOEXEC

// makeSystemDirs makes the directories that every program expects, and /dev without its devices.
func (n *Namespace) makeSystemDirs() error {
	p := n.plan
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
	if p.OwnNet {
		// Programs look for /.dockerenv and /etc/mtab. Errors are ignored: the image may already have them, and a full disk
		// must not prevent a start.
		_, _, _ = unix.Mknod("/.dockerenv", unix.S_IFREG|0o755, 0), os.Mkdir("/etc", 0o755), os.Symlink("/proc/mounts", "/etc/mtab")
		// Mount a new sysfs. It shows the interfaces of this thread's network namespace, which is the copy's.
		if err := mount("sysfs", "/sys", "sysfs", p.sysfsMountFlags(), ""); err != nil {
			return err
		}
	}

	if p.Rights.Privileged {
		return nil
	}
	if err := n.volatile.mountTmpfs("tmpfs", "/dev", unix.MS_NOSUID|unix.MS_NODEV, "mode=755,size=64m"); err != nil {
		return err
	}
	return errors.Join(
		os.Mkdir("/dev/pts", 0o755), mount("devpts", "/dev/pts", "devpts", unix.MS_NOSUID|unix.MS_NOEXEC, "newinstance,ptmxmode=0666,mode=0620,gid=5"),
		n.volatile.mountTmpfs("shm", "/dev/shm", inertMountFlags, p.shmBind().Source), os.Mkdir("/dev/mqueue", 0o755),
		os.Symlink("pts/ptmx", "/dev/ptmx"), os.Symlink("/proc/self/fd", "/dev/fd"),
		os.Symlink("fd/0", "/dev/stdin"), os.Symlink("fd/1", "/dev/stdout"), os.Symlink("fd/2", "/dev/stderr"),
	)
}

// maskSensitiveSysPaths covers the parts of /sys that hold secrets of the firmware, or that reveal the power use of other programs.
func (p *Plan) maskSensitiveSysPaths() error {
	dirs := []string{"/sys/firmware", "/sys/devices/virtual/powercap"}
	if p.OwnNet {
		heat, _ := filepath.Glob("/sys/devices/system/cpu/cpu[0-9]*/thermal_throttle") // cannot fail: the pattern is valid
		dirs = append(dirs, heat...)
	}
	for _, dir := range dirs {
		if _, err := os.Lstat(dir); err != nil || p.Rights.Privileged {
			continue
		}
		if err := mount("tmpfs", dir, "tmpfs", unix.MS_RDONLY|inertMountFlags, "mode=555"); err != nil {
			return err
		}
	}
	return nil
}
