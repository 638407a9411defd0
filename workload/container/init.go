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

// Init is the init process (PID 1) of one start of a container, whose program then runs as PID 2. It is a child of the
// process that has started the copy, and exits by itself after the copy's last process.
type Init struct {
	pidfd int
	once  sync.Once
}

// Init returns the init of the last start, or nil if the copy has none.
func (n *Namespace) Init() *Init {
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
		_ = unix.PidfdSendSignal(i.pidfd, unix.SIGKILL, nil, 0) // it may have ended
		if n, _ := unix.Poll([]unix.PollFd{{Fd: int32(i.pidfd), Events: unix.POLLIN}}, int(endWait.Milliseconds())); n > 0 {
			i.reap()
		} else {
			go i.reap() // the kernel ends it in any case
		}
	})
}

func (i *Init) reap() {
	for errors.Is(unix.Waitid(unix.P_PIDFD, i.pidfd, nil, unix.WEXITED, nil), unix.EINTR) {
		continue
	}
	unix.Close(i.pidfd)
}

// Release leaves the init running, for the next agent. That agent may start in this same process, so the init is still
// reaped when it exits. Release may be called on nil, and after End.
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
	rest := &spawn.Script{}
	rest.Append(n.processScript)
	addParentDeathSignal(rest, proc)
	// Scripts read the environment of process 1. Without the agent's variables no driver takes it for the program.
	env := slices.DeleteFunc(slices.Clone(proc.Env), func(kv string) bool { return strings.HasPrefix(kv, "GANGLION_") })
	if err := s.AddInit(rest, env); err != nil {
		return 0, -1, fmt.Errorf("%w; allow that with the sysctl vm.memfd_noexec, or leave out run.init", err)
	}

	first, target, err := s.Start(spawn.Attr{NewPID: true, Cgroup: proc.Cgroup})
	if err != nil {
		return 0, -1, err
	}

	init := &Init{pidfd: target}
	if pid, pidfd, err = n.plan.join(target, n.processScript, proc); err != nil {
		if proc.Sibling == nil { // a sibling that has failed must outlive the launcher
			init.End()
		}
		return 0, -1, err
	}
	n.init = init
	n.holdLatest(first)
	return pid, pidfd, nil
}

// inPIDNamespace calls start while new children of the calling thread go into the PID namespace of the process pidfd. A
// dedicated thread would be slower, and its end would kill a child that has a parent death signal.
func inPIDNamespace(pidfd int, start func()) error {
	own, err := os.Open("/proc/self/ns/pid")
	if err != nil {
		return err
	}
	defer own.Close()
	runtime.LockOSThread()
	if err := unix.Setns(pidfd, unix.CLONE_NEWPID); err != nil {
		runtime.UnlockOSThread()
		return os.NewSyscallError("enter the copy's PID namespace", err)
	}
	start()
	if unix.Setns(int(own.Fd()), unix.CLONE_NEWPID) == nil { // otherwise the thread stays locked, so no other goroutine gets it
		runtime.UnlockOSThread()
	}
	return nil
}
