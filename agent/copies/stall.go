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
	exitedWhy  = "it has exited, and its restart waits for the host's disk or driver"
	stalledWhy = "its state is unknown, because its supervisor waits for the host's disk or driver"
)

// reportStaleness detects a stuck runner. It measures how long the runner has been busy without updating its copy's status.
// Idle time does not count. It is safe for concurrent use.
type reportStaleness struct {
	mu     sync.Mutex
	since  time.Time // since when the runner has been busy without a status update; zero while idle
	exited bool      // the published state still shows a process that has exited
}

// beginWork starts the timer, unless it is already running.
func (a *reportStaleness) beginWork() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.since.IsZero() {
		a.since = time.Now()
	}
}

func (a *reportStaleness) noteExit() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.since, a.exited = time.Now(), true
}

// notePublished is called after each status update. It restarts the timer rather than stopping it, because the runner may
// still get stuck in the rest of its work.
func (a *reportStaleness) notePublished() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.since, a.exited = time.Now(), false
}

// endWork stops the timer because the runner is idle. If the process has exited and the status does not show that yet, the
// timer keeps running.
func (a *reportStaleness) endWork() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.exited {
		a.since = time.Time{}
	}
}

// markNotReadyIfStale marks a copy's report as not ready if the runner's published state is stale. A copy whose state is unknown
// still gets traffic if no other copy can take it.
func (a *reportStaleness) markNotReadyIfStale(rep *CopyReport, now time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	switch age := now.Sub(a.since); {
	case a.since.IsZero():
		return
	case a.exited && age >= exitShownAfter:
		rep.State, rep.Pid, rep.Since, rep.Unchecked, rep.Why = topology.CopyStarting, 0, time.Time{}, false, exitedWhy
	case rep.Ready && age >= stalledAfter:
		rep.Unchecked, rep.Doubtful, rep.Why = true, true, stalledWhy
	default:
		return
	}
	rep.Ready, rep.ReadyFor, rep.Selected = false, 0, ""
}
