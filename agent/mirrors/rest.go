//go:build linux

package mirrors

import (
	"maps"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/workload"
)

// quietPeriod is a time in which nothing writes to the data of a local copy.
type quietPeriod struct {
	since time.Time
	runs  uint64 // changes whenever a process that can write to the data is started
	sent  bool   // a mirror has fetched the data since the writes stopped
}

// Rests lists the mirrored local copies whose data is not being written, and since when. For each copy, the callback must
// report whether all processes that write to its data have stopped. The callback also returns a counter that changes with
// each start of such a process, which reveals a brief run between two checks.
func (k *Keeper) Rests(stopped func(workload.CopyID) (runs uint64, ok bool)) (list []topology.CopyRest) {
	s, _ := k.currentAssignments()
	now := map[topology.CopyKey]quietPeriod{}
	for _, o := range s.Mirrors {
		if o.Home != k.cfg.Host {
			continue
		}
		if runs, ok := stopped(workload.CopyID(o.Copy)); ok {
			now[o.Copy] = quietPeriod{since: time.Now(), runs: runs}
		}
	}

	k.mu.Lock()
	defer k.mu.Unlock()
	for _, key := range slices.SortedFunc(maps.Keys(now), topology.CompareKeys) {
		if old, ok := k.quietPeriods[key]; ok && old.runs == now[key].runs {
			now[key] = old
		}
		list = append(list, topology.CopyRest{Copy: key, Since: now[key].since.UnixMilli()})
	}
	k.quietPeriods = now
	return list
}

func (k *Keeper) hasNoWriters(key topology.CopyKey) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	_, ok := k.quietPeriods[key]
	return ok
}

// markSentToMirror records that a mirror has fetched a stopped copy's final data. A transfer that began before the copy
// stopped writing does not count.
func (k *Keeper) markSentToMirror(key topology.CopyKey, begun time.Time) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if r, ok := k.quietPeriods[key]; ok && begun.After(r.since) {
		r.sent = true
		k.quietPeriods[key] = r
	}
}

// Sent reports whether the final data of every mirrored local copy that is known to have stopped has reached a mirror.
func (k *Keeper) Sent() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return !slices.ContainsFunc(slices.Collect(maps.Values(k.quietPeriods)), func(r quietPeriod) bool { return !r.sent })
}

// Fetch triggers a final update of the mirrors of the given copies, which have stopped writing. The leader asks for these
// updates. Fetch does not block.
func (k *Keeper) Fetch(rounds []topology.CopyRest) {
	for _, r := range rounds {
		for n, h := range k.allHolders() {
			h.mu.Lock()
			if n.copy == workload.CopyID(r.Copy) && h.requestedSince != r.Since {
				h.requestedSince = r.Since
				wakeup.Send(h.wakeRounds)
			}
			h.mu.Unlock()
		}
	}
}
