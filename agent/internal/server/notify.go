package server

import (
	"context"
	"net/http"
	"net/url"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

// notifyAPI tests and deletes the webhooks that receive the mesh's alerts. It runs on the leader.
type notifyAPI struct {
	raft *mesh.LocalRaftServer
	test func(ctx context.Context, state *state.State, name string) error
}

// postTest sends a test message to a webhook, and waits for the webhook's answer.
func (a *notifyAPI) postTest(r *http.Request, _ []byte) (any, error) {
	state, err := a.raft.LinearizableState(r.Context())
	if err != nil {
		return nil, err
	}
	return struct{}{}, a.test(r.Context(), state, r.PathValue("name"))
}

func (a *notifyAPI) deleteNotify(r *http.Request, _ []byte) (any, error) {
	name := r.PathValue("name")
	before, err := a.raft.LinearizableState(r.Context())
	if err != nil {
		return nil, err
	}
	res, err := commit(r, a.raft, state.Command{DeleteNotify: &state.DeleteNotify{Name: name}})
	if err != nil {
		return nil, err
	}
	gone := intent.Change{Op: intent.OpRemove, Kind: intent.ChangeNotify, Name: name}
	return api.ApplyResponse{
		Revision: res.Revision, Changes: []intent.Change{gone},
		Unguarded: state.WarnIfAlertsOrBackupsEnd(before, []intent.Change{gone}),
	}, nil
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
func (s *Server) MeshOverview(ctx context.Context, state *state.State) (api.Mesh, []api.Host, []topology.AppStatus) {
	r := (&http.Request{URL: &url.URL{}}).WithContext(ctx)
	return s.mesh.describe(r, state), s.hosts.listHosts(r, state), s.status.listStatuses(r, state)
}
