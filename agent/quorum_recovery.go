package agent

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// stateForQuorumRecovery returns this host's assignments, copies and transfers, for a recovery of the quorum.
func (m *meshMember) stateForQuorumRecovery() state.Survivor {
	s := state.Survivor{Assignments: m.assignments.Current()}
	s.Assignments.OneOffs = nil // one-off commands have no placement, so the recovery must not adopt them
	s.Assignments.Assignments = slices.DeleteFunc(slices.Clone(s.Assignments.Assignments), func(a state.Assignment) bool { return a.Standby })

	table, _ := m.network.names.Latest()
	for name, app := range table.Apps { // order does not matter
		if app.Slot != 0 {
			s.Services = append(s.Services, state.Service{App: name, Slot: app.Slot, Ports: app.Ports})
		}
	}
	if self, ok := table.Network.Peer(m.self.Name); ok {
		s.Network = &state.SurvivingNetwork{Settings: table.Network.Settings(), Block: self.Block}
	}

	for _, c := range m.copies.Reports() {
		if c.State == topology.CopyRunning {
			s.Running = append(s.Running, topology.CopyKey(c.ID))
		}
	}
	for _, x := range m.data.IncomingTransfers() {
		if x.Done {
			s.Arrived = append(s.Arrived, x.ID)
		}
	}
	return s
}
