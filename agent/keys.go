package agent

import (
	"github.com/ganglion-mesh/ganglion/agent/internal/host/address"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/mesh/keys"
)

// newKeyManager builds the part that renews this host's certificate and follows rotations of the gossip key.
func newKeyManager(m *meshMember, onHostRemoved func(state.HostAssignments) error) *keys.Manager {
	seeds := make([]string, len(m.cfg.Seeds))
	for i, seed := range m.cfg.Seeds {
		seeds[i] = address.WithPort(seed, DefaultPorts().Mesh)
	}
	return keys.New(keys.Config{
		Mesh: m.membership(), Assignments: m.assignments, Notes: m.warnings, Ring: m.ring, Invite: m.invite,
		Dir: m.store.path(dirIdentity), Seeds: seeds, Life: m.cfg.seams().CertificateLifetime(), Now: m.cfg.seams().Now(),
		Leading: m.leader.Leading, Farewell: onHostRemoved, Changed: func() { wakeup.Send(m.reportNow) },
		Emit: m.events.emit, Logger: m.log,
	})
}
