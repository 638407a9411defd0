//go:build linux

package container

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/spawn"
)

// Init is the init process (PID 1) of a running container. The app's program runs beside it as PID 2. Each restart creates a
// new init. It is a child of the process that started the container, and exits by itself after the container's last process.
type Init struct {
	pidfd int
	once  sync.Once
}

// InitProcess returns the init process (PID 1) of the copy's last start, or nil if the copy runs without one.
func (n *Namespace) InitProcess() *Init {
	if n == nil {
		return nil
	}
	return n.init
}

// endWait limits how long Init.End waits for the init to exit. The kernel needs far less unless many processes are left.
const endWait = 20 * time.Millisecond

// End kills the init, and thereby the rest of the copy, and reaps it. The program must have been
// reaped, because the init ends only after that. End may be called on nil, and more than once.
func (i *Init) End() {
	if i == nil {
		return
	}
	i.once.Do(func() {
		_ = unix.PidfdSendSignal(i.pidfd, unix.SIGKILL, nil, 0) // ignore the error: the init may have exited already
		if n, _ := unix.Poll([]unix.PollFd{{Fd: int32(i.pidfd), Events: unix.POLLIN}}, int(endWait.Milliseconds())); n > 0 {
			i.reap()
		} else {
			go i.reap() // reap it in the background; after SIGKILL it is certain to exit
		}
	})
}

func (i *Init) reap() {
	for errors.Is(unix.Waitid(unix.P_PIDFD, i.pidfd, nil, unix.WEXITED, nil), unix.EINTR) {
		continue
	}
	unix.Close(i.pidfd)
}

// Release gives up control of the init process without killing it, so that the container outlives the agent. A background
// goroutine still reaps the init, because a program that embeds the agent may keep running. Release may be called on nil,
// and after End.
func (i *Init) Release() {
	if i != nil {
		i.once.Do(func() { go i.reap() })
	}
}

// startWithInit starts an init as PID 1, by extending the script s, which makes the namespaces. It then starts the
// program as PID 2.
func (n *Namespace) startWithInit(s *spawn.Script, proc Process) (pid, pidfd int, err error) {
	var gate [2]int
	if err := unix.Pipe2(gate[:], unix.O_CLOEXEC); err != nil {
		return 0, -1, fmt.Errorf("make a pipe: %w", err)
	}
	defer unix.Close(gate[0])
	defer unix.Close(gate[1])

	addStreams(s, [3]uintptr{uintptr(gate[0]), proc.Files[1], proc.Files[2]})
	setup := &spawn.Script{}
	setup.Append(n.processScript)
	addParentDeathSignal(setup, proc)
	// Give the init the program's environment, because scripts read that of PID 1. Leave out the GANGLION_* variables, so
	// that no driver mistakes the init for the program.
	env := slices.DeleteFunc(slices.Clone(proc.Env), func(kv string) bool { return strings.HasPrefix(kv, "GANGLION_") })
	if err := s.AddInit(setup, env); err != nil {
		return 0, -1, fmt.Errorf("%w; allow that with the sysctl vm.memfd_noexec, or leave out run.init", err)
	}

	first, target, err := s.Start(spawn.Attr{NewPID: true, Cgroup: proc.Cgroup})
	if err != nil {
		return 0, -1, err
	}

	init := &Init{pidfd: target}
	if pid, pidfd, err = n.plan.startInNamespacesOf(target, n.processScript, proc); err != nil {
		// Kill the init, unless this code runs in a systemd unit's launcher. There the failed program must stay alive until
		// the launcher has reported the error, and killing the init would kill it too.
		if proc.Sibling == nil {
			init.End()
		}
		return 0, -1, err
	}
	n.init = init
	n.keepMountNamespaceOpen(first)
	return pid, pidfd, nil
}

// inPIDNamespace runs the callback so that the processes it starts are created in the PID namespace of the process that
// pidfd refers to. It uses the calling thread. A dedicated thread would be slower, and its exit would kill a child that has
// a parent death signal.
func inPIDNamespace(pidfd int, start func()) error {
	originalNS, err := os.Open("/proc/self/ns/pid")
	if err != nil {
		return err
	}
	defer originalNS.Close()
	runtime.LockOSThread()
	if err := unix.Setns(pidfd, unix.CLONE_NEWPID); err != nil {
		runtime.UnlockOSThread()
		return os.NewSyscallError("enter the copy's PID namespace", err)
	}
	start()
	if unix.Setns(int(originalNS.Fd()), unix.CLONE_NEWPID) == nil { // if switching back fails, keep the thread locked, so no other goroutine uses it
		runtime.UnlockOSThread()
	}
	return nil
}
