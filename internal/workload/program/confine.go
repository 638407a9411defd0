//go:build linux

package program

import (
	"errors"
	"fmt"
	"runtime"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// Confinement says which privileges the children of a thread lose.
type Confinement struct {
	Plain      bool // drop no privileges: for copies that run as root
	Privileged bool // the thread runs as root, so there are capabilities to drop
	KeepGroups bool // keep the thread's supplementary groups, which are already right for the copy
	KeepClass  bool // children keep the thread's scheduling class
	// KeepBoundingSet lets a program with a file capability start, which the kernel refuses if the set lacks it.
	// no_new_privs still withholds the capability.
	KeepBoundingSet bool
	// FileCapabilities stay in the bounding set. If there are any, no_new_privs is not set, because it would withhold them.
	FileCapabilities Capabilities
	// Settings supplies the children's umask. If Settings.LowPorts is set, CAP_NET_BIND_SERVICE stays in the capability
	// bounding set.
	Settings workload.Settings
}

// DropUnsupportedSettings returns the settings that this process can give a copy: s, without LowPorts if this process cannot pass on
// CAP_NET_BIND_SERVICE. The copy starts anyway, because the host may let any user bind low ports, as containers do.
func DropUnsupportedSettings(s workload.Settings) workload.Settings {
	if s.LowPorts {
		bound, err := unix.PrctlRetInt(unix.PR_CAPBSET_READ, unix.CAP_NET_BIND_SERVICE, 0, 0, 0)
		s.LowPorts = err == nil && bound == 1 && unix.Geteuid() == 0
	}
	return s
}

// AmbientCaps returns the ambient capabilities to give a child process: CAP_NET_BIND_SERVICE if a non-root copy may bind low
// ports, and otherwise none.
func (c Confinement) AmbientCaps() []uintptr {
	if c.Plain || !c.Settings.LowPorts {
		return nil
	}
	return []uintptr{unix.CAP_NET_BIND_SERVICE}
}

// defaultTimerSlack is the kernel's default, in nanoseconds.
const defaultTimerSlack = 50_000

// ConfineThread sets no_new_privs, the capability bounding set and the umask of the calling thread, so that its children
// inherit them; Go's fork and exec cannot set them directly. The goroutine must have locked its thread and never unlock it.
// warn reports an optional setting that failed, as under a container's seccomp filter. err reports a failed setting that
// security depends on.
func ConfineThread(c Confinement) (warn, err error) {
	if e := unix.Unshare(unix.CLONE_FS); e == nil {
		unix.Umask(c.Settings.UmaskBits())
	} else {
		warn = fmt.Errorf("copies keep the agent's umask: %w", e)
	}

	// Start children at normal priority, even if the agent has real-time scheduling or a negative nice value.
	if attr, e := unix.SchedGetAttr(0, 0); e == nil && !c.KeepClass {
		attr.Flags |= unix.SCHED_FLAG_RESET_ON_FORK
		_ = unix.SchedSetAttr(0, attr, 0)
	}
	// Children do not inherit the agent's timer slack either.
	_ = unix.Prctl(unix.PR_SET_TIMERSLACK, defaultTimerSlack, 0, 0, 0)

	if c.Plain {
		return warn, nil
	}
	if c.Privileged && !c.KeepGroups {
		// Drop the supplementary groups once, so that children inherit none and need no setgroups call of their own. The raw
		// system call changes only this thread; syscall.Setgroups would change all threads.
		if _, _, errno := unix.RawSyscall(unix.SYS_SETGROUPS, 0, 0, 0); errno != 0 {
			return warn, errno
		}
	}

	if c.Privileged {
		e := dropInheritableCaps()
		if !c.KeepBoundingSet {
			e = errors.Join(e, dropBoundingSet(c.AmbientCaps(), c.FileCapabilities))
		}
		if e != nil {
			warn = errors.Join(warn, fmt.Errorf("copies keep the capability bounding set: %w", e))
		}
	}
	if c.FileCapabilities != 0 {
		return warn, nil
	}
	return warn, unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
}

// dropInheritableCaps empties the inheritable set of this thread, and with it the
// ambient one.
func dropInheritableCaps() error {
	hdr := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	var data [2]unix.CapUserData
	if err := unix.Capget(&hdr, &data[0]); err != nil {
		return err
	}
	data[0].Inheritable, data[1].Inheritable = 0, 0
	return unix.Capset(&hdr, &data[0])
}

func dropBoundingSet(ambient []uintptr, ofFiles Capabilities) error {
	for c := uintptr(0); c < 64; c++ {
		if slices.Contains(ambient, c) || ofFiles&(1<<c) != 0 {
			continue
		}
		err := unix.Prctl(unix.PR_CAPBSET_DROP, c, 0, 0, 0)
		if errors.Is(err, unix.EINVAL) {
			return nil // past the last capability of this kernel
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// RunOnDedicatedThread runs f on an OS thread that is discarded afterwards, so f may change the thread's state for good. Call it in a
// new goroutine. The main thread is never used: it cannot be discarded, and /proc/PID reports its state as that of the whole
// process.
func RunOnDedicatedThread(f func()) {
	runtime.LockOSThread()
	if unix.Gettid() != unix.Getpid() {
		f()
		return
	}
	// While this goroutine is locked to the main thread, a new goroutine must run on another thread.
	done := make(chan struct{})
	go func() {
		defer close(done)
		RunOnDedicatedThread(f)
	}()
	<-done
	runtime.UnlockOSThread()
}
