package control

import (
	"context"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/rights"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// testNotify sends a test message to a webhook, and waits for the webhook's answer.
func (ctl *Control) testNotify(ctx context.Context, tx *transaction, name string) (struct{}, error) {
	state, err := tx.read(ctx)
	if err != nil {
		return struct{}{}, err
	}
	return struct{}{}, ctl.cfg.TestNotify(ctx, state, name)
}

func (ctl *Control) deleteNotify(ctx context.Context, tx *transaction, name string) (api.ApplyResponse, error) {
	return deleteDeclaration(ctx, tx, intent.ChangeNotify, name, state.Command{DeleteNotify: &state.DeleteNotify{Name: name}})
}

func notifyStatuses(current *state.State) (list []api.NotifyStatus) {
	for _, n := range state.NotifiesOf(current) {
		st := api.NotifyStatus{Name: n.Spec.Name, Failure: n.Failure, Level: n.Spec.Level, Heartbeat: n.Spec.Heartbeat}
		for _, a := range n.Alerts {
			if a.Due() {
				st.Unsent++
			} else {
				st.Open++
			}
		}
		list = append(list, st)
	}
	return list
}

// MeshOverview returns the status of the mesh, its hosts and its apps, as this leader would show it to an administrator. It
// makes no linearizable read, so state may be out of date.
func (ctl *Control) MeshOverview(ctx context.Context, state *state.State) (api.Mesh, []api.Host, []topology.AppStatus) {
	admin := rights.Caller{Local: true}
	return ctl.describeMesh(admin, state), ctl.describeHosts(admin, state, false), ctl.describeApps(ctx, admin, state)
}
