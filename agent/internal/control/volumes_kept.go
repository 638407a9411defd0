package control

import (
	"context"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/rights"
	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

func (ctl *Control) listKeptData(ctx context.Context, tx *transaction, _ None) ([]topology.KeptData, error) {
	state, obs, err := ctl.observedState(ctx, tx)
	if err != nil {
		return nil, err
	}
	return append([]topology.KeptData{}, rights.Visible(tx.caller, planner.ListRetainedData(state, obs), func(k topology.KeptData) string { return k.Copy.App })...), nil
}

// findKeptData looks up a kept data directory, which is volume data that a host still stores although no copy uses it.
// It fails if that host is down.
func (ctl *Control) findKeptData(ctx context.Context, tx *transaction, verb, id string) (topology.KeptData, error) {
	state, obs, err := ctl.observedState(ctx, tx)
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

func (ctl *Control) deleteKeptData(ctx context.Context, tx *transaction, id string) (topology.KeptData, error) {
	k, err := ctl.findKeptData(ctx, tx, "delete", id)
	if err != nil {
		return topology.KeptData{}, err
	}
	host, _ := gossip.Find(ctl.pool.Members(), k.Host)
	if err := ctl.connections.ClientForMember(host).Delete(ctx, "/v1/local/kept/"+k.ID, nil); err != nil {
		return topology.KeptData{}, api.Errorf(api.CodeOf(err), "delete kept data %s on host %s: %v", k.ID, k.Host, err)
	}

	ctx, cancel := context.WithTimeout(ctx, deletionReportTimeout)
	defer cancel()
	for sleep.For(ctx, 20*time.Millisecond) {
		if rep, _ := ctl.reports.Of(k.Host, time.Now()).LastKnown(); !slices.ContainsFunc(rep.Kept, func(x topology.KeptData) bool { return x.ID == k.ID }) {
			break
		}
	}
	return k, nil
}

func (ctl *Control) deleteLocalKeptData(ctx context.Context, _ *transaction, id string) (None, error) {
	if err := ctl.cfg.Data.DeleteRetainedData(ctx, id); err != nil {
		return None{}, api.Errorf(api.CodeRejected, "%v", err)
	}
	return None{}, nil
}
