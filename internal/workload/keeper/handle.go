//go:build linux

package keeper

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/bootclock"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// Process lets a Handle wait for or kill a lease keeper, the parent process that supervises a singleton copy. Each driver
// implements it.
type Process interface {
	// Ended returns a channel that is closed when the lease keeper process and all of the copy's processes have exited. It
	// is also closed when the driver stops watching them.
	Ended() <-chan struct{}
	// Released reports whether the Ended channel was closed because the driver stopped watching, and left the processes
	// running. Call it only after that channel is closed.
	Released() bool
	// End kills the lease keeper process and all of the copy's processes, and waits until they are gone.
	End(ctx context.Context) error
}

// HandleConfig configures a Handle.
type HandleConfig struct {
	Spec   workload.Spec
	Client *Client
	// Watch is the stream of status updates from the lease keeper process. It must be opened before the copy is started or
	// adopted, so that no exit is missed. Run closes it.
	Watch   *Watch
	Process Process
	// Began is called each time the lease keeper process has restarted the copy on its own. The argument describes the new
	// run.
	Began func(workload.Instance)
	// Explain is an optional callback that lets the driver add details to the exit status of a process, such as that it was
	// OOM-killed.
	Explain func(e workload.Exit, pid int) workload.Exit
}

// Handle controls a singleton copy through its lease keeper, the parent process that stops the copy when the lease expires.
// It implements workload.Handle and workload.Leased. Its Run method keeps it up to date.
type Handle struct {
	cfg    HandleConfig
	exited chan workload.Exit
	ended  chan struct{} // closed after the last exit status was delivered, or when the driver is closed

	mu       sync.Mutex // guards the fields below
	inst     workload.Instance
	last     Status
	released bool
}

// exitBuffer is how many exits a Handle buffers for its reader. With more, the oldest are dropped.
const exitBuffer = 64

// NewHandle returns a handle with the given initial status. The caller must then call its Run method.
func NewHandle(cfg HandleConfig, st Status) *Handle {
	h := &Handle{cfg: cfg, exited: make(chan workload.Exit, exitBuffer), ended: make(chan struct{})}
	h.inst, h.last = h.instance(st), st
	return h
}

// instance returns the copy that a status describes.
func (h *Handle) instance(st Status) workload.Instance {
	spec, lease := h.cfg.Spec, st.Lease
	spec.Lease = &lease
	return workload.Instance{
		Spec: spec, Start: st.Start, Pid: st.Pid, StartTime: st.StartTime,
		Since: time.Now().Add(st.Began - bootclock.Now()),
	}
}

// Instance implements workload.Handle.
func (h *Handle) Instance() workload.Instance {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.inst
}

// Exited implements workload.Handle.
func (h *Handle) Exited() <-chan workload.Exit { return h.exited }

// Lease implements workload.Leased.
func (h *Handle) Lease() workload.Lease {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.last.Lease
}

// reconnectDelay is how long a Handle waits before it reopens a broken status connection.
const reconnectDelay = 20 * time.Millisecond

// lastStatusTimeout limits the time for reading the final status after the lease keeper process has exited. That status is
// already in the socket buffer, so the limit matters only if the agent is starved of CPU.
const lastStatusTimeout = 5 * time.Second

// Run reads status updates from the lease keeper process and applies them to the handle. It returns when that process and
// the copy have exited, or when the driver stops watching them. Call it exactly once.
func (h *Handle) Run() {
	ctx, cancel := context.WithCancel(context.Background())
	var end sync.WaitGroup
	end.Go(func() {
		defer cancel()
		<-h.cfg.Process.Ended()
		if h.cfg.Process.Released() {
			return
		}
		select { // allow time to read the final status that is still in the socket
		case <-time.After(lastStatusTimeout):
		case <-ctx.Done():
		}
	})

	for watch := h.cfg.Watch; ; {
		if watch != nil {
			_ = watch.Follow(ctx, h.handleStatus)
			watch.Close()
		}
		select {
		case <-h.cfg.Process.Ended():
			cancel()
			end.Wait()
			h.finish()
			return
		case <-time.After(reconnectDelay):
		}
		watch, _ = h.cfg.Client.Watch(ctx)
	}
}

// handleStatus applies a status update from the lease keeper process. It returns true if the copy has exited and is waiting
// to be restarted. That cancels the pending restart, and the agent restarts the copy instead, because only the agent knows
// the app's restart policy.
func (h *Handle) handleStatus(st Status) (agentWillRestart bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if st.Start < h.last.Start {
		return false
	}
	h.last = st

	if st.Start > h.inst.Start && st.Pid != 0 {
		e := workload.Exit{At: time.Now()}
		if st.Last.Start == h.inst.Start {
			e = h.explainExit(exitOf(st.Last))
		}
		h.inst = h.instance(st)
		next := h.inst
		e.Successor = &next
		workload.DeliverExit(h.exited, e)
		if h.cfg.Began != nil {
			h.cfg.Began(next)
		}
	}
	if st.Pid != 0 {
		lease := st.Lease
		h.inst.Spec.Lease = &lease
	}
	return st.Delayed
}

