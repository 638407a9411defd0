//go:build linux

package process

import (
	"errors"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// exitReader finds out how a process ended. usePidfdInfo is false if the kernel has no PIDFD_GET_INFO, or in tests of
// that case.
type exitReader struct {
	usePidfdInfo bool
}

// hasExited reports whether the process of a pidfd has ended. A zombie counts as ended.
func hasExited(pidfd int) bool {
	fds := []unix.PollFd{{Fd: int32(pidfd), Events: unix.POLLIN}}
	for {
		n, err := unix.Poll(fds, 0)
		if !errors.Is(err, unix.EINTR) {
			return err == nil && n > 0
		}
	}
}

// read returns the exit status of a process that has ended, and whether it is a child of the agent. For a child it uses
// waitid, but does not reap, so that a restart need not wait for that. For an adopted copy it asks the kernel by pidfd, or
// reads /proc/PID/stat if the new parent has not reaped the process yet. If the kernel is old and the process is already
// reaped, the status stays unknown.
func (r exitReader) read(pidfd, pid int, start uint64) (e workload.Exit, child bool) {
	if e, ok := peekChildExitStatus(pidfd); ok {
		return e, true
	}
	if e, ok := r.readViaPidfdInfo(pidfd); ok {
		return e, false
	}
	if st, err := program.ReadStat(pid); err == nil && st.Start == start && !st.Running() && st.ExitKnown {
		return exitOf(st.Exit), false
	}
	e, _ = r.readViaPidfdInfo(pidfd) // try again: the process may have been reaped since the first try
	return e, false
}

// peekChildExitStatus reads the exit status of a child without reaping it. It uses the pidfd, because the pid alone could belong to
// another child by now.
func peekChildExitStatus(pidfd int) (workload.Exit, bool) {
	var info unix.Siginfo
	err := ignoreEINTR(func() error {
		return unix.Waitid(unix.P_PIDFD, pidfd, &info, unix.WEXITED|unix.WNOHANG|unix.WNOWAIT, nil)
	})
	if err != nil || info.Signo == 0 {
		return workload.Exit{}, false
	}
	if info.Code == cldExited {
		return workload.Exit{Known: true, Code: siStatus(&info)}, true
	}
	return workload.Exit{Known: true, Signal: syscall.Signal(siStatus(&info))}, true
}

const cldExited = 1 // CLD_EXITED; any other si_code means that a signal ended the child

// siStatus reads the field si_status, which x/sys hides in padding. Its offset is 24 on 64-bit Linux.
func siStatus(info *unix.Siginfo) int {
	return int(*(*int32)(unsafe.Add(unsafe.Pointer(info), 24)))
}

// reap frees a child that has ended.
func reap(pid int) {
	_ = ignoreEINTR(func() error {
		_, err := unix.Wait4(pid, nil, unix.WNOHANG, nil)
		return err
	})
}

func ignoreEINTR(f func() error) error {
	for {
		if err := f(); !errors.Is(err, unix.EINTR) {
			return err
		}
	}
}

func (r exitReader) readViaPidfdInfo(pidfd int) (workload.Exit, bool) {
	info := unix.PidfdInfo{Mask: unix.PIDFD_INFO_EXIT}
	if !r.usePidfdInfo || unix.IoctlPidfdInfo(pidfd, &info) != nil || info.Mask&unix.PIDFD_INFO_EXIT == 0 {
		return workload.Exit{}, false
	}
	return exitOf(syscall.WaitStatus(info.Exit_code)), true
}

func exitOf(ws syscall.WaitStatus) workload.Exit {
	if ws.Signaled() {
		return workload.Exit{Known: true, Signal: ws.Signal()}
	}
	return workload.Exit{Known: true, Code: ws.ExitStatus()}
}

// signalGroup sends a signal to a whole process group. The pidfd, pid and start time identify the group's leader. Call it
// before the leader is reaped.
func signalGroup(pidfd, pid int, start uint64, sig syscall.Signal) error {
	err := unix.PidfdSendSignal(pidfd, sig, nil, unix.PIDFD_SIGNAL_PROCESS_GROUP)
	if !errors.Is(err, unix.EINVAL) {
		return err
	}
	// Kernels before 6.9 cannot signal a process group by pidfd. The group id is not reused while the group's leader exists,
	// so check the leader right before the kill.
	if st, err := program.ReadStat(pid); err != nil || st.Start != start {
		return unix.ESRCH
	}
	return unix.Kill(-pid, sig)
}
