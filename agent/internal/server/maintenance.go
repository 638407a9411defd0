package server

import (
	"cmp"
	"net/http"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// maintenanceAPI begins, shows and cancels the reboot or upgrade of hosts, at the leader.
type maintenanceAPI struct {
	raft   *mesh.LocalRaftServer
	leader Leader
	view   *leaderView
}

func (a *maintenanceAPI) getMaintenance(r *http.Request, _ []byte) (any, error) {
	st, err := a.raft.LinearizableState(r.Context())
	if err != nil {
		return nil, err
	}
	var obs state.Observations
	if st.Maintenance().Active() {
		obs = a.leader.Observations(st)
	}
	return planner.DescribeMaintenance(st, obs), nil
}

func (a *maintenanceAPI) postMaintenance(r *http.Request, body []byte) (any, error) {
	var req api.MaintenanceRequest
	if err := Decode(body, &req); err != nil {
		return nil, err
	}
	if req.All && len(req.Hosts) > 0 {
		return nil, api.Errorf(api.CodeInvalid, "maintain hosts: name hosts or all, not both")
	}
	st, obs, err := a.view.observedState(r.Context())
	if err != nil {
		return nil, err
	}

	begin := state.BeginMaintenance{
		Step: req.Step, Hosts: req.Hosts, Version: req.Version, Packages: req.Packages,
		Timeout: cmp.Or(req.Timeout, intent.Duration(state.DefaultMaintenanceTimeout)),
	}
	if req.All {
		for h := range st.EachHost() {
			begin.Hosts = append(begin.Hosts, h.Name)
		}
	}
	if req.Step == topology.StepReboot { // the plan says which copies can move
		if st, obs, err = a.view.observedStateForLeaving(r.Context(), begin.Hosts...); err != nil {
			return nil, err
		}
	}

	obs.Voters = a.leader.Voters()
	plan, refused := planner.PlanMaintenance(st, obs, begin)
	repeated := !req.DryRun && st.Accepted(r.Header.Get(wire.HeaderRequest)) // a retry of an accepted request; commit then returns the original result
	if refused != nil && !repeated {
		return nil, mesh.Rejection(refused)
	}
	if req.DryRun {
		return plan, nil
	}

	for _, p := range begin.Packages {
		if st.SigningPolicy().Required && len(st.SignedBy(p.Digest)) == 0 {
			return nil, api.Errorf(api.CodeRejected, "upgrade: the %s for %s is not signed by a key that this mesh trusts, and signatures are required; "+
				"put its signature beside it, as FILE.minisig or FILE.sig", p.Format, p.Arch)
		}
	}

	res, err := commit(r, a.raft, state.Command{BeginMaintenance: &begin})
	plan.ID = res.Revision
	return plan, err
}

func (a *maintenanceAPI) postCancel(r *http.Request, _ []byte) (any, error) {
	st, err := a.raft.LinearizableState(r.Context())
	if err != nil {
		return nil, err
	}
	if m := st.Maintenance(); m.Active() || m.Outcome == topology.MaintenanceFailed {
		if _, err := commit(r, a.raft, state.Command{SetMaintenance: &state.SetMaintenance{ID: m.ID, Outcome: topology.MaintenanceCancelled}}); err != nil {
			return nil, err
		}
	}
	return a.getMaintenance(r, nil)
}
