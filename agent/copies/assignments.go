package copies

import (
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/workload"
)

// Set replaces this host's assignments. Setting the same assignments again changes
// nothing. The caller must never pass older assignments after newer ones.
func (m *Manager) Set(s topology.HostAssignments) { m.setAssignments(s, false) }

// Resume loads the assignments that the previous agent saved. Copies that are still running are supervised as usual. The
// others may have moved to another host meanwhile, so starting them could run them twice. They wait for a call of
// Manager.Confirm or Manager.Alone, even if new assignments are set first.
func (m *Manager) Resume(s topology.HostAssignments) { m.setAssignments(s, true) }

// Confirm records that the leader has confirmed the current assignments. From now on, all assigned copies are started and
// all others are stopped.
func (m *Manager) Confirm() { m.endWaitForConfirmation(true) }

// Alone starts the copies in the saved assignments although no leader could be reached to confirm them. It starts nothing if
// the assignments are known to be outdated, because a running copy was placed after they were saved.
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
	// A copy's runner normally notifies watchers of its removal. Notify them here if a removed copy has no runner.
	for id := range m.orders {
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
