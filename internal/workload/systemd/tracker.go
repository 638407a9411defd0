//go:build linux

package systemd

import (
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// serviceState is a snapshot of a unit's process, as PID 1 reports it.
type serviceState struct {
	mainPID   uint32 // 0 if no process runs
	lastPID   uint32 // pid of the last main process, even if it has ended
	code      int32  // how the process ended: CLD_EXITED, CLD_KILLED, CLD_DUMPED
	status    int32  // exit status or signal
	startUSec uint64 // start of the process, on the monotonic clock
	exitUSec  uint64 // end of the process; 0 while it runs
	restarts  uint32 // how often PID 1 has restarted this unit
	oom       bool   // PID 1 ended the unit because the kernel killed one of its processes for memory
	remains   bool   // the unit has RemainAfterExit=; D-Bus signals do not carry this field
}

const cldExited = 1 // CLD_EXITED; the other codes mean that a signal ended the process

// setupFailed reports whether the process ended before its exec.
func (s serviceState) setupFailed() bool {
	return s.code == cldExited && s.status >= firstSetupStatus && s.status <= lastSetupStatus
}

// programRan reports whether the program was executed even though systemd says that the start job failed. That happens if
// the program exits very quickly. The evidence is an exit status that is not one of systemd's setup errors, or a restart,
// which never follows a setup error.
func (s serviceState) programRan() bool {
	return s.lastPID != 0 && (s.restarts > 0 || s.exitUSec != 0 && !s.setupFailed())
}

// unitState is the state of the unit itself, as PID 1 reports it.
type unitState struct {
	active, sub string
	changedUSec uint64
	unstarted   bool // the unit has been inactive since it was loaded
	missing     bool // PID 1 knows no such unit; D-Bus signals do not carry this field
}

// isStopped reports whether the unit has stopped and PID 1 will not restart it. A unit that waits for its first start has
// not stopped. It has no time of a last change either, until a reload of PID 1 gives it one.
func (u unitState) isStopped() bool {
	if u.unstarted || u.changedUSec == 0 {
		return false
	}
	switch u.sub {
	case "dead-before-auto-restart", "failed-before-auto-restart":
		return false // systemd 254 and later: on the way to the next start
	}
	return u.active == "inactive" || u.active == "failed"
}

// exited reports whether the unit has succeeded and remains loaded to keep its
// result. Processes that the copy left may still be in it.
func (u unitState) exited() bool { return u.active == "active" && u.sub == "exited" }

// isStoppedOrExited reports whether the unit's copy has stopped running.
func (u unitState) isStoppedOrExited() bool { return u.isStopped() || u.exited() }

// processID identifies one main process of a unit, by pid and start time.
type processID struct {
	pid       uint32
	startUSec uint64
}

// exitTracker derives the exits of a copy from the unit states that PID 1 reports. It does no I/O. PID 1 may skip
// intermediate states, so an exit that was never seen is reported with an unknown status. A restarted process is reported
// only once it runs.
type exitTracker struct {
	firstStartNumber int  // how often the copy had been started, counting this unit's first process
	selfHeals        bool // PID 1 restarts the unit
	// The unit has a RuntimeDirectory=. systemd reports such a unit as stopped before it has removed the directory.
	hasRuntimeDir bool
	svc           serviceState
	unit          unitState
	cur           processID
	exit          *workload.Exit // exit of the current process, not reported yet
	finished      bool
}

// exitReport is the exit of a unit's process, with the process that PID 1 started in its place, if any.
type exitReport struct {
	exit        workload.Exit
	successor   processID // the restarted process; its pid is 0 if the unit has ended instead
	startNumber int       // how often the copy has been started, counting this restart
}

// begin records the unit's latest process as the current one, after a start or an adoption.
func (t *exitTracker) begin() {
	t.cur = processID{t.svc.lastPID, t.svc.startUSec}
	t.recordExit(time.Now())
}

// startNumber returns the start number of the unit's current process.
func (t *exitTracker) startNumber() int { return t.firstStartNumber + int(t.svc.restarts) }

// observeServiceState records a new state of the unit's process. It ignores a state that is older than the one it has. That
// can happen because the reply to a query may arrive after a newer D-Bus signal.
func (t *exitTracker) observeServiceState(s serviceState, now time.Time) {
	if s.restarts < t.svc.restarts || s.startUSec < t.svc.startUSec ||
		(s.startUSec == t.svc.startUSec && t.svc.exitUSec != 0 && s.exitUSec == 0 && t.svc.lastPID == s.lastPID) {
		return
	}
	t.svc = s
	t.recordExit(now)
}

// recordExit records the exit of the current process before a restart overwrites it.
func (t *exitTracker) recordExit(now time.Time) {
	if t.exit != nil || t.cur.pid == 0 || t.svc.exitUSec == 0 || (processID{t.svc.lastPID, t.svc.startUSec}) != t.cur {
		return
	}

	e := workload.Exit{Known: true, At: now, Ran: time.Duration(t.svc.exitUSec-t.svc.startUSec) * time.Microsecond}
	e.OOM.Killed = t.svc.oom
	switch {
	case t.svc.code != cldExited:
		e.Signal = syscall.Signal(t.svc.status)
	// systemd stopped the unit because one of its processes was OOM-killed. Report a kill, even though the main process then
	// shut down cleanly.
	case t.svc.status == 0 && t.svc.oom:
		e.Signal = syscall.SIGKILL
	default:
		e.Code = int(t.svc.status)
	}
	t.exit = &e
}

// observeUnitState processes a new state of the unit; PID 1 sends it after the state of the unit's process. It returns the exit
// to report, if any.
func (t *exitTracker) observeUnitState(u unitState, now time.Time) *exitReport {
	if t.finished || u.changedUSec < t.unit.changedUSec {
		return nil
	}
	t.unit = u
	if t.cur.pid == 0 {
		return nil // before the first start has succeeded
	}

	switch {
	case u.exited() && t.selfHeals: // report the exit of the latest process, even if its start was never seen
		if last := (processID{t.svc.lastPID, t.svc.startUSec}); last != t.cur {
			t.cur, t.exit = last, nil
			t.recordExit(now)
		}
		return t.end(now)
	case !t.selfHeals && (u.exited() || u.isStopped() && !t.hasRuntimeDir):
		return t.end(now)
	case u.active == "active" && t.svc.mainPID != 0 && (processID{t.svc.mainPID, t.svc.startUSec}) != t.cur:
		r := &exitReport{exit: t.takeExit(now), successor: processID{t.svc.mainPID, t.svc.startUSec}, startNumber: t.startNumber()}
		t.cur = r.successor
		return r
	}
	return nil
}

// end records that the unit has ended for good, and returns its last exit. Later calls return nil.
func (t *exitTracker) end(now time.Time) *exitReport {
	if t.finished {
		return nil
	}
	t.finished = true
	return &exitReport{exit: t.takeExit(now)}
}

// mayHaveEnded reports whether the unit appears stopped, but this still needs to be confirmed. systemd briefly reports
// "stopped" in two other cases: just before a restart, and while the unit's runtime directory is still to be removed.
func (t *exitTracker) mayHaveEnded() bool {
	return (t.selfHeals || t.hasRuntimeDir) && !t.finished && t.cur.pid != 0 && t.unit.isStopped()
}

func (t *exitTracker) takeExit(now time.Time) workload.Exit {
	if t.exit == nil {
		return workload.Exit{At: now}
	}
	e := *t.exit
	t.exit = nil
	return e
}

// hasOrphans reports whether the copy's main process has exited but left other processes behind. systemd waits for those
// before it restarts the unit.
func (t *exitTracker) hasOrphans() bool {
	return t.exit != nil && t.svc.mainPID == 0 && t.unit.active == "deactivating"
}
