//go:build linux

package systemd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/godbus/dbus/v5"

	"github.com/ganglion-mesh/ganglion/internal/lib/pid1"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/pauses"
)

const sigkill = int32(syscall.SIGKILL)

// confirmAfter is how long the driver waits for a stopped unit to be restarted, before it asks PID 1 whether the unit has
// ended for good.
const confirmAfter = 100 * time.Millisecond

// exitBuffer is how many exits a handle buffers for its reader. With more, the oldest are dropped: the copy's current
// state matters more.
const exitBuffer = 64

// handle implements workload.Handle for one unit: the first process of a copy, and each restart of it by PID 1.
type handle struct {
	d       *Driver
	unit    string
	spec    workload.Spec
	exited  chan workload.Exit
	ended   chan struct{} // closed when the unit has ended, or the driver stops watching it
	started chan string   // the result of the start job

	// For a singleton, the copy's current process; the unit's main process is then only its supervisor. It is nil for other
	// copies.
	singletonInstance atomic.Pointer[workload.Instance]

	mu          sync.Mutex // guards the fields below
	track       exitTracker
	inst        workload.Instance
	stopping    bool // a Stop is under way, so remaining processes get their grace period
	finished    bool
	staysLoaded bool // the unit has ended, and stays loaded until unloadEndedUnit
	released    bool // the driver stopped watching before the unit had ended
}

func (d *Driver) newHandle(unit string, spec workload.Spec, n int) *handle {
	return &handle{
		d: d, unit: unit, spec: spec,
		track:   exitTracker{firstStartNumber: n, selfHeals: spec.SelfHeal, hasRuntimeDir: spec.Settings.RuntimeDir != ""},
		inst:    workload.Instance{Spec: spec, Start: n},
		exited:  make(chan workload.Exit, exitBuffer),
		ended:   make(chan struct{}),
		started: make(chan string, 1),
	}
}

// Instance implements workload.Handle.
func (h *handle) Instance() workload.Instance {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.inst
}

// Exited implements workload.Handle.
func (h *handle) Exited() <-chan workload.Exit { return h.exited }

// hasEnded reports whether the unit's last exit has been delivered, or the handle was released.
func (h *handle) hasEnded() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.finished
}

// recordFirstProcess records the process whose exec has just succeeded. PID 1 normally announces the process before the
// start job ends; otherwise the unit's properties are read.
func (h *handle) recordFirstProcess(ctx context.Context) error {
	h.mu.Lock()
	known := h.track.svc.lastPID != 0
	h.mu.Unlock()
	if !known {
		props, err := h.d.bus.unitProperties(ctx, h.unit, pid1.Service)
		if err != nil {
			return err
		}
		h.onPropertiesChanged(pid1.Service, props)
	}

	h.writeCPUQuotaDropIn()
	h.mu.Lock()
	defer h.mu.Unlock()
	h.track.begin()
	h.setCurrentProcess(h.track.cur, h.track.startNumber())
	// The unit may have ended already.
	h.observeUnitState(h.track.unit, time.Now())
	return nil
}

// observeUnitState processes a new state of the unit. The caller holds the lock.
func (h *handle) observeUnitState(u unitState, now time.Time) {
	if r := h.track.observeUnitState(u, now); r != nil {
		h.deliverExit(*r)
	}
	if u.exited() && !h.stopping {
		h.d.goUnlessClosed(h.killOrphans)
	}
	if h.track.mayHaveEnded() {
		h.d.goUnlessClosed(h.confirmUnitEnded)
	}
	if h.track.hasOrphans() && !h.stopping {
		h.d.goUnlessClosed(h.killOrphans)
	}
}

