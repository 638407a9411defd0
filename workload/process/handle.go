//go:build linux

package process

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/container"
	"github.com/ganglion-mesh/ganglion/workload/pauses"
	"github.com/ganglion-mesh/ganglion/workload/program"
)

// handle is one running process of a copy. A goroutine waits for its pidfd in
// the runtime's poller; no thread does.
type handle struct {
	inst     workload.Instance
	mark     string
	begun    time.Time // zero if adopted
	pidfd    *os.File
	exited   chan workload.Exit
	gone     atomic.Bool   // set right before the exit is in exited: a next start may come
	ended    chan struct{} // closed when the exit is in exited, or by release
	driver   *Driver
	check    bool   // not a copy but a check of one
	isKeeper bool   // not a copy but the keeper of one
	cgroup   string // kept: the directory of the copy's group, which the keeper may make anew; empty: none

	init  *container.Init // of a copy that this driver has started with one
	leave func()          // of a check: takes it out of later pauses

	mu       sync.Mutex
	group    group // its tracked set is guarded by mu
	stopping bool  // a Stop is under way: leave the group its grace
	dead     bool  // the first process has ended
	retired  bool  // the group belongs to the next start
	released bool  // the driver is closed and has stopped waiting for the exit
}

// newHandle takes over pidfd.
func (d *Driver) newHandle(spec workload.Spec, n, pid, pidfd int, r run) (*handle, error) {
	st, err := program.ReadStat(pid)
	if err == nil {
		err = unix.SetNonblock(pidfd, true) // makes os.NewFile use the poller
	}
	if err != nil {
		unix.Close(pidfd)
		return nil, err
	}
	return &handle{
		inst: workload.Instance{
			Spec: spec, Start: n, Pid: pid, StartTime: st.Start, Since: r.Since,
		},
		mark:   r.Nonce,
		pidfd:  os.NewFile(uintptr(pidfd), "pidfd"),
		exited: make(chan workload.Exit, 1),
		ended:  make(chan struct{}),
		driver: d,
		group:  group{leader: pid, start: st.Start, mark: r.Nonce},
	}, nil
}

// Instance implements workload.Handle.
func (h *handle) Instance() workload.Instance { return h.inst }

// Exited implements workload.Handle.
func (h *handle) Exited() <-chan workload.Exit { return h.exited }

// over reports whether the exit has been delivered.
func (h *handle) over() bool {
	select {
	case <-h.ended:
		return true
	default:
		return false
	}
}

// release stops watching the process without delivering an exit.
func (h *handle) release() {
	h.mu.Lock()
	h.released = true
	h.mu.Unlock()
	h.pidfd.Close()
}

// retire hands the group over to the next start. It cuts short the grace period of
// a Stop in progress.
func (h *handle) retire(ctx context.Context) error {
	h.mu.Lock()
	stopping := h.stopping && !h.retired
	h.mu.Unlock()
	if stopping {
		if err := h.killGroup(ctx); err != nil {
			return err
		}
	}
	h.init.End()
	h.mu.Lock()
	h.retired = true
	h.mu.Unlock()
	return nil
}

// watch waits for the exit on a goroutine that Close joins.
func (h *handle) watch() {
	ok := h.driver.spawn(func() {
		defer close(h.ended)
		defer close(h.exited)
		defer h.pidfd.Close()
		if h.wait() {
			e, child := h.readExitAndClear()
			h.gone.Store(true)
			h.exited <- e
			runtime.Gosched() // let the receiver of the exit run before the cleanup
			if child {
				reap(h.inst.Pid)
			}
		}
	})
	if !ok {
		h.pidfd.Close()
		close(h.exited)
		close(h.ended)
	}
}

// wait returns true when the process has ended, false when released.
func (h *handle) wait() bool {
	conn, err := h.pidfd.SyscallConn()
	if err != nil {
		return false
	}
	return conn.Read(func(fd uintptr) bool { return ended(int(fd)) }) == nil
}

// readExitAndClear reads the exit. If the first process has ended by itself, it kills
// the rest of the group, which could obstruct the next start.
func (h *handle) readExitAndClear() (e workload.Exit, child bool) {
	at := time.Now()
	h.mu.Lock()
	stopping := h.stopping
	h.dead = true
	if h.group.cg == nil && !stopping {
		// The process is not reaped yet, so its group id cannot have been reused.
		_ = h.control(func(fd int) error { return signalGroup(fd, h.inst.Pid, h.inst.StartTime, syscall.SIGKILL) })
	}
	h.mu.Unlock()
	_ = h.control(func(fd int) error {
		e, child = h.driver.exits.read(fd, h.inst.Pid, h.inst.StartTime)
		return nil
	})
	e.At, e.Ran = at, at.Sub(h.begun)
	if h.begun.IsZero() {
		e.Ran = sinceStart(h.inst.StartTime)
	}
	if !stopping {
		if adopted := h.begun.IsZero(); child && (h.init != nil || adopted) { // an init ends only after that
			reap(h.inst.Pid)
			child = false
		}
		h.init.End()
		h.clear()
	}
	if !h.check && !h.isKeeper {
		e = h.explain(e, h.inst.Pid)
	}
	return e, child
}

