//go:build linux

package mirrors

import (
	"maps"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// periodWithoutWrites is a time in which nothing writes to the data of a local copy.
type periodWithoutWrites struct {
	since time.Time
	runs  uint64 // changes whenever a process that can write to the data is started
	sent  bool   // a mirror has fetched the data since the writes stopped
}

// CopiesWithoutWriters lists the mirrored local copies whose data is not being written, and since when. For each copy, the callback must
// report whether all processes that write to its data have stopped. The callback also returns a counter that changes with
// each start of such a process, which reveals a brief run between two checks.
func (mgr *Manager) CopiesWithoutWriters(writersStopped func(workload.CopyID) (runs uint64, ok bool)) (list []state.CopyRest) {
	s, _ := mgr.currentAssignments()
	periods := map[topology.CopyKey]periodWithoutWrites{}
	for _, o := range s.Mirrors {
		if o.Home != mgr.cfg.Host {
			continue
		}
		if runs, ok := writersStopped(workload.CopyID(o.Copy)); ok {
			periods[o.Copy] = periodWithoutWrites{since: time.Now(), runs: runs}
		}
	}

	mgr.mu.Lock()
	defer mgr.mu.Unlock()
	for _, key := range slices.SortedFunc(maps.Keys(periods), state.CompareKeys) {
		if old, ok := mgr.quietPeriods[key]; ok && old.runs == periods[key].runs {
			periods[key] = old
		}
		list = append(list, state.CopyRest{Copy: key, Since: periods[key].since.UnixMilli()})
	}
	mgr.quietPeriods = periods
	return list
}

func (mgr *Manager) hasNoWriters(key topology.CopyKey) bool {
	mgr.mu.Lock()
	defer mgr.mu.Unlock()
	_, ok := mgr.quietPeriods[key]
	return ok
}

// markSentToMirror records that a mirror has fetched a stopped copy's final data. A transfer that began before the copy
// stopped writing does not count.
func (mgr *Manager) markSentToMirror(key topology.CopyKey, begun time.Time) {
	mgr.mu.Lock()
	defer mgr.mu.Unlock()
	if r, ok := mgr.quietPeriods[key]; ok && begun.After(r.since) {
		r.sent = true
		mgr.quietPeriods[key] = r
	}
}

// AllStoppedCopiesMirrored reports whether the final data of every mirrored local copy that is known to have stopped has reached a mirror.
func (mgr *Manager) AllStoppedCopiesMirrored() bool {
	mgr.mu.Lock()
	defer mgr.mu.Unlock()
	return !slices.ContainsFunc(slices.Collect(maps.Values(mgr.quietPeriods)), func(r periodWithoutWrites) bool { return !r.sent })
}

// TriggerFinalUpdates triggers a final round of the mirrors of the given copies, which have stopped writing. The leader asks for these
// rounds. Fetch does not block.
func (mgr *Manager) TriggerFinalUpdates(stoppedCopies []state.CopyRest) {
	for _, r := range stoppedCopies {
		for n, h := range mgr.allLocalMirrors() {
			h.mu.Lock()
			if n.copy == workload.CopyID(r.Copy) && h.requestedSince != r.Since {
				h.requestedSince = r.Since
				wakeup.Send(h.wakeRounds)
			}
			h.mu.Unlock()
		}
	}
}