// confirmUnitEnded asks PID 1 whether the unit has ended. Normally PID 1 unloads an ended
// unit and signals that, but not while something else refers to the unit.
func (h *handle) confirmUnitEnded() {
	timer := time.NewTimer(confirmAfter)
	defer timer.Stop()
	select {
	case <-h.ended:
		return
	case <-h.d.bus.closed:
		return
	case <-timer.C:
	}

	props, err := h.d.bus.unitProperties(context.Background(), h.unit, pid1.Unit)
	if err != nil {
		return // the connection is lost; all units are read again after the reconnect
	}
	u := unitStateOf(props)
	h.mu.Lock()
	defer h.mu.Unlock()
	if u.missing || (u.isStopped() && h.track.mayHaveEnded() && u.changedUSec == h.track.unit.changedUSec) {
		h.deliverLastExitLocked()
	}
}

// deliverLastExitLocked delivers the unit's last exit. The caller holds the lock.
func (h *handle) deliverLastExitLocked() {
	if r := h.track.end(time.Now()); r != nil {
		h.deliverExit(*r)
	}
}

// setCurrentProcess sets the current instance. The caller holds the lock.
func (h *handle) setCurrentProcess(p processID, startNumber int) {
	h.inst = workload.Instance{Spec: h.spec, Start: startNumber, Pid: int(p.pid), StartTime: startTime(int(p.pid)), Since: monotonicToWall(p.startUSec)}
	if err := denySwap(h.unit, int(p.pid), h.spec.Memory); err != nil {
		h.d.log.Warn("the memory limit of a copy does not hold for swap", "unit", h.unit, "error", err)
	}
	if !h.spec.SelfHeal {
		return
	}
	// Write the next value of the start counter, GANGLION_START, to the environment file now. systemd may restart the copy
	// without involving the agent.
	if err := h.d.dirs.writeEnv(h.unit, h.d.environ(h.spec, h.d.dirs.localLogin(h.spec), startNumber+1)); err != nil {
		h.d.log.Warn("environment of the next start", "unit", h.unit, "error", err)
	}
}

// onPropertiesChanged implements unitWatcher.
func (h *handle) onPropertiesChanged(iface string, props map[string]dbus.Variant) {
	h.mu.Lock()
	defer h.mu.Unlock()
	now := time.Now()
	switch iface {
	case pid1.Service:
		h.track.observeServiceState(serviceStateOf(props), now)
	case pid1.Unit:
		h.observeUnitState(unitStateOf(props), now)
	}
}

// deliverExit sends an exit status to the Exited channel. Unless systemd has restarted the copy, it then closes the channel
// and stops watching the unit. The caller holds the lock.
func (h *handle) deliverExit(r exitReport) {
	if r.exit.OOM.Killed {
		r.exit.OOM.Limit = h.spec.Memory // assume the copy's own limit, unless the kernel's log shows otherwise
	}
	if h.spec.Lease == nil { // for a singleton, keeper.Handle does the OOM check instead
		r.exit = h.d.oomLog.Explain(r.exit, h.unit, h.spec.Memory, h.inst.Pid)
	}

	if r.successor.pid == 0 {
		h.finishLocked(&r.exit)
		return
	}
	h.setCurrentProcess(r.successor, r.startNumber)
	next := h.inst
	r.exit.Successor = &next
	workload.DeliverExit(h.exited, r.exit)
}

// release stops watching the unit without delivering an exit.
func (h *handle) release() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.released = !h.finished
	h.finishLocked(nil)
}

func (h *handle) finishLocked(last *workload.Exit) {
	if h.finished {
		return
	}
	h.finished = true
	if last != nil {
		workload.DeliverExit(h.exited, *last)
		if h.staysLoaded = h.spec.Once || h.spec.MayEnd; !h.staysLoaded {
			h.d.dirs.removeUnitFiles(h.unit)
		}
	}
	h.d.bus.unwatch(h.unit)
	close(h.exited)
	close(h.ended)
}

// onJobDone implements unitWatcher. Only the first job is the start job.
func (h *handle) onJobDone(result string) {
	select {
	case h.started <- result:
	default:
	}
}

// onUnitRemoved implements unitWatcher: PID 1 has unloaded the unit. All earlier signals
// have been delivered.
func (h *handle) onUnitRemoved() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.track.cur.pid == 0 {
		h.onJobDone("removed") // the start failed before there was a process
		return
	}
	h.deliverLastExitLocked()
}

