package control

import (
	"cmp"
	"context"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

func (ctl *Control) getMaintenance(ctx context.Context, tx *transaction, _ None) (topology.MaintenanceStatus, error) {
	st, err := tx.read(ctx)
	if err != nil {
		return topology.MaintenanceStatus{}, err
	}
	var obs state.Observations
	if st.Maintenance().Active() {
		obs = ctl.leader.Observations(st)
	}
	return planner.DescribeMaintenance(st, obs), nil
}

func (ctl *Control) beginMaintenance(ctx context.Context, tx *transaction, req api.MaintenanceRequest) (topology.MaintenancePlan, error) {
	if req.All && len(req.Hosts) > 0 {
		return topology.MaintenancePlan{}, api.Errorf(api.CodeInvalid, "maintain hosts: name hosts or all, not both")
	}
	st, obs, err := ctl.observedState(ctx, tx)
	if err != nil {
		return topology.MaintenancePlan{}, err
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
		if st, obs, err = ctl.observedStateForLeaving(ctx, tx, begin.Hosts...); err != nil {
			return topology.MaintenancePlan{}, err
		}
	}

	obs.Voters = ctl.leader.Voters()
	plan, refused := planner.PlanMaintenance(st, obs, begin)
	repeated := !req.DryRun && st.Accepted(tx.caller.RequestID) // a retry of an accepted request; commit then returns the original result
	if refused != nil && !repeated {
		return topology.MaintenancePlan{}, mesh.Rejection(refused)
	}
	if req.DryRun {
		return plan, nil
	}

	for _, p := range begin.Packages {
		if st.SigningPolicy().Required && len(st.SignedBy(p.Digest)) == 0 {
			return topology.MaintenancePlan{}, api.Errorf(api.CodeRejected, "upgrade: the %s for %s is not signed by a key that this mesh trusts, and signatures are required; "+
				"put its signature beside it, as FILE.minisig or FILE.sig", p.Format, p.Arch)
		}
	}

	res, err := tx.commit(ctx, state.Command{BeginMaintenance: &begin})
	plan.ID = res.Revision
	return plan, err
}

func (ctl *Control) cancelMaintenance(ctx context.Context, tx *transaction, _ None) (topology.MaintenanceStatus, error) {
	st, err := tx.read(ctx)
	if err != nil {
		return topology.MaintenanceStatus{}, err
	}
	if m := st.Maintenance(); m.Active() || m.Outcome == topology.MaintenanceFailed {
		if _, err := tx.commit(ctx, state.Command{SetMaintenance: &state.SetMaintenance{ID: m.ID, Outcome: topology.MaintenanceCancelled}}); err != nil {
			return topology.MaintenanceStatus{}, err
		}
	}
	return ctl.getMaintenance(ctx, tx, None{})
}
