package control

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/rights"
	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

// getMesh returns the identity, settings and voters of the mesh.
func (ctl *Control) getMesh(ctx context.Context, tx *transaction, _ None) (api.Mesh, error) {
	state, err := tx.read(ctx)
	if err != nil {
		return api.Mesh{}, err
	}
	return ctl.describeMesh(tx.caller, state), nil
}

func (ctl *Control) describeMesh(caller rights.Caller, current *state.State) api.Mesh {
	m := meshSettingsOf(current)
	for _, p := range ctl.raftServers() {
		if p.Leader {
			m.Leader = p.Name
		}
		if p.Voter {
			m.Voters = append(m.Voters, p.Name)
		}
	}

	m.Frozen = caller.VisibleFreeze(frozenView(ctl.cfg.Freeze.FreezeState()))
	for _, st := range ctl.visiblePrograms(caller, current) {
		st.Reads, st.Decisions = nil, nil
		m.Live = append(m.Live, st)
	}
	if d := ctl.leader.Decision(); d != nil {
		m.Held, m.GateShut, m.Balance = whyFailoverBlocked(*d), d.GateShut, d.Balance
	}

	if m.Addresses = ctl.leader.Addresses(current); caller.Rights().Scoped() {
		m.Balance = "" // hide the text, which may name a copy of another operator's app
		m.Addresses = slices.DeleteFunc(m.Addresses, func(a api.MeshAddress) bool { return a.Rule != "" })
	} else {
		m.BackupChores, m.Notifies = ctl.cfg.Backups.MaintenanceStatus(), notifyStatuses(current)
		m.ExpiringTokens, m.UnsavedSecrets = expiringTokens(current.Tokens(), time.Now()), state.SecretsMissingFromBackups(current)
		m.UnconfinedTokens = unconfinedTokens(current.Tokens(), time.Now())
	}
	return m
}

// meshSettingsOf returns the identity and the settings of a mesh.
func meshSettingsOf(st *state.State) api.Mesh {
	network := st.Network()
	return api.Mesh{
		ID: st.MeshID(), Name: st.MeshName(), Revision: st.Revision(), Voters: []string{},
		Rebalance: st.RebalanceSetting().String(), ReflexStage: st.RuleRolloutPolicy().String(), ServiceRange: st.Services().Range().String(),
		ImageRoot: state.ImagesOf(st).RunAsRootSetting(), Signing: meshSigning(st.SigningPolicy()), Boundaries: state.TrustBoundariesOf(st),
		SelfCordon: st.SelfCordon().String(), CopyRange: network.Range, Link: network.Link, LinkPort: network.Port, LinkMTU: network.MTU,
		PrivateRanges: network.Private,
	}
}

// listPeers lists the Raft servers of the mesh.
func (ctl *Control) listPeers(ctx context.Context, tx *transaction, _ None) ([]api.Peer, error) {
	if _, err := tx.read(ctx); err != nil {
		return nil, err
	}
	return ctl.raftServers(), nil
}

// whyFailoverBlocked explains why the copies of lost hosts are not moved, or would not be. It returns "" if nothing prevents that.
func whyFailoverBlocked(d planner.Decision) string {
	switch {
	case d.OpensIn > 0:
		why := cmp.Or(d.Held, "too many hosts looked unhealthy a moment ago: lost hosts would keep their copies")
		return why + "; the failure gate opens in " + max(d.OpensIn.Round(time.Second), time.Second).String()
	case d.Held != "":
		return d.Held
	case d.GateShut:
		return "too many hosts look unhealthy to believe it: lost hosts would keep their copies"
	}
	return ""
}

