//go:build linux

package spawn

import (
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// FailedStatus is the exit status of a child whose script has failed. systemd gives the same to a
// failed exec.
const FailedStatus = 203

// cloneArgs is struct clone_args of clone3(2).
type cloneArgs struct {
	flags, pidfd uint64
	_            [2]uint64 // child_tid, parent_tid
	exitSignal   uint64
	_            [5]uint64 // stack, stack_size, tls, set_tid, set_tid_size
	cgroup       uint64
}

// Attr holds the attributes that must be set when the child is created, because it cannot set them itself.
type Attr struct {
	NewPID bool     // the child is process 1 of a new PID namespace
	Cgroup *os.File // the directory of the cgroup (v2) that the child starts in; nil: the caller's
}

// child holds the script of a child process, and the memory that the kernel and the child write to while it starts.
type child struct {
	script        Script
	failure       failure
	pidfd         int32
	withoutClone3 bool // use clone(2), not clone3(2)
}

// newChild prepares a child process that runs the setup script and then the main script. If a system call fails, the child
// runs the cleanup script and exits. The returned index is where the cleanup begins in the combined list of calls.
func newChild(setup, main, cleanup *Script) (c *child, cleanupIndex int) {
	c = &child{pidfd: -1}
	c.script.Append(setup)
	c.script.Add("unblock signals", unix.SYS_RT_SIGPROCMASK, unix.SIG_SETMASK, new(uint64), 0, 8)
	c.script.Append(main)
	c.script.Add("end without an exec", unix.SYS_CLOSE, -1) // always fails, so that a script without an exec takes the failure path
	cleanupIndex = len(c.script.calls)
	c.script.Append(cleanup)
	c.script.Add("exit", unix.SYS_EXIT_GROUP, FailedStatus)
	return c, cleanupIndex
}

// clone starts the child. CLONE_CLEAR_SIGHAND removes Go's signal handlers, which would run on the parent's stack.
func (c *child) clone(cleanupIndex int, attr Attr, flags, exitSignal uint64) (int, error) {
	if c.script.err != nil {
		return 0, c.script.err
	}

	args := &cloneArgs{flags: flags | unix.CLONE_VM | unix.CLONE_CLEAR_SIGHAND, exitSignal: exitSignal}
	args.pidfd = uint64(c.script.toSyscallArg("", &c.pidfd))
	if attr.NewPID {
		args.flags |= unix.CLONE_NEWPID
	}
	if attr.Cgroup != nil {
		args.flags, args.cgroup = args.flags|unix.CLONE_INTO_CGROUP, uint64(attr.Cgroup.Fd())
	}

	trap, a0, a1 := uintptr(unix.SYS_CLONE3), c.script.toSyscallArg("", args), unsafe.Sizeof(*args)
	if c.withoutClone3 {
		trap, a0, a1 = unix.SYS_CLONE, uintptr(args.flags&^unix.CLONE_CLEAR_SIGHAND|exitSignal), 0
	}
	result := clone(trap, a0, a1, uintptr(args.pidfd), &c.script.calls[0], &c.script.calls[cleanupIndex], &c.failure)
	runtime.KeepAlive(attr.Cgroup)
	if result < 0 {
		return 0, &Error{"make a process", syscall.Errno(-result)}
	}
	return result, nil
}

const startFlags = unix.CLONE_VFORK | unix.CLONE_PIDFD

// cloneWithoutClone3 starts a child with clone(2), because the seccomp filters of containers refuse clone3. clone(2)
// cannot remove Go's signal handlers, so all signals are blocked until the child has removed them.
func (s *Script) cloneWithoutClone3(attr Attr) (c *child, pid int, err error) {
	var setup, block, restore Script
	for signal := 1; signal <= 64; signal++ {
		setup.Add("remove a signal handler", unix.SYS_RT_SIGACTION, signal, new([4]uint64), 0, 8).Tolerate(unix.EINVAL)
	}
	c, onFailure := newChild(&setup, s, &Script{})
	c.withoutClone3 = true

	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	mask := new(uint64)
	if err := block.Add("block signals", unix.SYS_RT_SIGPROCMASK, unix.SIG_SETMASK, new(^uint64(0)), mask, 8).Run(); err != nil {
		return nil, 0, err
	}
	pid, err = c.clone(onFailure, attr, startFlags, uint64(unix.SIGCHLD))
	_ = restore.Add("unblock signals", unix.SYS_RT_SIGPROCMASK, unix.SIG_SETMASK, mask, 0, 8).Run() // cannot fail, since blocking the signals succeeded
	return c, pid, err
}

// Start runs a script, which must end with an exec, in a child. It returns after that exec. The
// caller reaps the child, unless there is an error.
func (s *Script) Start(attr Attr) (pid, pidfd int, err error) {
	c, onFailure := newChild(&Script{}, s, &Script{})
	pid, err = c.clone(onFailure, attr, startFlags, uint64(unix.SIGCHLD))
	if errors.Is(err, unix.ENOSYS) && attr.Cgroup == nil {
		c, pid, err = s.cloneWithoutClone3(attr)
	}
	if err != nil {
		return 0, -1, err
	}

	if err := c.script.errorOf(&c.failure); err != nil {
		for reaped := error(unix.EINTR); errors.Is(reaped, unix.EINTR); {
			reaped = unix.Waitid(unix.P_PIDFD, int(c.pidfd), nil, unix.WEXITED, nil)
		}
		unix.Close(int(c.pidfd))
		return 0, -1, err
	}
	return pid, int(c.pidfd), nil
}

// StartSiblingProcess is like Start, but the new process is a child of the caller's parent. The new process waits until the
// announce callback has returned, so that the parent can learn its pid before it exits. If the script fails, the new process
// stays until the caller has exited, so that the caller can report the reason first.
func (s *Script) StartSiblingProcess(attr Attr, announce func(pid int) error) error {
	var gate, done [2]int
	if err := errors.Join(unix.Pipe2(gate[:], unix.O_CLOEXEC), unix.Pipe2(done[:], unix.O_CLOEXEC)); err != nil {
		return fmt.Errorf("make a pipe: %w", err)
	}

	var setup, cleanup Script
	setup.Add("close the gate", unix.SYS_CLOSE, gate[1])
	setup.Add("wait for the parent", unix.SYS_READ, gate[0], new(byte), 1)
	cleanup.Add("report the failure", unix.SYS_CLOSE, done[1])
	cleanup.Add("wait for the caller's end", unix.SYS_READ, gate[0], new(byte), 1)

	c, onFailure := newChild(&setup, s, &cleanup)
	siblingMemory = append(siblingMemory, c)
	pid, err := c.clone(onFailure, attr, unix.CLONE_PARENT, 0)
	if err != nil {
		return err
	}
	unix.Close(done[1])

	if err := announce(pid); err != nil {
		return errors.Join(err, unix.Kill(pid, unix.SIGKILL))
	}
	if _, err := unix.Write(gate[1], []byte{0}); err != nil {
		return fmt.Errorf("let the process go on: %w", err)
	}

	ended := os.NewFile(uintptr(done[0]), "pipe") // reads EOF once the new process's exec closes the write end
	defer ended.Close()
	if _, err := io.Copy(io.Discard, ended); err != nil {
		return fmt.Errorf("wait for the exec: %w", err)
	}
	return c.script.errorOf(&c.failure)
}

// siblingMemory keeps the scripts run by StartSiblingProcess from being garbage collected. The new process shares the caller's
// memory. If its script fails, it keeps using that memory until the caller exits.
var siblingMemory []*child
