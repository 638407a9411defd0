package planner

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// remains reports whether m may still be there.
func (h *hostPlan) remains(m *topology.Orphan) bool {
	if !h.obs.Reported || h.obs.Slice < m.Index {
		return true
	}
	o, known := h.obs.Copies[m.Key()]
	return known && !o.Over()
}

// findRecordedOrphans adds the state's orphans to those that hosts report, and collects the
// ones that are gone for a Sweep.
func (v *meshView) findRecordedOrphans() {
	for m := range v.state.EachOrphan() {
		switch h := v.byName[m.Host]; {
		case h.remains(m):
			h.orphans++
			h.keep(m)
			if !slices.Contains(v.orphans[m.Key()], h) {
				v.orphans[m.Key()] = append(v.orphans[m.Key()], h)
			}
		case len(v.swept) < topology.MaxSwept:
			v.swept = append(v.swept, topology.Orphan{App: m.App, N: m.N, Host: m.Host, Index: m.Index})
		}
	}
}

// keep reserves an orphan's ports and memory. Its CPU is not reserved.
func (h *hostPlan) keep(m *topology.Orphan) {
	if len(m.Ports) == 0 && m.Memory == 0 {
		return
	}
	if h.kept == nil {
		h.kept = map[topology.CopyKey]*topology.Orphan{}
	}
	h.kept[m.Key()] = m
	h.keptMemory += m.Memory
}

// keeps returns the orphan that reserves a port. A returning copy may reuse the ports of its
// own orphan.
func (h *hostPlan) keeps(port int, comes topology.CopyKey) (by topology.CopyKey, kept bool) {
	for key, m := range h.kept { // the lowest key wins, so that map order does not matter
		if key != comes && slices.Contains(m.Ports, port) && (!kept || topology.CompareKeys(key, by) < 0) {
			by, kept = key, true
		}
	}
	return by, kept
}