// setMesh changes settings of the mesh.
func (ctl *Control) setMesh(ctx context.Context, tx *transaction, req api.MeshSettings) (api.MeshSet, error) {
	cmds, set, err := meshSettingsCommands(req)
	if err != nil {
		return api.MeshSet{}, err
	}
	if req.Workers == topology.BoundaryOptIn {
		st, err := tx.read(ctx)
		if err != nil {
			return api.MeshSet{}, err
		}
		if why := state.CheckCanRestrictWorkers(st); why != nil {
			return api.MeshSet{}, mesh.Rejection(why)
		}
	}

	out := api.MeshSet{MeshSettings: set}
	key := tx.caller.RequestID
	for _, cmd := range cmds {
		res, err := tx.commitWith(ctx, cmd, key, commitTimeout)
		if err != nil {
			return api.MeshSet{}, err
		}
		out.Revision, key = res.Revision, "" // an idempotency key covers only one command
	}
	ctl.log.Info("mesh setting changed", "setting", set, "revision", out.Revision)
	return out, nil
}

// meshSettingsCommands returns the commands that change the settings, and the new settings.
func meshSettingsCommands(req api.MeshSettings) (cmds []state.Command, set api.MeshSettings, err error) {
	if req.Rebalance != "" {
		v, err := state.ParseRebalance(req.Rebalance)
		if err != nil {
			return nil, set, api.Errorf(api.CodeInvalid, "%v", err)
		}
		cmds, set.Rebalance = append(cmds, state.Command{Rebalance: &state.SetRebalance{Rebalance: v}}), v.String()
	}
	if req.ReflexStage != "" {
		v, err := state.ParseRuleRolloutPolicy(req.ReflexStage)
		if err != nil {
			return nil, set, api.Errorf(api.CodeInvalid, "%v", err)
		}
		cmds, set.ReflexStage = append(cmds, state.Command{ReflexStage: &state.SetRuleRolloutPolicy{ReflexStage: v}}), v.String()
	}
	if req.ServiceRange != "" {
		v, err := state.ParseServiceRange(req.ServiceRange)
		if err != nil {
			return nil, set, api.Errorf(api.CodeInvalid, "%v", err)
		}
		cmds, set.ServiceRange = append(cmds, state.Command{ServiceRange: &state.SetServiceRange{Range: v.String()}}), v.String()
	}
	if req.ImageRoot != "" {
		v, err := state.ParseImageRoot(req.ImageRoot)
		if err != nil {
			return nil, set, api.Errorf(api.CodeInvalid, "%v", err)
		}
		cmds, set.ImageRoot = append(cmds, state.Command{ImageRoot: &v}), req.ImageRoot
	}
	if req.SelfCordon != "" {
		v, err := state.ParseSelfCordon(req.SelfCordon)
		if err != nil {
			return nil, set, api.Errorf(api.CodeInvalid, "%v", err)
		}
		cmds, set.SelfCordon = append(cmds, state.Command{SelfCordon: &v}), req.SelfCordon
	}
	if b := req.Boundaries; b != (topology.Boundaries{}) {
		if err := state.ValidateTrustBoundaries(b); err != nil {
			return nil, set, api.Errorf(api.CodeInvalid, "%v", err)
		}
		cmds, set.Boundaries = append(cmds, state.Command{Boundaries: &b}), b
	}
	if n := admit.NetworkSettingsOf(req); n != (state.NetworkSettings{}) {
		if err := n.Check(); err != nil {
			return nil, set, api.Errorf(api.CodeInvalid, "%v", err)
		}
		cmds = append(cmds, state.Command{SetNetwork: &state.SetNetwork{Settings: n}})
		set.CopyRange, set.Link, set.LinkPort, set.LinkMTU, set.PrivateRanges = n.Range, n.Link, n.Port, n.MTU, n.Private
	}
	if len(cmds) == 0 {
		return nil, set, api.Errorf(api.CodeInvalid, "set mesh: no setting is named; there are rebalance, reflex_stage, "+
			"service_range, image_root, self_cordon, workers, confined_reach, private_ranges, copy_range, link, link_port and link_mtu")
	}
	return cmds, set, nil
}
