//go:build linux

package systemd

import (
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

	"github.com/ganglion-mesh/ganglion/internal/pid1"
	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/pauses"
)

const sigkill = int32(syscall.SIGKILL)

// confirmAfter is how long a unit may take from "failed" to its restart before the
// driver asks whether it has ended.
const confirmAfter = 100 * time.Millisecond

// exitBuffer is how many exits wait for a reader. With more, the oldest are
// dropped: the copy's current state matters more.
const exitBuffer = 64

// handle is one unit: one process of a copy and those that PID 1 has started
// after it.
type handle struct {
	d       *Driver
	unit    string
	spec    workload.Spec
	exited  chan workload.Exit
	ended   chan struct{} // closed when the unit is over, or by release
	started chan string   // the result of the start job

	keptCopy atomic.Pointer[workload.Instance] // the last start by the unit's keeper; nil: it has none

	mu       sync.Mutex // guards the fields below
	track    tracker
	inst     workload.Instance
	stopping bool // a Stop is under way: leave the group its grace
	finished bool
	kept     bool // the unit has ended, and PID 1 keeps it until collect
	released bool // finished without a known exit
}

func (d *Driver) newHandle(unit string, spec workload.Spec, n int) *handle {
	return &handle{
		d: d, unit: unit, spec: spec,
		track:   tracker{first: n, heals: spec.SelfHeal, cleans: spec.Settings.RuntimeDir != ""},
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

// over reports whether the last exit has been delivered.
func (h *handle) over() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.finished
}

// begin records the process whose exec has just succeeded. PID 1 normally
// announces the process before the end of the job; otherwise begin asks for it.
func (h *handle) begin(ctx context.Context) error {
	h.mu.Lock()
	known := h.track.svc.lastPID != 0
	h.mu.Unlock()
	if !known {
		props, err := h.d.bus.getAll(ctx, h.unit, pid1.Service)
		if err != nil {
			return err
		}
		h.properties(pid1.Service, props)
	}
	h.keepQuota()
	h.mu.Lock()
	defer h.mu.Unlock()
	h.track.begin()
	h.setInstance(h.track.cur, h.track.start())
	// The unit may have ended already.
	h.seeUnit(h.track.unit, time.Now())
	return nil
}

// seeUnit processes a new state of the unit. The caller holds the lock.
func (h *handle) seeUnit(u unitState, now time.Time) {
	if r := h.track.seeUnit(u, now); r != nil {
		h.report(*r)
	}
	if u.exited() && !h.stopping {
		h.d.spawn(h.killOrphans)
	}
	if h.track.uncertain() {
		h.d.spawn(h.confirmEnd)
	}
	if h.track.hasOrphans() && !h.stopping {
		h.d.spawn(h.killOrphans)
	}
}

// confirmEnd asks PID 1 whether the unit has ended. Normally PID 1 unloads an ended
// unit and signals that, but not while something else refers to the unit.
func (h *handle) confirmEnd() {
	timer := time.NewTimer(confirmAfter)
	defer timer.Stop()
	select {
	case <-h.ended:
		return
	case <-h.d.bus.closed:
		return
	case <-timer.C:
	}
	props, err := h.d.bus.getAll(context.Background(), h.unit, pid1.Unit)
	if err != nil {
		return // the connection has ended; the next one reads every unit
	}
	u := unitStateOf(props)
	h.mu.Lock()
	defer h.mu.Unlock()
	if u.missing || (u.over() && h.track.uncertain() && u.changedUSec == h.track.unit.changedUSec) {
		h.endLocked()
	}
}

// endLocked delivers the unit's last exit. The caller holds the lock.
func (h *handle) endLocked() {
	if r := h.track.end(time.Now()); r != nil {
		h.report(*r)
	}
}

// setInstance sets the current instance. The caller holds the lock.
func (h *handle) setInstance(p proc, start int) {
	h.inst = workload.Instance{Spec: h.spec, Start: start, Pid: int(p.pid), StartTime: startTime(int(p.pid)), Since: sinceUSec(p.startUSec)}
	if err := denySwap(h.unit, int(p.pid), h.spec.Memory); err != nil {
		h.d.log.Warn("the memory limit of a copy does not hold for swap", "unit", h.unit, "error", err)
	}
	if !h.spec.SelfHeal {
		return
	}
	// Prepare the start number for a restart by PID 1.
	if err := h.d.dirs.writeEnv(h.unit, h.d.environ(h.spec, h.d.dirs.login(h.spec), start+1)); err != nil {
		h.d.log.Warn("environment of the next start", "unit", h.unit, "error", err)
	}
}

// properties implements watcher.
func (h *handle) properties(iface string, props map[string]dbus.Variant) {
	h.mu.Lock()
	defer h.mu.Unlock()
	now := time.Now()
	switch iface {
	case pid1.Service:
		h.track.seeService(serviceOf(props), now)
	case pid1.Unit:
		h.seeUnit(unitStateOf(props), now)
	}
}

// report passes an exit on. The caller holds the lock.
func (h *handle) report(r report) {
	if r.exit.OOM.Killed {
		r.exit.OOM.Limit = h.spec.Memory // unless the kernel's log knows better
	}
	if h.spec.Lease == nil { // else the process is a keeper, whose handle reports the exit
		r.exit = h.d.kills.Explain(r.exit, h.unit, h.spec.Memory, h.inst.Pid)
	}
	if r.successor.pid == 0 {
		h.finishLocked(&r.exit)
		return
	}
	h.setInstance(r.successor, r.start)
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
		if h.kept = h.spec.Once || h.spec.MayEnd; !h.kept {
			h.d.dirs.forget(h.unit)
		}
	}
	h.d.bus.unwatch(h.unit)
	close(h.exited)
	close(h.ended)
}

