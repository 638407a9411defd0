package copies

import (
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// How long a runner may work without publishing its state before reports treat that state as stale. exitShownAfter applies
// after the copy has exited, and stalledAfter otherwise. A runner publishes only after its actions, so that nothing delays a
// restart.
const (
	exitShownAfter = time.Second
	stalledAfter   = 10 * time.Second
)

// The reasons that a copy's report gives while its runner is too busy to publish.
const (
	exitedWhy  = "it has exited, and its restart waits for the host's disk or driver"
	stalledWhy = "its state is unknown, because its supervisor waits for the host's disk or driver"
)

// reportStaleness tracks how long a runner has worked without publishing. A runner that waits for input has a current view. It is
// safe for concurrent use.
type reportStaleness struct {
	mu     sync.Mutex
	since  time.Time // start of the runner's unpublished work; zero if its published state is current
	exited bool      // the published state still shows a process that has exited
}

// beginWork records that the runner starts to work, so its published view may become stale.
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

// notePublished records that the runner has just published its state. The runner may go on working.
func (a *reportStaleness) notePublished() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.since, a.exited = time.Now(), false
}

// endWork notes that the runner waits for input. An exit may be published a moment later; see saveDelay.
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
