package state

import (
	"cmp"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
)

const (
	// MaxOrphans is the most orphans that the state keeps; the oldest are dropped.
	MaxOrphans = 20_000
	// MaxSwept is the maximum number of orphans in one Sweep command.
	MaxSwept = 5000
)

// Orphan is a copy that was unassigned from a host but may still run or start there. It counts as gone once the host has
// seen the unassignment (at Index) and no longer reports the copy. Until then the copy is placed on another host only by the
// rules for lost hosts.
type Orphan struct {
	App   string `json:"app"`
	N     int    `json:"n"`
	Host  string `json:"host"`
	Index uint64 `json:"index"` // log index at which the copy was unassigned from the host
	// Ports and Memory stay reserved until the orphan is gone.
	Ports  []int `json:"ports,omitempty"`
	Memory int64 `json:"memory,omitempty"` // bytes
}

// Key names the copy.
func (orphan Orphan) Key() topology.CopyKey { return topology.CopyKey{App: orphan.App, N: orphan.N} }

// ForgetStoppedOrphans deletes the orphans that their hosts have reported gone. It leaves the revision unchanged, because the planner
// already knows this from the reports.
type ForgetStoppedOrphans struct {
	Orphans []Orphan `json:"remnants"`
}

// Orphans returns all orphans, by app and number.
func (s *State) Orphans() []Orphan { return listValues(s.orphans.tree) }

func orphanKey(k topology.CopyKey, host string) []byte { return append(copyKey(k), host...) }

// orphanedCopySet holds the copies that were unassigned from a host but may still run there.
type orphanedCopySet struct {
	tree radix.Tree[*Orphan] // by orphanKey
}

func (o *orphanedCopySet) add(orphan Orphan) {
	o.tree = o.tree.Insert(orphanKey(orphan.Key(), orphan.Host), &orphan)
}

// dropForReturningCopy stops tracking a copy's leftover process when the copy is placed on that same host again. No
// duplicate can arise there, because a host runs at most one process for each copy.
func (o *orphanedCopySet) dropForReturningCopy(p Placement) {
	o.tree = o.tree.Delete(orphanKey(p.Key(), p.Host))
}

func (o *orphanedCopySet) deleteConfirmedGone(c ForgetStoppedOrphans) {
	for _, orphan := range c.Orphans {
		o.forget(orphan)
	}
}

// forget deletes the record of a leftover process. It does nothing if the log index differs, which means that the copy has
// since been placed on that host and removed again.
func (o *orphanedCopySet) forget(orphan Orphan) {
	if orphan.N < 0 || orphan.N >= intent.MaxCopies {
		return
	}
	key := orphanKey(orphan.Key(), orphan.Host)
	if stored, ok := o.tree.Get(key); ok && stored.Index == orphan.Index {
		o.tree = o.tree.Delete(key)
	}
}

// forgetHost deletes the orphans of a removed host.
func (o *orphanedCopySet) forgetHost(host string) {
	for _, orphan := range listValues(o.tree) {
		if orphan.Host == host {
			o.forget(orphan)
		}
	}
}

// trimToLimit deletes the oldest orphans beyond MaxOrphans.
func (o *orphanedCopySet) trimToLimit() {
	excess := o.tree.Len() - MaxOrphans
	if excess <= 0 {
		return
	}
	all := listValues(o.tree)
	slices.SortStableFunc(all, func(a, b Orphan) int { return cmp.Compare(a.Index, b.Index) })
	for _, orphan := range all[:excess] {
		o.forget(orphan)
	}
}

// hasOrphanElsewhere reports whether an old process of this copy may still be running on another host.
func (o *orphanedCopySet) hasOrphanElsewhere(p Placement) bool {
	for orphan := range entriesOfAppOrHost(o.tree, p.App) {
		if orphan.N == p.N && orphan.Host != p.Host {
			return true
		}
	}
	return false
}
