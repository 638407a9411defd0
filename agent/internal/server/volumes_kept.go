package server

import (
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/data/volumes"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

// keptDataAPI lists and deletes kept data: volume data that a host still stores although no copy uses it.
type keptDataAPI struct {
	view        *leaderView
	connections *mesh.HostConnections
	data        *volumes.Manager
}

func (a *keptDataAPI) getKeptData(r *http.Request, _ []byte) (any, error) {
	state, obs, err := a.view.observedState(r.Context())
	if err != nil {
		return nil, err
	}
	return append([]topology.KeptData{}, filterVisible(r, planner.ListRetainedData(state, obs), func(k topology.KeptData) string { return k.Copy.App })...), nil
}

// findKeptData looks up a kept data directory, which is volume data that a host still stores although no copy uses it.
// It fails if that host is down.
func (v *leaderView) findKeptData(ctx context.Context, verb, id string) (topology.KeptData, error) {
	state, obs, err := v.observedState(ctx)
	if err != nil {
		return topology.KeptData{}, err
	}
	list := slices.DeleteFunc(planner.ListRetainedData(state, obs), func(k topology.KeptData) bool { return k.ID != id })
	switch {
	case len(list) == 0:
		return topology.KeptData{}, api.Errorf(api.CodeNotFound, "%s kept data %q: no host reports it (ganglion volume list)", verb, clip.Text(id))
	case slices.ContainsFunc(list, func(k topology.KeptData) bool { return k.Host != list[0].Host }):
		return list[0], api.Errorf(api.CodeRejected,
			"%s kept data %s: several hosts report it; remove the one that does not have it (ganglion volume list)", verb, id)
	case !obs.Hosts[list[0].Host].Alive:
		return list[0], api.Errorf(api.CodeRejected, "%s kept data %s: host %s has it and is off; start that host", verb, id, list[0].Host)
	}
	return list[0], nil
}

// deletionReportTimeout is how long a request to delete kept volume data waits for the host to report that the data is gone.
const deletionReportTimeout = 3 * time.Second

func (a *keptDataAPI) deleteKeptData(r *http.Request, _ []byte) (any, error) {
	k, err := a.view.findKeptData(r.Context(), "delete", r.PathValue("id"))
	if err != nil {
		return nil, err
	}
	host, _ := gossip.Find(a.view.pool.Members(), k.Host)
	if err := a.connections.ClientForMember(host).Delete(r.Context(), "/v1/local/kept/"+k.ID, nil); err != nil {
		return nil, api.Errorf(api.CodeOf(err), "delete kept data %s on host %s: %v", k.ID, k.Host, err)
	}

	ctx, cancel := context.WithTimeout(r.Context(), deletionReportTimeout)
	defer cancel()
	for sleep.For(ctx, 20*time.Millisecond) {
		if rep, _ := a.view.reports.Of(k.Host, time.Now()).LastKnown(); !slices.ContainsFunc(rep.Kept, func(x topology.KeptData) bool { return x.ID == k.ID }) {
			break
		}
	}
	return k, nil
}

func (a *keptDataAPI) deleteLocalKeptData(r *http.Request, _ []byte) (any, error) {
	if err := a.data.DeleteRetainedData(r.Context(), r.PathValue("id")); err != nil {
		return nil, api.Errorf(api.CodeRejected, "%v", err)
	}
	return nil, nil
}
