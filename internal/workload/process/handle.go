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

	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/container"
	"github.com/ganglion-mesh/ganglion/internal/workload/pauses"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// handle is one running process of a copy. A goroutine waits for its pidfd in the Go runtime's poller, so the wait blocks no
// OS thread.
type handle struct {
	inst          workload.Instance
	runNonce      string
	begun         time.Time // when this driver started the process; zero if it was adopted
	pidfd         *os.File
	exited        chan workload.Exit
	gone          atomic.Bool   // set just before the exit status is delivered; the next start may then begin
	ended         chan struct{} // closed once the exit status is delivered, or the driver stops watching
	driver        *Driver
	isCheck       bool   // the process is a health check or an attached command
	isLeaseKeeper bool   // the process is a singleton copy's supervisor (package keeper), not the copy itself
	cgroup        string // path of a singleton copy's cgroup, which its supervising process may recreate

	init              *container.Init // the container's init process, if this driver has started one
	unregisterCommand func()          // call when the command has ended, so that pausing the copy no longer includes it

	mu       sync.Mutex
	group    processSet // all processes of this start; mu guards group.tracked
	stopping bool       // a Stop is under way, so remaining processes get their grace period
	dead     bool       // the first process has ended
	retired  bool       // the cgroup now belongs to the copy's next start, so it must not be killed
	released bool       // the driver is closed and has stopped waiting for the exit
}

// newHandle returns the handle for the process of a copy's nth start. It takes ownership of pidfd, and closes it on an
// error.
func (d *Driver) newHandle(spec workload.Spec, n, pid, pidfd int, r runRecord) (*handle, error) {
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
		runNonce: r.Nonce,
		pidfd:    os.NewFile(uintptr(pidfd), "pidfd"),
		exited:   make(chan workload.Exit, 1),
		ended:    make(chan struct{}),
		driver:   d,
		group:    processSet{scanner: &d.scanner, leader: pid, start: st.Start, nonce: r.Nonce},
	}, nil
}

// Instance implements workload.Handle.
func (h *handle) Instance() workload.Instance { return h.inst }

// Exited implements workload.Handle.
func (h *handle) Exited() <-chan workload.Exit { return h.exited }

