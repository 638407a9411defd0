package copies

import (
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/workload"
)

// Set replaces this host's assignments. Setting the same assignments again changes
// nothing. The caller must never pass older assignments after newer ones.
func (m *Manager) Set(s topology.HostAssignments) { m.setAssignments(s, false) }

// Resume sets the assignments that the previous agent saved. Copies that still run are supervised and restarted. No other
// copy starts before Confirm or Alone, even if Set is called: a copy that has moved away in the meantime would run twice.
func (m *Manager) Resume(s topology.HostAssignments) { m.setAssignments(s, true) }

// Confirm declares that the mesh has confirmed the current assignments. Exactly their
// copies run from now on.
func (m *Manager) Confirm() { m.endWaitForConfirmation(true) }

// Alone declares that no leader can confirm the current assignments. Their copies start
// anyway, unless the assignments are older than a running copy.
func (m *Manager) Alone() { m.endWaitForConfirmation(false) }

func (m *Manager) endWaitForConfirmation(confirmed bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.awaitingConfirmation || confirmed && !m.confirmed {
		m.awaitingConfirmation, m.confirmed = false, m.confirmed || confirmed
		m.triggerReconcile()
	}
}

func (m *Manager) setAssignments(s topology.HostAssignments, waiting bool) {
	orders := make(map[workload.CopyID]copyOrder, len(s.Assignments))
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
	for id := range m.orders { // report a change if a removed copy has no runner to do so
		if _, wanted := orders[id]; !wanted && m.runners[id] == nil {
			m.notifyChanged()
			break
		}
	}

	m.hasAssignments, m.awaitingConfirmation, m.orders, m.index = true, m.awaitingConfirmation || waiting, orders, s.Index
	m.confirmed = m.confirmed || !waiting
	m.leases.replace(s.Leases)
	m.setOneOffs(s)
	m.triggerReconcile()
}

// isConfirmed reports whether the mesh has sent or confirmed assignments since the agent
// started.
func (m *Manager) isConfirmed() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.confirmed
}
