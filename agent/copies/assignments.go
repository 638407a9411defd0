package copies

import (
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/workload"
)

// Set replaces this host's assignments. Setting the same assignments again changes
// nothing. The caller must never pass older assignments after newer ones.
func (m *Manager) Set(s topology.HostAssignments) { m.set(s, false) }

// Resume is Set for the assignments that the previous agent saved. Copies that still run
// are supervised and restarted. No other copy starts before Confirm or Alone, even if Set
// is called: a copy that has moved away in the meantime would run twice.
func (m *Manager) Resume(s topology.HostAssignments) { m.set(s, true) }

// Confirm declares that the mesh has confirmed the current assignments. Exactly their
// copies run from now on.
func (m *Manager) Confirm() { m.confirm(true) }

// Alone declares that no leader can confirm the current assignments. Their copies start
// anyway, unless the assignments are older than a running copy.
func (m *Manager) Alone() { m.confirm(false) }

func (m *Manager) confirm(confirmed bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.waiting || confirmed && !m.confirmed {
		m.waiting, m.confirmed = false, m.confirmed || confirmed
		m.signal()
	}
}

func (m *Manager) set(s topology.HostAssignments, waiting bool) {
	orders := make(map[workload.CopyID]order, len(s.Assignments))
	for _, a := range s.Assignments {
		if a.Standby {
			continue
		}
		o := newOrder(&m.cfg, a)
		if o.spec.Container != nil {
			o.spec.Container.NoRoot = s.ImageRootOff
		}
		if o.target.Stopped == "" && s.Maintenance.Stops(o.id.App, m.cfg.HostBoot) {
			o.target.Stopped = "its host is about to reboot"
		}
		orders[o.id] = o
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for id := range m.orders { // a withdrawn order without a runner needs a new report too
		if _, wanted := orders[id]; !wanted && m.runners[id] == nil {
			m.announce()
			break
		}
	}
	m.decided, m.waiting, m.orders, m.index = true, m.waiting || waiting, orders, s.Index
	m.confirmed = m.confirmed || !waiting
	m.held.take(s.Leases)
	m.setOneOffs(s)
	m.signal()
}

// isConfirmed reports whether the mesh has sent or confirmed assignments since the agent
// started.
func (m *Manager) isConfirmed() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.confirmed
}
