package copies

import (
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// A runner updates its copy's status only after it has finished its current work, so a hung disk or driver leaves the status
// stale. These constants say how long a runner may be busy before the copy is reported as not ready. The shorter one applies
// if the process is known to have exited.
const (
	exitShownAfter = time.Second
	stalledAfter   = 10 * time.Second
)

// The messages that a copy's status shows while its runner is stuck.
const (
	reasonRestartStalled = "it has exited, and its restart waits for the host's disk or driver"
	reasonRunnerStalled  = "its state is unknown, because its supervisor waits for the host's disk or driver"
)

// runnerStallDetector detects a stuck runner. It measures how long the runner has been busy without updating its copy's status.
// Idle time does not count. It is safe for concurrent use.
type runnerStallDetector struct {
	mu        sync.Mutex
	busySince time.Time // since when the runner has been busy without a status update; zero while idle
	exited    bool      // the published state still shows a process that has exited
}

// markRunnerBusy starts the timer, unless it is already running.
func (d *runnerStallDetector) markRunnerBusy() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.busySince.IsZero() {
		d.busySince = time.Now()
	}
}

func (d *runnerStallDetector) markProcessExited() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.busySince, d.exited = time.Now(), true
}

// markStatusPublished is called after each status update. It restarts the timer rather than stopping it, because the runner may
// still get stuck in the rest of its work.
func (d *runnerStallDetector) markStatusPublished() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.busySince, d.exited = time.Now(), false
}

// markRunnerIdle stops the timer because the runner is idle. If the process has exited and the status does not show that yet, the
// timer keeps running.
func (d *runnerStallDetector) markRunnerIdle() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.exited {
		d.busySince = time.Time{}
	}
}

// markNotReadyIfStale marks a copy's report as not ready if the runner's published state is stale. A copy whose state is unknown
// still gets traffic if no other copy can take it.
func (d *runnerStallDetector) markNotReadyIfStale(rep *CopyReport, now time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	rep.Exited = d.exited
	switch age := now.Sub(d.busySince); {
	case d.busySince.IsZero():
		return
	case d.exited && age >= exitShownAfter:
		rep.State, rep.Pid, rep.Since, rep.Unchecked, rep.Why = topology.CopyStarting, 0, time.Time{}, false, reasonRestartStalled
	case rep.Ready && age >= stalledAfter:
		rep.Unchecked, rep.Doubtful, rep.Why = true, true, reasonRunnerStalled
	default:
		return
	}
	rep.Ready, rep.ReadyFor, rep.Selected = false, 0, ""
}
