package server

import (
	"cmp"
	"log/slog"
	"net/http"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/data/backups"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/mesh/freeze"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// meshAPI serves the settings, voters, joins and snapshots of the mesh.
type meshAPI struct {
	live   *liveProgramsAPI
	self   *mesh.Self
	pool   *gossip.Pool
	raft   *mesh.LocalRaftServer
	router *mesh.Router
	host   Host
	leader Leader
	freeze *freeze.Manager
	view   *leaderView
	log    *slog.Logger

	certLife time.Duration // lifetime of a joining host's certificate, unless its release cannot renew it
	secrets  *secretsAPI
	backups  *backups.Manager
}

// getMesh returns the identity, settings and voters of the mesh.
func (ma *meshAPI) getMesh(r *http.Request, _ []byte) (any, error) {
	state, err := ma.raft.LinearizableState(r.Context())
	if err != nil {
		return nil, err
	}
	return ma.describe(r, state), nil
}

func (ma *meshAPI) describe(r *http.Request, current *state.State) api.Mesh {
	m := meshSettingsOf(current)
	for _, p := range ma.view.raftServers() {
		if p.Leader {
			m.Leader = p.Name
		}
		if p.Voter {
			m.Voters = append(m.Voters, p.Name)
		}
	}

	m.Frozen = visibleFreeze(r, frozenView(ma.freeze.FreezeState()))
	for _, st := range ma.live.listPrograms(r, current) {
		st.Reads, st.Decisions = nil, nil
		m.Live = append(m.Live, st)
	}
	if d := ma.leader.Decision(); d != nil {
		m.Held, m.GateShut, m.Balance = whyFailoverBlocked(*d), d.GateShut, d.Balance
	}

	if m.Addresses = ma.leader.Addresses(current); rightsOf(r).Scoped() {
		m.Balance = "" // hide the text, which may name a copy of another operator's app
		m.Addresses = slices.DeleteFunc(m.Addresses, func(a api.MeshAddress) bool { return a.Rule != "" })
	} else {
		m.BackupChores, m.Notifies = ma.backups.MaintenanceStatus(), notifyStatuses(current)
		m.ExpiringTokens, m.UnsavedSecrets = expiringTokens(current.Tokens(), time.Now()), state.SecretsMissingFromBackups(current)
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
	}
}

// getPeers lists the Raft servers of the mesh.
func (ma *meshAPI) getPeers(r *http.Request, _ []byte) (any, error) {
	if _, err := ma.raft.LinearizableState(r.Context()); err != nil {
		return nil, err
	}
	return ma.view.raftServers(), nil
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

// postMesh changes settings of the mesh.
func (ma *meshAPI) postMesh(r *http.Request, body []byte) (any, error) {
	var req api.MeshSettings
	if err := Decode(body, &req); err != nil {
		return nil, err
	}
	cmds, set, err := meshSettingsCommands(req)
	if err != nil {
		return nil, err
	}
	if req.Workers == topology.BoundaryOptIn {
		st, err := ma.raft.LinearizableState(r.Context())
		if err != nil {
			return nil, err
		}
		if why := state.CheckCanRestrictWorkers(st); why != nil {
			return nil, mesh.Rejection(why)
		}
	}

	out := api.MeshSet{MeshSettings: set}
	for i, cmd := range cmds {
		if i > 0 { // an idempotency key covers only one command
			r.Header.Del(wire.HeaderRequest)
		}
		res, err := commit(r, ma.raft, cmd)
		if err != nil {
			return nil, err
		}
		out.Revision = res.Revision
	}
	ma.log.Info("mesh setting changed", "setting", set, "revision", out.Revision)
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
		set.CopyRange, set.Link, set.LinkPort, set.LinkMTU = n.Range, n.Link, n.Port, n.MTU
	}
	if len(cmds) == 0 {
		return nil, set, api.Errorf(api.CodeInvalid, "set mesh: no setting is named; there are rebalance, reflex_stage, "+
			"service_range, image_root, self_cordon, workers, confined_reach, copy_range, link, link_port and link_mtu")
	}
	return cmds, set, nil
}