func exitOf(e ExitStatus) workload.Exit {
	return workload.Exit{Known: true, Code: e.Code, Signal: e.Signal, Ran: e.Ran, Fenced: e.Fenced, At: time.Now()}
}

// explainExit lets the driver add details, such as an OOM kill, to the exit of the current instance. The caller holds
// the lock.
func (h *Handle) explainExit(e workload.Exit) workload.Exit {
	if h.cfg.Explain == nil {
		return e
	}
	return h.cfg.Explain(e, h.inst.Pid)
}

// finish delivers the copy's final exit status and closes the handle's channels. If no exit was reported, it assumes
// SIGKILL. In that case the lease keeper process died together with the copy, killed from outside or by its watchdog timer
// when the lease expired.
func (h *Handle) finish() {
	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case h.cfg.Process.Released():
		h.released = true
	case h.last.Last.Start >= h.inst.Start:
		workload.DeliverExit(h.exited, h.explainExit(exitOf(h.last.Last)))
	default:
		workload.DeliverExit(h.exited, h.explainExit(workload.Exit{
			Known: true, Signal: syscall.SIGKILL, Fenced: bootclock.Now() >= h.last.Lease.Deadline,
			At: time.Now(), Ran: time.Since(h.inst.Since),
		}))
	}
	close(h.exited)
	close(h.ended)
}

func (h *Handle) hasEnded() bool {
	select {
	case <-h.ended:
		return true
	default:
		return false
	}
}

// Timeouts for a lease keeper process that may be stuck. It normally has answerTimeout to answer a request. For a stop
// request it has up to slowAnswerTimeout, so that an overloaded host does not cut the copy's grace period short. After the
// grace period it has exitTimeout to exit. If it misses a timeout during a stop, it is killed together with the copy.
const (
	answerTimeout     = time.Second
	slowAnswerTimeout = 3 * time.Second
	exitTimeout       = 2 * time.Second
)

// Extend implements workload.Leased.
func (h *Handle) Extend(ctx context.Context, fencingToken uint64, leaseDeadline time.Duration) error {
	if h.hasEnded() {
		return fmt.Errorf("extend lease of %s: its keeper has ended", h.cfg.Spec.ID)
	}
	st, err := h.cfg.Client.Extend(ctx, fencingToken, leaseDeadline)
	if err != nil {
		return fmt.Errorf("extend lease of %s: %w", h.cfg.Spec.ID, err)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if st.Lease.Deadline >= h.last.Lease.Deadline {
		h.last.Lease = st.Lease
	}
	return nil
}

// Freeze suspends (true) or resumes (false) automatic restarts of the copy. It implements workload.Freezable.
func (h *Handle) Freeze(ctx context.Context, suspendRestarts bool) error {
	if h.hasEnded() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	if _, err := h.cfg.Client.SuspendRestarts(ctx, suspendRestarts); err != nil {
		return fmt.Errorf("freeze restarts of %s: %w", h.cfg.Spec.ID, err)
	}
	return nil
}

// Signal implements workload.Handle.
func (h *Handle) Signal(sig syscall.Signal) error {
	if sig <= 0 {
		return fmt.Errorf("signal %s: %d is not a signal", h.cfg.Spec.ID, sig)
	}
	if h.hasEnded() {
		return fmt.Errorf("signal %s: %w", h.cfg.Spec.ID, os.ErrProcessDone)
	}
	ctx, cancel := context.WithTimeout(context.Background(), slowAnswerTimeout)
	defer cancel()
	if _, err := h.cfg.Client.Signal(ctx, sig); err != nil {
		return fmt.Errorf("signal %s: %w", h.cfg.Spec.ID, err)
	}
	return nil
}

// Stop implements workload.Handle. It asks the copy's parent, the lease keeper process, to stop the copy with the full grace
// period. If that process does not answer or exit in time, Stop kills it and all of the copy's processes.
func (h *Handle) Stop(ctx context.Context, sig syscall.Signal, grace time.Duration) error {
	if err := h.stop(ctx, sig, grace); err != nil {
		return fmt.Errorf("stop %s: %w", h.cfg.Spec.ID, err)
	}
	return nil
}

func (h *Handle) stop(ctx context.Context, sig syscall.Signal, grace time.Duration) error {
	if h.hasEnded() {
		return h.errIfReleased()
	}

	asked, cancel := context.WithTimeout(ctx, max(answerTimeout, min(grace, slowAnswerTimeout)))
	_, err := h.cfg.Client.Stop(asked, sig, grace)
	cancel()
	if err == nil {
		t := time.NewTimer(grace + exitTimeout)
		defer t.Stop()
		select {
		case <-h.ended:
			return h.errIfReleased()
		case <-ctx.Done():
			return ctx.Err()
		case <-t.C:
		}
	}

	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err := h.cfg.Process.End(ctx); err != nil {
		return err
	}
	select {
	case <-h.ended:
		return h.errIfReleased()
	case <-ctx.Done():
		return ctx.Err()
	}
}

// errIfReleased returns an error if the handle ended only because the driver was closed.
func (h *Handle) errIfReleased() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.released {
		return errors.New("the driver is closed")
	}
	return nil
}