// lastServiceState returns the last known state of the unit's process.
func (h *handle) lastServiceState() serviceState {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.track.svc
}

// killOrphans kills the remaining processes of a copy whose main process has exited by itself, so that they cannot block
// the next start.
func (h *handle) killOrphans() {
	ctx, cancel := context.WithTimeout(context.Background(), endTimeout)
	defer cancel()
	if err := h.d.bus.kill(ctx, h.unit, "all", sigkill); err != nil && !h.hasEnded() {
		h.d.log.Debug("kill the orphans of a copy", "unit", h.unit, "error", err)
	}
}

// Signal implements workload.Handle.
func (h *handle) Signal(sig syscall.Signal) error {
	if sig <= 0 {
		return fmt.Errorf("signal %s: %d is not a signal", h.spec.ID, sig)
	}
	if h.hasEnded() {
		return fmt.Errorf("signal %s: %w", h.spec.ID, os.ErrProcessDone)
	}
	ctx, cancel := context.WithTimeout(context.Background(), pid1.CallTimeout)
	defer cancel()
	if err := h.d.bus.kill(ctx, h.unit, "main", int32(sig)); err != nil {
		return fmt.Errorf("signal %s: %w", h.spec.ID, err)
	}
	return nil
}

// Stop implements workload.Handle. It asks systemd to stop the unit, which sends the signal to all of the copy's processes
// and disables automatic restarts. The agent itself kills the processes when the grace period is over.
func (h *handle) Stop(ctx context.Context, sig syscall.Signal, grace time.Duration) error {
	defer h.d.interruptPause(h.spec.ID, pauses.ErrStopped)()
	h.mu.Lock()
	h.stopping = true
	h.mu.Unlock()
	if err := h.stop(ctx, sig, grace); err != nil {
		return fmt.Errorf("stop %s: %w", h.spec.ID, err)
	}
	return nil
}

func (h *handle) stop(ctx context.Context, sig syscall.Signal, grace time.Duration) error {
	if h.hasEnded() {
		return nil
	}

	gentle, known := grace > 0 && sig > 0, h.spec.Settings.Stop
	if gentle && (sig != cmp.Or(known.Signal, unitStopSignal) || grace >= unitStopTime && grace > known.Grace) {
		restore, err := h.d.bus.overrideStopSignalAndTimeout(ctx, h.unit, sig, grace)
		if err != nil {
			return err
		}
		defer restore()
	}

	if err := h.d.bus.stopUnit(ctx, h.unit); err != nil {
		return err
	}
	if gentle {
		inTime, cancel := context.WithTimeout(ctx, grace)
		defer cancel()
		select {
		case <-h.ended:
			return nil
		case <-inTime.Done():
			if err := ctx.Err(); err != nil {
				return err
			}
		}
	}
	return h.killAll(ctx)
}

// killAll sends SIGKILL repeatedly until the unit has ended, because a process may be forking.
func (h *handle) killAll(ctx context.Context) error {
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	for {
		err := h.d.bus.kill(ctx, h.unit, "all", sigkill)
		select {
		case <-h.ended:
			return nil
		case <-ctx.Done():
			return errors.Join(ctx.Err(), err)
		case <-tick.C:
		}
	}
}

// startTime returns the start time of a process (field 22 of /proc/PID/stat), or 0 if the process is gone.
func startTime(pid int) uint64 {
	b, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	if err != nil {
		return 0
	}
	// The name in parentheses may hold anything.
	_, rest, _ := strings.Cut(string(b[max(strings.LastIndexByte(string(b), ')'), 0):]), " ")
	fields := strings.Fields(rest)
	if len(fields) < 20 {
		return 0
	}
	n, _ := strconv.ParseUint(fields[19], 10, 64)
	return n
}

// ownerOf returns the user and group of a process.
func ownerOf(pid int) (uid, gid int, ok bool) {
	info, err := os.Stat("/proc/" + strconv.Itoa(pid))
	if err != nil {
		return 0, 0, false
	}
	st, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return 0, 0, false
	}
	return int(st.Uid), int(st.Gid), true
}
