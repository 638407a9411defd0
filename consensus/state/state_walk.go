package state

import (
	"iter"

	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
)

// The planner reads the whole state for each decision, so these accessors copy nothing. Their
// results point into the State and must not be modified.

// AppEntries yields all apps by name.
func (s *State) AppEntries() iter.Seq[*AppEntry] { return radix.Values(s.apps) }

// AppEntry returns an app by name.
func (s *State) AppEntry(name string) (*AppEntry, bool) { return s.apps.Get([]byte(name)) }

// EachHost yields the enrolled hosts in name order. The second value is the Raft log index at which the host's assignments
// last changed.
func (s *State) EachHost() iter.Seq2[*Host, uint64] {
	return func(yield func(*Host, uint64) bool) {
		for e := range radix.Values(s.hosts) {
			if !yield(&e.Host, e.assignmentsIndex) {
				return
			}
		}
	}
}

// EachPlacementOf yields the placements of an app by number.
func (s *State) EachPlacementOf(app string) iter.Seq[*Placement] {
	return entriesOfAppOrHost(s.copies, app)
}

// EachPlacementOn yields the placements on a host by app and number.
func (s *State) EachPlacementOn(host string) iter.Seq[*Placement] {
	return entriesOfAppOrHost(s.copiesByHost, host)
}

// EachOrphan yields the copies that were unassigned from a host but may still be running there, sorted by copy and then by
// host.
func (s *State) EachOrphan() iter.Seq[*Orphan] { return radix.Values(s.orphans.tree) }

// EachOrphanOf yields the copies of one app that were unassigned from a host but may still be running there, sorted by
// number and then by host.
func (s *State) EachOrphanOf(app string) iter.Seq[*Orphan] {
	return entriesOfAppOrHost(s.orphans.tree, app)
}

// NumHosts returns the number of enrolled hosts.
func (s *State) NumHosts() int { return s.hosts.Len() }

// NumPlacements returns the number of placed copies.
func (s *State) NumPlacements() int { return s.copies.Len() }
