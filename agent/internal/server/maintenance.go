package server

import (
	"cmp"
	"net/http"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

// maintenanceAPI begins, shows and cancels the reboot or upgrade of hosts, at the leader.
type maintenanceAPI struct {
	raft   *mesh.LocalRaftServer
	leader Leader
	view   *leaderView
}

func (a *maintenanceAPI) getMaintenance(r *http.Request, _ []byte) (any, error) {
	state, err := a.raft.LinearizableState(r.Context())
	if err != nil {
		return nil, err
	}
	var obs topology.Observations
	if state.Maintenance().Active() {
		obs = a.leader.Observations(state)
	}
	return planner.DescribeMaintenance(state, obs), nil
}

func (a *maintenanceAPI) postMaintenance(r *http.Request, body []byte) (any, error) {
	var req api.MaintenanceRequest
	if err := Decode(body, &req); err != nil {
		return nil, err
	}
	if req.All && len(req.Hosts) > 0 {
		return nil, api.Errorf(api.CodeInvalid, "maintain hosts: name hosts or all, not both")
	}
	state, obs, err := a.view.observedState(r.Context())
	if err != nil {
		return nil, err
	}

	begin := topology.BeginMaintenance{
		Step: req.Step, Hosts: req.Hosts, Version: req.Version, Packages: req.Packages,
		Timeout: cmp.Or(req.Timeout, intent.Duration(topology.DefaultMaintenanceTimeout)),
	}
	if req.All {
		for h := range state.EachHost() {
			begin.Hosts = append(begin.Hosts, h.Name)
		}
	}
	if req.Step == topology.StepReboot { // the plan says which copies can move
		if state, obs, err = a.view.observedStateForLeaving(r.Context(), begin.Hosts...); err != nil {
			return nil, err
		}
	}

	obs.Voters = a.leader.Voters()
	plan, refused := planner.PlanMaintenance(state, obs, begin)
	repeated := !req.DryRun && state.Accepted(r.Header.Get(api.HeaderRequest)) // a retry of an accepted request; commit then returns the original result
	if refused != nil && !repeated {
		return nil, mesh.Rejection(refused)
	}
	if req.DryRun {
		return plan, nil
	}

	for _, p := range begin.Packages {
		if state.SigningPolicy().Required && len(state.SignedBy(p.Digest)) == 0 {
			return nil, api.Errorf(api.CodeRejected, "upgrade: the %s for %s is not signed by a key that this mesh trusts, and signatures are required; "+
				"put its signature beside it, as FILE.minisig or FILE.sig", p.Format, p.Arch)
		}
	}

	res, err := commit(r, a.raft, topology.Command{BeginMaintenance: &begin})
	plan.ID = res.Revision
	return plan, err
}

func (a *maintenanceAPI) postCancel(r *http.Request, _ []byte) (any, error) {
	state, err := a.raft.LinearizableState(r.Context())
	if err != nil {
		return nil, err
	}
	if m := state.Maintenance(); m.Active() || m.Outcome == topology.MaintenanceFailed {
		if _, err := commit(r, a.raft, topology.Command{SetMaintenance: &topology.SetMaintenance{ID: m.ID, Outcome: topology.MaintenanceCancelled}}); err != nil {
			return nil, err
		}
	}
	return a.getMaintenance(r, nil)
}