// explain recognises a kill for memory in the exit of the copy's first process, pid.
func (h *handle) explain(e workload.Exit, pid int) workload.Exit {
	d, spec := h.driver, &h.inst.Spec
	return d.kills.Explain(e, d.cgroupName()+"/"+copyName(spec.ID), spec.Memory, pid)
}

// clearFor bounds how long a restart waits for the rest of the group to be gone.
const clearFor = 500 * time.Millisecond

// clear kills the rest of the group. With a cgroup that is one read in the usual
// case that nothing is left. Without one the search takes milliseconds, so it
// comes after the restart; its mark is not the next start's.
func (h *handle) clear() {
	if h.isKeeper {
		h.clearAfterKeeper()
		return
	}
	if h.group.cg == nil {
		if h.check {
			return // checks are frequent, and the process group is gone: not worth a search
		}
		h.driver.sweepLater(h.mark)
		return
	}
	if !h.group.cg.Populated() {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), clearFor)
	defer cancel()
	if err := h.group.end(ctx); err != nil {
		h.driver.log.Warn("kill the orphans of a copy", "copy", h.inst.Spec.ID.String(), "error", err)
	}
}

// control runs f on the pidfd, which stays open meanwhile.
func (h *handle) control(f func(fd int) error) error {
	conn, err := h.pidfd.SyscallConn()
	if err != nil {
		return err
	}
	var ferr error
	if err := conn.Control(func(fd uintptr) { ferr = f(int(fd)) }); err != nil {
		return err
	}
	return ferr
}

// Signal implements workload.Handle.
func (h *handle) Signal(sig syscall.Signal) error {
	if sig <= 0 {
		return fmt.Errorf("signal %s: %d is not a signal", h.inst.Spec.ID, sig)
	}
	err := h.control(func(fd int) error { return unix.PidfdSendSignal(fd, sig, nil, 0) })
	if err != nil {
		return fmt.Errorf("signal %s: %w", h.inst.Spec.ID, err)
	}
	return nil
}

// Stop implements workload.Handle. The signal goes to the process group of the
// first process and, once that process has ended, to the members outside of it. All
// of the group, however it has spread, has the grace to end before it is killed.
func (h *handle) Stop(ctx context.Context, sig syscall.Signal, grace time.Duration) error {
	if !h.check {
		defer h.driver.interruptPause(h.inst.Spec.ID, pauses.ErrStopped)()
	}
	h.mu.Lock()
	h.stopping = true
	if h.group.cg == nil && !h.dead && !h.released {
		_ = h.group.scan() // while the first process lives, its session identifies the members
	}
	h.mu.Unlock()
	if grace > 0 && sig > 0 && !h.over() {
		h.signalAll(sig)
		if err := h.await(ctx, sig, grace); err != nil {
			return h.stopError(err)
		}
	}
	if err := h.killGroup(ctx); err != nil {
		return h.stopError(err)
	}
	select {
	case <-h.ended:
	case <-ctx.Done():
		return h.stopError(ctx.Err())
	}
	h.mu.Lock()
	lost := h.released && !h.dead
	h.mu.Unlock()
	if lost {
		return h.stopError(ErrClosed)
	}
	h.init.End()
	h.driver.disarm(h)
	return nil
}

// signalAll signals the process group, and wakes it if it is suspended, so that it
// can handle the signal.
func (h *handle) signalAll(sig syscall.Signal) {
	_ = h.control(func(fd int) error {
		err := signalGroup(fd, h.inst.Pid, h.inst.StartTime, sig)
		return errors.Join(err, signalGroup(fd, h.inst.Pid, h.inst.StartTime, syscall.SIGCONT))
	})
}

func (h *handle) stopError(err error) error {
	return fmt.Errorf("stop %s: %w", h.inst.Spec.ID, err)
}

// await gives the group up to grace to end by itself. Its error is ctx's. Workers outside of the
// process group get sig only after the first process, which may stop them in its own order.
func (h *handle) await(ctx context.Context, sig syscall.Signal, grace time.Duration) error {
	inTime, cancel := context.WithTimeout(ctx, grace)
	defer cancel()
	select {
	case <-h.ended: // the usual case needs no polling
	case <-inTime.Done():
		return ctx.Err()
	}
	h.mu.Lock()
	if !h.retired && !h.released {
		h.group.signalDetached(sig)
	}
	h.mu.Unlock()
	_ = poll(inTime, func() (bool, error) {
		alive, err := h.groupAlive()
		return !alive, err
	})
	return ctx.Err()
}

func (h *handle) groupAlive() (bool, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.alive()
}

// alive is called with mu held.
func (h *handle) alive() (bool, error) {
	if h.retired || h.released {
		return false, nil
	}
	return h.group.alive()
}

// killGroup kills until nothing of the group runs.
func (h *handle) killGroup(ctx context.Context) error {
	return poll(ctx, func() (bool, error) {
		h.mu.Lock()
		defer h.mu.Unlock()
		if alive, err := h.alive(); err != nil || !alive {
			return err == nil, err
		}
		return false, h.group.kill()
	})
}
