package topology

import (
	"cmp"
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/radix"
)

const (
	// MaxOrphans is the most orphans that the state keeps; the oldest are dropped.
	MaxOrphans = 20_000
	// MaxSwept is the most orphans that one Sweep names.
	MaxSwept = 5000
)

// Orphan is a copy that was unassigned from a host but may still run or start there. It is
// gone once the host reports without the copy, on assignments of Index or later. Until then
// the copy is placed on another host only by the rules for lost hosts.
type Orphan struct {
	App   string `json:"app"`
	N     int    `json:"n"`
	Host  string `json:"host"`
	Index uint64 `json:"index"` // at which it was taken away
	// Ports and Memory stay reserved until the orphan is gone.
	Ports  []int `json:"ports,omitempty"`
	Memory int64 `json:"memory,omitempty"` // bytes
}

// Key names the copy.
func (m Orphan) Key() CopyKey { return CopyKey{App: m.App, N: m.N} }

// Sweep deletes the orphans that their hosts have reported gone. It leaves the revision
// unchanged, because a decision learns the same from the reports.
type Sweep struct {
	Orphans []Orphan `json:"remnants"`
}

// Orphans returns all orphans, by app and number.
func (s *State) Orphans() []Orphan { return listed(s.orphans.tree) }

func orphanKey(k CopyKey, host string) []byte { return append(copyKey(k), host...) }

// orphanSet holds the orphans of a state.
type orphanSet struct {
	tree radix.Tree[*Orphan] // by orphanKey
}

func (o *orphanSet) add(m Orphan) {
	o.tree = o.tree.Insert(orphanKey(m.Key(), m.Host), &m)
}

// resume deletes the orphan of a copy that returns to the same host. A host runs only one
// process per copy.
func (o *orphanSet) resume(p Placement) {
	o.tree = o.tree.Delete(orphanKey(p.Key(), p.Host))
}

func (o *orphanSet) sweep(c Sweep) {
	for _, m := range c.Orphans {
		o.forget(m)
	}
}

// forget deletes m, unless a newer orphan of the same copy has replaced it.
func (o *orphanSet) forget(m Orphan) {
	if m.N < 0 || m.N >= intent.MaxCopies {
		return
	}
	key := orphanKey(m.Key(), m.Host)
	if now, ok := o.tree.Get(key); ok && now.Index == m.Index {
		o.tree = o.tree.Delete(key)
	}
}

// forgetHost deletes the orphans of a removed host.
func (o *orphanSet) forgetHost(host string) {
	for _, m := range listed(o.tree) {
		if m.Host == host {
			o.forget(m)
		}
	}
}

// trim deletes the oldest orphans beyond MaxOrphans.
func (o *orphanSet) trim() {
	excess := o.tree.Len() - MaxOrphans
	if excess <= 0 {
		return
	}
	all := listed(o.tree)
	slices.SortStableFunc(all, func(a, b Orphan) int { return cmp.Compare(a.Index, b.Index) })
	for _, m := range all[:excess] {
		o.forget(m)
	}
}

// elsewhere reports whether the copy has an orphan on a host other than p.Host.
func (o *orphanSet) elsewhere(p Placement) bool {
	for m := range prefixed(o.tree, p.App) {
		if m.N == p.N && m.Host != p.Host {
			return true
		}
	}
	return false
}