// jobDone implements watcher. Only the first job is the start job.
func (h *handle) jobDone(result string) {
	select {
	case h.started <- result:
	default:
	}
}

// removed implements watcher: PID 1 has unloaded the unit. All earlier signals
// have been delivered.
func (h *handle) removed() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.track.cur.pid == 0 {
		h.jobDone("removed") // a start that left nothing
		return
	}
	h.endLocked()
}

// service returns the last known state of the unit's process.
func (h *handle) service() service {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.track.svc
}

// killOrphans ends the rest of a copy whose first process has ended by itself,
// so that nothing of it stands in the way of the next start.
func (h *handle) killOrphans() {
	ctx, cancel := context.WithTimeout(context.Background(), endTimeout)
	defer cancel()
	if err := h.d.bus.kill(ctx, h.unit, "all", sigkill); err != nil && !h.over() {
		h.d.log.Debug("kill the orphans of a copy", "unit", h.unit, "error", err)
	}
}

// Signal implements workload.Handle.
func (h *handle) Signal(sig syscall.Signal) error {
	if sig <= 0 {
		return fmt.Errorf("signal %s: %d is not a signal", h.spec.ID, sig)
	}
	if h.over() {
		return fmt.Errorf("signal %s: %w", h.spec.ID, os.ErrProcessDone)
	}
	ctx, cancel := context.WithTimeout(context.Background(), pid1.Answers)
	defer cancel()
	if err := h.d.bus.kill(ctx, h.unit, "main", int32(sig)); err != nil {
		return fmt.Errorf("signal %s: %w", h.spec.ID, err)
	}
	return nil
}

// Stop implements workload.Handle. PID 1 is asked to stop the unit. From then on
// it restarts nothing, and it sends the signal to all processes of the copy. The
// agent enforces the grace period.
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
	if h.over() {
		return nil
	}
	gentle := grace > 0 && sig > 0
	if gentle && (sig != unitStopSignal || grace >= unitStopTime) {
		restore, err := h.d.bus.changeStopRule(ctx, h.unit, sig, grace)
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

// killAll kills until the unit is over: a process may be forking.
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

// startTime is field 22 of /proc/PID/stat; 0 if the process is gone.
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
