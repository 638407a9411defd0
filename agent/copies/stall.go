package copies

import (
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// A runner publishes after its actions, so that nothing delays a restart. These are the ages from
// which its view no longer counts, if it has worked since.
const (
	exitShownAfter = time.Second
	stalledAfter   = 10 * time.Second
)

// The reasons of a copy whose runner does not publish.
const (
	exitedWhy  = "it has exited, and its restart waits for the host's disk or driver"
	stalledWhy = "its state is unknown, because its supervisor waits for the host's disk or driver"
)

// viewAge says for how long a runner has worked without publishing. A runner that waits for input has
// a current view. It is safe for concurrent use.
type viewAge struct {
	mu     sync.Mutex
	since  time.Time // zero: the view is current
	exited bool      // the view has a process that has ended
}

// beginWork notes that the view may become old.
func (a *viewAge) beginWork() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.since.IsZero() {
		a.since = time.Now()
	}
}

func (a *viewAge) noteExit() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.since, a.exited = time.Now(), true
}

// notePublished makes the view current. The runner may go on working.
func (a *viewAge) notePublished() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.since, a.exited = time.Now(), false
}

// endWork notes that the runner waits for input. An exit may be published a moment later; see saveDelay.
func (a *viewAge) endWork() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.exited {
		a.since = time.Time{}
	}
}

// correct takes from a report what an old view cannot prove. A copy of unknown state is not ready, but
// keeps the traffic that no other copy can take.
func (a *viewAge) correct(rep *CopyReport, now time.Time) {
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
