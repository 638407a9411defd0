package planner

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// mayStillRun reports whether the process of an orphan, a copy that is no longer assigned to the host, may still run.
func (h *hostPlan) mayStillRun(orphan *state.Orphan) bool {
	if !h.obs.Reported || h.obs.SliceIndex < orphan.Index {
		return true
	}
	o, known := h.obs.Copies[orphan.Key()]
	return known && !o.IsStopped()
}

// findRecordedOrphans adds the orphans (removed copies that may still run) from the state to those that hosts report.
// Orphans that have exited are collected for the Sweep command, which deletes their records.
func (v *meshView) findRecordedOrphans() {
	for orphan := range v.state.EachOrphan() {
		switch h := v.byName[orphan.Host]; {
		case v.only != nil && !v.only.Has(orphan.App):
		case h.mayStillRun(orphan):
			h.orphans++
			h.reserveForOrphan(orphan)
			if !slices.Contains(v.orphans[orphan.Key()], h) {
				v.orphans[orphan.Key()] = append(v.orphans[orphan.Key()], h)
			}
		case len(v.goneOrphans) < state.MaxSwept:
			v.goneOrphans = append(v.goneOrphans, state.Orphan{App: orphan.App, N: orphan.N, Host: orphan.Host, Index: orphan.Index})
		}
	}
}

// reserveForOrphan reserves an orphan's ports and memory. Its CPU is not reserved.
func (h *hostPlan) reserveForOrphan(orphan *state.Orphan) {
	if len(orphan.Ports) == 0 && orphan.Memory == 0 {
		return
	}
	if h.reservingOrphans == nil {
		h.reservingOrphans = map[topology.CopyKey]*state.Orphan{}
	}
	h.reservingOrphans[orphan.Key()] = orphan
	h.orphanMemory += orphan.Memory
}

// orphanWithPort finds a removed copy whose process may still be using a port. It ignores an earlier process of the copy
// that is being placed, because a copy may reuse its own ports.
func (h *hostPlan) orphanWithPort(port int, incoming topology.CopyKey) (owner topology.CopyKey, found bool) {
	for key, orphan := range h.reservingOrphans { // the lowest key wins, so that map order does not matter
		if key != incoming && slices.Contains(orphan.Ports, port) && (!found || state.CompareKeys(key, owner) < 0) {
			owner, found = key, true
		}
	}
	return owner, found
}
