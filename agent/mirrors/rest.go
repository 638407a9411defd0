//go:build linux

package mirrors

import (
	"maps"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/notify"
	"github.com/ganglion-mesh/ganglion/workload"
)

// rest is a time in which nothing writes to the data of a local copy.
type rest struct {
	since time.Time
	runs  uint64 // see Rests
	sent  bool   // a holder has had a round since
}

// Rests returns the local copies that have a mirror and no writer. stopped reports whether all writers of a
// copy have stopped; its number changes with each of their runs, because a short one may fit between two calls.
func (k *Keeper) Rests(stopped func(workload.CopyID) (runs uint64, ok bool)) (list []topology.CopyRest) {
	s, _ := k.current()
	now := map[topology.CopyKey]rest{}
	for _, o := range s.Mirrors {
		if o.Home != k.cfg.Host {
			continue
		}
		if runs, ok := stopped(workload.CopyID(o.Copy)); ok {
			now[o.Copy] = rest{since: time.Now(), runs: runs}
		}
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, key := range slices.SortedFunc(maps.Keys(now), topology.CompareKeys) {
		if old, ok := k.rests[key]; ok && old.runs == now[key].runs {
			now[key] = old
		}
		list = append(list, topology.CopyRest{Copy: key, Since: now[key].since.UnixMilli()})
	}
	k.rests = now
	return list
}

func (k *Keeper) resting(key topology.CopyKey) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	_, ok := k.rests[key]
	return ok
}

// noteRound records the end of a round that this host has served.
func (k *Keeper) noteRound(key topology.CopyKey, begun time.Time) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if r, ok := k.rests[key]; ok && begun.After(r.since) {
		r.sent = true
		k.rests[key] = r
	}
}

// Sent reports whether each of the last Rests has had a round.
func (k *Keeper) Sent() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return !slices.ContainsFunc(slices.Collect(maps.Values(k.rests)), func(r rest) bool { return !r.sent })
}

// Fetch begins the last rounds that the leader asks for. It does not block.
func (k *Keeper) Fetch(rounds []topology.CopyRest) {
	for _, r := range rounds {
		for n, h := range k.all() {
			h.mu.Lock()
			if n.copy == workload.CopyID(r.Copy) && h.asked != r.Since {
				h.asked = r.Since
				notify.Send(h.rounds)
			}
			h.mu.Unlock()
		}
	}
}