// hasEnded reports whether the exit has been delivered, or the handle was released.
func (h *handle) hasEnded() bool {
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

// detachFromCgroup makes this handle stop using the copy's cgroup. The restarted copy will reuse the cgroup, and must not be
// killed through this old handle. If a Stop is in progress, the remaining processes are killed first, without waiting for
// the grace period.
func (h *handle) detachFromCgroup(ctx context.Context) error {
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

// watch starts a goroutine that waits for the process to exit and delivers the exit. Close waits for that goroutine.
func (h *handle) watch() {
	ok := h.driver.goUnlessClosed(func() {
		defer close(h.ended)
		defer close(h.exited)
		defer h.pidfd.Close()
		if h.waitForExit() {
			e, child := h.readExitAndKillLeftovers()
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

// waitForExit blocks until the process has ended and returns true, or until the handle is released and returns false.
func (h *handle) waitForExit() bool {
	conn, err := h.pidfd.SyscallConn()
	if err != nil {
		return false
	}
	return conn.Read(func(fd uintptr) bool { return hasExited(int(fd)) }) == nil
}

// readExitAndKillLeftovers reads the exit of the main process. If that process has ended by itself, it also kills the copy's
// other processes, which could obstruct the next start.
func (h *handle) readExitAndKillLeftovers() (e workload.Exit, child bool) {
	at := time.Now()
	h.mu.Lock()
	stopping := h.stopping
	h.dead = true
	if h.group.cg == nil && !stopping {
		// The process is not reaped yet, so its group id cannot have been reused.
		_ = h.withPidfd(func(fd int) error { return signalGroup(fd, h.inst.Pid, h.inst.StartTime, syscall.SIGKILL) })
	}
	h.mu.Unlock()

	_ = h.withPidfd(func(fd int) error {
		e, child = h.driver.exits.read(fd, h.inst.Pid, h.inst.StartTime)
		return nil
	})
	e.At, e.Ran = at, at.Sub(h.begun)
	if h.begun.IsZero() {
		e.Ran = processAge(h.inst.StartTime)
	}

	if !stopping {
		if adopted := h.begun.IsZero(); child && (h.init != nil || adopted) { // a container's init ends only after this process is reaped
			reap(h.inst.Pid)
			child = false
		}
		h.init.End()
		h.killRemaining()
	}

	if !h.isCheck && !h.isLeaseKeeper {
		e = h.explainOOM(e, h.inst.Pid)
	}
	return e, child
}

// explainOOM returns the exit status e with its OOM field set if the kernel killed the copy for lack of memory. pid is the
// copy's main process.
func (h *handle) explainOOM(e workload.Exit, pid int) workload.Exit {
	d, spec := h.driver, &h.inst.Spec
	return d.oomLog.Explain(e, d.cgroupName()+"/"+copyName(spec.ID), spec.Memory, pid)
}

// orphanKillTimeout limits how long a restart waits for the remaining processes of the last start to end.
const orphanKillTimeout = 500 * time.Millisecond

// killRemaining kills the processes that are left after the main process has exited. If the copy has a cgroup, this is cheap
// and is done at once. Otherwise it needs a slow scan of /proc, which is postponed until after the restart. The scan spares
// the restarted copy, because each run has its own NonceVar value.
func (h *handle) killRemaining() {
	if h.isLeaseKeeper {
		h.killSingletonLeftovers()
		return
	}
	if h.group.cg == nil {
		if h.isCheck {
			return // Health checks are too frequent to scan /proc for leftover processes after each one. The check's process group has already been killed.
		}
		h.driver.scheduleOrphanKill(h.runNonce)
		return
	}

	if !h.group.cg.Populated() {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), orphanKillTimeout)
	defer cancel()
	if err := h.group.killAndWait(ctx); err != nil {
		h.driver.log.Warn("kill the orphans of a copy", "copy", h.inst.Spec.ID.String(), "error", err)
	}
}

// withPidfd runs f on the pidfd, which stays open meanwhile.
func (h *handle) withPidfd(f func(fd int) error) error {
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
	err := h.withPidfd(func(fd int) error { return unix.PidfdSendSignal(fd, sig, nil, 0) })
	if err != nil {
		return fmt.Errorf("signal %s: %w", h.inst.Spec.ID, err)
	}
	return nil
}

// Stop implements workload.Handle. The signal goes to the process group of the main process and, once that process has
// ended, to the copy's processes outside of that group. All of them get the grace period before they are killed.
func (h *handle) Stop(ctx context.Context, sig syscall.Signal, grace time.Duration) error {
	if !h.isCheck {
		defer h.driver.interruptPause(h.inst.Spec.ID, pauses.ErrStopped)()
	}
	h.mu.Lock()
	h.stopping = true
	if h.group.cg == nil && !h.dead && !h.released {
		_ = h.group.scan() // scan now: members can be found by session only while the main process lives
	}
	h.mu.Unlock()

	if grace > 0 && sig > 0 && !h.hasEnded() {
		h.sendStopSignals(sig)
		if err := h.awaitGracefulExit(ctx, sig, grace); err != nil {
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
	h.driver.recordStop(h)
	return nil
}

// sendStopSignals sends the signals that begin a stop. An error means that the main process has ended.
func (h *handle) sendStopSignals(sig syscall.Signal) {
	stop := h.inst.Spec.Settings.Stop
	if stop.FirstSignal != 0 {
		_ = h.Signal(stop.FirstSignal)
	}
	if stop.MainOnly {
		_, _ = h.Signal(sig), h.Signal(syscall.SIGCONT)
	} else {
		h.signalAll(sig)
	}
}

// signalAll signals the process group, and wakes it if it is suspended, so that it
// can handle the signal.
func (h *handle) signalAll(sig syscall.Signal) {
	_ = h.withPidfd(func(fd int) error {
		err := signalGroup(fd, h.inst.Pid, h.inst.StartTime, sig)
		return errors.Join(err, signalGroup(fd, h.inst.Pid, h.inst.StartTime, syscall.SIGCONT))
	})
}

func (h *handle) stopError(err error) error {
	return fmt.Errorf("stop %s: %w", h.inst.Spec.ID, err)
}

// awaitGracefulExit waits up to grace for the copy's processes to exit. It returns only errors of ctx. Processes outside of
// the main process's group get sig only after the main process has ended, so that it can stop its workers in its own order.
func (h *handle) awaitGracefulExit(ctx context.Context, sig syscall.Signal, grace time.Duration) error {
	inTime, cancel := context.WithTimeout(ctx, grace)
	defer cancel()
	select {
	case <-h.ended: // the usual case needs no polling
	case <-inTime.Done():
		return ctx.Err()
	}
	if h.inst.Spec.Settings.Stop.MainOnly {
		return nil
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
	return h.aliveLocked()
}

// aliveLocked reports whether any process of this start runs. It is false once the cgroup belongs to the next start, or the
// driver is closed. The caller holds mu.
func (h *handle) aliveLocked() (bool, error) {
	if h.retired || h.released {
		return false, nil
	}
	return h.group.alive()
}

// killGroup kills all processes of this run of the copy, and repeats that until none is left.
func (h *handle) killGroup(ctx context.Context) error {
	return poll(ctx, func() (bool, error) {
		h.mu.Lock()
		defer h.mu.Unlock()
		if alive, err := h.aliveLocked(); err != nil || !alive {
			return err == nil, err
		}
		return false, h.group.kill()
	})
}
