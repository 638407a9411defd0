package agent

import (
	"context"

	"github.com/ganglion-mesh/ganglion/agent/notifier"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/durable"
	"github.com/ganglion-mesh/ganglion/internal/health"
)

// fileAlerts exists from this host's message about a lost leader until the message about its end.
const fileAlerts = "alerts.json"

func (m *member) newNotifier() *notifier.Notifier {
	return notifier.New(notifier.Config{
		Mesh: m.membership(), Tags: m.tags, Dialer: m.cfg.network(), Secret: m.secrets.vault.Open, Guard: m.panics, Logger: m.log,
		Read: m.describe,
		Load: func() (own map[string][]topology.Alert) {
			if err := durable.ReadOrSetAside(m.store.path(fileAlerts), fileFormat, &own, m.log, "a webhook may miss the end of a trouble"); err != nil {
				return nil
			}
			return own
		},
		Save: func(own map[string][]topology.Alert) error {
			if len(own) == 0 {
				return m.store.remove(fileAlerts)
			}
			return m.store.save(fileAlerts, own)
		},
	})
}

// describe returns the mesh, its hosts and its apps from this leader. It reports false while the leader waits
// for reports: all apps would look degraded.
func (m *member) describe(ctx context.Context, state *topology.State) (in health.Input, ok bool) {
	if ok = m.leader.Leading() && m.leader.Observations(state).Settled; ok {
		in.Mesh, in.Hosts, in.Apps = m.api.Describe(ctx, state)
	}
	return in, ok
}
