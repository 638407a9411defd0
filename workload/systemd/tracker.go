//go:build linux

package systemd

import (
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/workload"
)

// service is a snapshot of a unit's process, as PID 1 reports it.
type service struct {
	mainPID   uint32 // 0: none runs
	lastPID   uint32 // of the last process, also when it has ended
	code      int32  // how it ended: CLD_EXITED, CLD_KILLED, CLD_DUMPED
	status    int32  // exit status or signal
	startUSec uint64 // when it was started, on the monotonic clock
	exitUSec  uint64 // when it ended; 0: it has not
	restarts  uint32 // by PID 1, of this unit
	oom       bool   // PID 1 ended the unit because the kernel killed one of its processes for memory
	remains   bool   // PID 1 keeps the unit after it ends; not included in signals
}

const cldExited = 1 // the other codes mean a signal

// setupFailed reports whether the process ended before its exec.
func (s service) setupFailed() bool {
	return s.code == cldExited && s.status >= firstSetupStatus && s.status <= lastSetupStatus
}

// ran reports whether the program of a failed start job did run: it ended so soon
// that PID 1 saw the exit before the exec. A restart also proves that, because PID
// 1 does not restart after a failed setup.
func (s service) ran() bool {
	return s.lastPID != 0 && (s.restarts > 0 || s.exitUSec != 0 && !s.setupFailed())
}

// unitState is the state of the unit itself, as PID 1 reports it.
type unitState struct {
	active, sub string
	changedUSec uint64
	missing     bool // PID 1 knows no such unit; not included in signals
}

// over reports whether the unit has stopped and PID 1 will not restart it. A unit
// that has never changed its state is about to start.
func (u unitState) over() bool {
	if u.changedUSec == 0 {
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

// ended reports whether the unit's copy has stopped running.
func (u unitState) ended() bool { return u.over() || u.exited() }

// proc is one process of a unit.
type proc struct {
	pid       uint32
	startUSec uint64
}

// tracker turns the states that PID 1 reports into the exits of a copy. It is
// pure. PID 1 sends states, not changes, and may skip some: an exit that was never
// seen is reported as unknown, and a successor is reported only once it runs.
type tracker struct {
	first    int  // start number of the unit's first process
	heals    bool // PID 1 restarts it
	cleans   bool // it has a runtime directory, which PID 1 removes after it has announced the end
	svc      service
	unit     unitState
	cur      proc
	exit     *workload.Exit // of cur, not reported yet
	finished bool
}

// report is an exit to pass on; with a successor if there is one.
type report struct {
	exit      workload.Exit
	successor proc // pid 0: none, and the unit is over
	start     int  // of the successor
}

// begin notes the process of the unit's first start.
func (t *tracker) begin() {
	t.cur = proc{t.svc.lastPID, t.svc.startUSec}
	t.seeExit(time.Now())
}

// start is the number of the process that runs now.
func (t *tracker) start() int { return t.first + int(t.svc.restarts) }

// seeService processes a new state of the process. It drops a stale one: a reply
// that a signal has overtaken.
func (t *tracker) seeService(s service, now time.Time) {
	if s.restarts < t.svc.restarts || s.startUSec < t.svc.startUSec ||
		(s.startUSec == t.svc.startUSec && t.svc.exitUSec != 0 && s.exitUSec == 0 && t.svc.lastPID == s.lastPID) {
		return
	}
	t.svc = s
	t.seeExit(now)
}

// seeExit records the exit of the current process before a restart overwrites it.
func (t *tracker) seeExit(now time.Time) {
	if t.exit != nil || t.cur.pid == 0 || t.svc.exitUSec == 0 || (proc{t.svc.lastPID, t.svc.startUSec}) != t.cur {
		return
	}
	e := workload.Exit{Known: true, At: now, Ran: time.Duration(t.svc.exitUSec-t.svc.startUSec) * time.Microsecond}
	e.OOM.Killed = t.svc.oom
	switch {
	case t.svc.code != cldExited:
		e.Signal = syscall.Signal(t.svc.status)
	case t.svc.status == 0 && t.svc.oom: // a clean exit on PID 1's signal after an OOM kill is not a success
		e.Signal = syscall.SIGKILL
	default:
		e.Code = int(t.svc.status)
	}
	t.exit = &e
}

// seeUnit processes a new state of the unit, which follows that of its process. It
// returns the exit to report, if any.
func (t *tracker) seeUnit(u unitState, now time.Time) *report {
	if t.finished || u.changedUSec < t.unit.changedUSec {
		return nil
	}
	t.unit = u
	if t.cur.pid == 0 {
		return nil // before the first start has succeeded
	}
	switch {
	case u.exited() && t.heals: // the exit that counts is the last, also if its start was never seen
		if last := (proc{t.svc.lastPID, t.svc.startUSec}); last != t.cur {
			t.cur, t.exit = last, nil
			t.seeExit(now)
		}
		return t.end(now)
	case !t.heals && (u.exited() || u.over() && !t.cleans):
		return t.end(now)
	case u.active == "active" && t.svc.mainPID != 0 && (proc{t.svc.mainPID, t.svc.startUSec}) != t.cur:
		r := &report{exit: t.takeExit(now), successor: proc{t.svc.mainPID, t.svc.startUSec}, start: t.start()}
		t.cur = r.successor
		return r
	}
	return nil
}

// end records that the unit has ended for good, and returns the last report, once.
func (t *tracker) end(now time.Time) *report {
	if t.finished {
		return nil
	}
	t.finished = true
	return &report{exit: t.takeExit(now)}
}

// uncertain reports whether the unit may have ended. PID 1 reports the same state
// on the way to a restart, and before it removes the runtime directory.
func (t *tracker) uncertain() bool {
	return (t.heals || t.cleans) && !t.finished && t.cur.pid != 0 && t.unit.over()
}

func (t *tracker) takeExit(now time.Time) workload.Exit {
	if t.exit == nil {
		return workload.Exit{At: now}
	}
	e := *t.exit
	t.exit = nil
	return e
}

// hasOrphans reports whether the first process has ended by itself and PID 1 waits
// for other processes of the copy before it starts the next.
func (t *tracker) hasOrphans() bool {
	return t.exit != nil && t.svc.mainPID == 0 && t.unit.active == "deactivating"
}
