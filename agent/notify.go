package agent

import (
	"context"

	"github.com/ganglion-mesh/ganglion/agent/internal/notifier"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

// fileAlerts is the file of the alerts that this host has sent about a lost leader. It is deleted once they have been
// reported as resolved.
const fileAlerts = "alerts.json"

func (m *meshMember) newNotifier() *notifier.Notifier {
	return notifier.New(notifier.Config{
		Mesh: m.membership(), Tags: m.tags, Dialer: m.cfg.network(), Secret: m.secrets.vault.Open, Guard: m.panics, Logger: m.log,
		Read: m.healthInput,
		Load: func() (own map[string][]state.Alert) {
			if err := durable.ReadOrQuarantine(m.store.path(fileAlerts), fileFormat, &own, m.log, "a webhook may miss the end of a trouble"); err != nil {
				return nil
			}
			return own
		},
		Save: func(own map[string][]state.Alert) error {
			if len(own) == 0 {
				return m.store.remove(fileAlerts)
			}
			return m.store.save(fileAlerts, own)
		},
	})
}

// healthInput returns the leader's view of the mesh, its hosts and its apps. The result ok is false if this host is not the
// leader. It is also false just after an election, because every app looks degraded until the hosts have reported.
func (m *meshMember) healthInput(ctx context.Context, state *state.State) (input troubles.Input, ok bool) {
	if ok = m.leader.Leading() && m.leader.Observations(state).Settled; ok {
		input.Mesh, input.Hosts, input.Apps = m.control.MeshOverview(ctx, state)
	}
	return input, ok
}
