package copies

import (
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// Set replaces this host's assignments. Setting the same assignments again changes
// nothing. The caller must never pass older assignments after newer ones.
func (m *Manager) Set(s state.HostAssignments) { m.setAssignments(s, false) }

// Resume loads the assignments that the previous agent saved. Copies that are still running are supervised as usual. The
// others may have moved to another host meanwhile, so starting them could run them twice. They wait for a call of
// Manager.ConfirmAssignments or Manager.StartWithoutLeader, even if new assignments are set first.
func (m *Manager) Resume(s state.HostAssignments) { m.setAssignments(s, true) }

// ConfirmAssignments records that the leader has confirmed the current assignments. From now on, all assigned copies are started and
// all others are stopped.
func (m *Manager) ConfirmAssignments() { m.stopWaitingForLeader(true) }

// StartWithoutLeader starts the copies in the saved assignments although no leader could be reached to confirm them. It starts nothing if
// the assignments are known to be outdated, because a running copy was placed after they were saved.
func (m *Manager) StartWithoutLeader() { m.stopWaitingForLeader(false) }

func (m *Manager) stopWaitingForLeader(assignmentsConfirmed bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.awaitingConfirmation || assignmentsConfirmed && !m.confirmed {
		m.awaitingConfirmation, m.confirmed = false, m.confirmed || assignmentsConfirmed
		m.triggerReconcile()
	}
}

func (m *Manager) setAssignments(s state.HostAssignments, waiting bool) {
	assignments := make(map[workload.CopyID]copyAssignment, len(s.Assignments))
	for _, a := range s.Assignments {
		if a.Standby {
			continue
		}
		assigned := newCopyAssignment(&m.cfg, a)
		if assigned.spec.Container != nil {
			assigned.spec.Container.NoRoot = s.ImageRootOff
		}
		if assigned.target.Stopped == "" && s.Maintenance.KeepsAppStopped(assigned.id.App, m.cfg.HostBoot) {
			assigned.target.Stopped = "its host is about to reboot"
		}
		assignments[assigned.id] = assigned
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	// A copy's runner normally notifies watchers of its removal. Notify them here if a removed copy has no runner.
	for id := range m.assignments {
		if _, wanted := assignments[id]; !wanted && m.runners[id] == nil {
			m.notifyChanged()
			break
		}
	}

	m.hasAssignments, m.awaitingConfirmation, m.assignments, m.index = true, m.awaitingConfirmation || waiting, assignments, s.Index
	m.confirmed = m.confirmed || !waiting
	m.leases.replace(s.Leases)
	m.setOneOffs(s)
	m.triggerReconcile()
}

// areAssignmentsConfirmed reports whether the mesh has sent or confirmed assignments since the agent
// started.
func (m *Manager) areAssignmentsConfirmed() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.confirmed
}
