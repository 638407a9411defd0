package control

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/rights"
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
	"github.com/ganglion-mesh/ganglion/internal/trust"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

// The roles of a host as `hosts` shows them.
const (
	roleLeader = "leader"
	roleVoter  = "voter"
	roleAgent  = "agent"
)

// listHosts lists the hosts of the roster.
func (ctl *Control) listHosts(ctx context.Context, tx *transaction, withData bool) ([]api.Host, error) {
	state, err := tx.read(ctx)
	if err != nil {
		return nil, err
	}
	return ctl.describeHosts(tx.caller, state, withData), nil
}

func (ctl *Control) describeHosts(caller rights.Caller, st *state.State, withData bool) []api.Host {
	now := time.Now()
	roles := map[string]string{}
	for _, p := range ctl.raftServers() {
		switch {
		case p.Leader:
			roles[p.Name] = roleLeader
		case p.Voter:
			roles[p.Name] = roleVoter
		}
	}

	all := ctl.pool.Members()
	members := mesh.ByName(all)
	closed, broken := ctl.leader.NetworkFaults(all, now)
	// The reports on copies matter only while hosts take turns, and most of the observations are about them.
	obs := ctl.leader.ObservationsOfApps(st, func(string) bool { return false })
	if st.Maintenance().Active() || planner.AreHostSettingsRollingOut(st, obs) {
		obs = ctl.leader.Observations(st)
	}
	maintenance := planner.DescribeMaintenance(st, obs)
	waits := planner.PlanHostSettingsRollout(st, obs, ctl.leader.Voters).Waits
	cordonsIgnored := planner.WhyCordonsAreIgnored(st, obs)

	out, ingress := []api.Host{}, state.IngressHosts(st)
	for _, h := range st.Hosts() {
		line := ctl.describeHost(st, h, mesh.MemberOf(members, h), obs.Hosts[h.Name], roles[h.Name], now)
		if line.Status != statusJoining {
			line.Notes = append(mesh.WarningsFromTexts(troubles.HostNetwork, closed[h.Name]...), line.Notes...)
			line.BrokenPaths = broken[h.Name]
		}
		line.Notes = append(ctl.releaseNotes(st, h.Name, obs), line.Notes...)
		if line.Cordon != nil {
			line.Cordon.Ignored = cordonsIgnored
		}
		line.Notes, line.Note = mesh.FormatWarnings(line.Notes)
		line.Reflexes = caller.VisibleReflexTroubles(line.Reflexes)
		line.Settings = describeHostSettings(h, obs.Hosts[h.Name], waits[h.Name], state.HostBeingConfigured(st))
		if waits[h.Name] != "" && caller.Rights().Scoped() {
			// Use a generic text, because the real one may name apps that this caller is not allowed to see.
			line.Settings.Waits = "it is not its turn, or its agent restarts"
		}
		if _, runsIngress := slices.BinarySearch(ingress, h.Name); runsIngress {
			line.Ingress = ctl.ingressReportOf(h.Name, line.Status == statusJoining, now)
		}
		if maintenance.IsActiveOrFailed() && maintenance.Host == h.Name {
			if line.Maintenance = &maintenance; caller.Rights().Scoped() {
				maintenance.Why = "" // hide the reason, which may name apps outside the caller's rights
			}
		}
		if withData {
			line.Data = caller.VisibleData(ctl.appDataOnHost(st, h, now))
		}
		out = append(out, line)
	}
	return caller.VisibleHosts(out)
}

// ingressReportOf returns the state of the ingress on a host that should run it.
func (ctl *Control) ingressReportOf(host string, joining bool, now time.Time) *api.IngressReport {
	r, current := ctl.reports.Of(host, now).Current()
	switch {
	case joining:
		return &api.IngressReport{Why: api.IngressStarts}
	case !current:
		return &api.IngressReport{Why: "the host does not report to the leader"}
	case r.Ingress == nil:
		return &api.IngressReport{Why: "the host runs no ingress yet"}
	}
	return &api.IngressReport{Ready: r.Ingress.Ready, Why: mesh.JoinWarnings([]string{r.Ingress.Why})}
}

// The values of api.Host.Status other than the member statuses of gossip.
const (
	statusSuspect = "suspect" // gossip sees the host alive, but it does not report to the leader
	statusJoining = "joining" // the host has just enrolled, and is not yet in gossip or has not yet reported
)

func hostStatus(m gossip.Member, o state.HostObs) string {
	switch {
	case o.Joining:
		return statusJoining
	case m.Name == "":
		return string(gossip.StatusFailed)
	case m.Status == gossip.StatusAlive && mesh.Suspect(o):
		return statusSuspect
	}
	return string(m.Status)
}

// countCopiesOn counts the copies placed on a host, except finished runs of jobs.
func countCopiesOn(state *state.State, host string) (n int) {
	for p := range state.EachPlacementOn(host) {
		if !state.IsFinishedJobRun(*p) {
			n++
		}
	}
	return n
}

// releaseNotes returns a note if a host's agent is below the floor, or if the host keeps the mesh below it.
func (ctl *Control) releaseNotes(st *state.State, host string, obs state.Observations) []api.Note {
	if node := ctl.raft.Node(); node != nil {
		if below := node.BelowFloor(st); below != nil {
			i := slices.IndexFunc(below.Voters, func(v consensus.BlockingVoter) bool { return v.Host == host })
			if i >= 0 && (below.Voters[i].Old || obs.Settled) { // a new leader first waits to hear from the voters
				return []api.Note{{Kind: troubles.VoterBlocksMesh, Text: below.Voters[i].Reason()}}
			}
		}
	}
	if obs.Hosts[host].BelowFloor() {
		text := "runs a release before " + state.MinRelease + ", so it keeps its copies and gets no new ones: upgrade it"
		return []api.Note{{Kind: troubles.HostTooOld, Text: text}}
	}
	return nil
}

func (ctl *Control) describeHost(state *state.State, h state.Host, m gossip.Member, o state.HostObs, role string, now time.Time) api.Host {
	line := api.Host{
		Name: h.Name, Addr: m.Addr, Status: hostStatus(m, o), Drain: h.Drain, Role: role, Version: m.Tags[mesh.TagVersion],
		Labels: map[string]string{}, Copies: countCopiesOn(state, h.Name), Vitals: mesh.VitalsOf(ctl.pool, h.Name), MeshAddr: m.Tags[mesh.TagMesh],
	}
	if role == "" {
		line.Role = roleAgent
	}
	note := func(kind troubles.Kind, text string) {
		line.Notes = append(line.Notes, api.Note{Kind: kind, Text: text})
	}

	// Use the host's last report even if it is old, so that its troubles stay visible while the host is silent.
	last := ctl.reports.Of(h.Name, now)
	r, ok := last.LastKnown()
	_, line.Reporting = last.Current()
	line.Starting, line.Disk, line.Vitals = r.Starting, o.Disk, mesh.FresherVitals(line.Vitals, r.Vitals, last.Age)
	line.DiskFull = durable.LacksSpace(o.Disk)
	if o.Cordon != "" {
		line.Cordon = &api.Cordon{Cause: o.Cordon, Why: mesh.JoinWarnings([]string{r.Cordon.Why})}
	}
	line.NeverVoter, line.Reflexes = r.Voter == "never", admit.BoundReflexTroubles(r.Reflexes)
	line.Addresses = floatingAddressesAt(h.Name, state.HeldAddresses(), r, line.Reporting)

	switch {
	case ok && r.HostID != h.ID:
		note(troubles.HostIdentity, "another host reports under this name")
	case o.Labels != nil:
		line.Labels = o.Labels
	}
	if h.Worker {
		if line = markedAsWorker(line); o.Labels != nil {
			line.Labels = o.Labels
		}
	}

	if h.Removing {
		note(troubles.HostLeaving, "is being removed: ganglion remove "+h.Name+" goes on, ganglion undrain takes it back")
	}
	if m.Status == gossip.StatusAlive && !o.Joining && !line.Reporting {
		note(troubles.HostSilent, "gossips, but does not report to the leader")
	}
	if m.Status == gossip.StatusFailed && line.Reporting {
		note(troubles.HostNetwork, fmt.Sprintf("reports to the leader, but gossip does not reach it: check port %d (TCP and UDP)", m.Port))
	}
	line.Notes = append(line.Notes, r.KindedNotes...)
	return line
}

// drain starts the drain of a host.
func (ctl *Control) drain(ctx context.Context, tx *transaction, req Named[api.DrainRequest]) (api.ApplyResponse, error) {
	if req.Body.MoveData {
		if err := ctl.moveDataOffHost(ctx, tx, req.Name); err != nil {
			return api.ApplyResponse{}, err
		}
	} else {
		ctl.cfg.Inspector.Inspect(ctx, state.Inquiry{Needs: tx.latest().NeedsOfCopiesOn(req.Name)})
	}
	return tx.change(ctx, state.Command{SetDrain: &state.SetDrain{Host: req.Name, Drain: topology.DrainDraining, MayStop: req.Body.Stop}})
}

// undrain ends the drain of a host.
func (ctl *Control) undrain(ctx context.Context, tx *transaction, req Named[api.DrainRequest]) (api.ApplyResponse, error) {
	return tx.change(ctx, state.Command{SetDrain: &state.SetDrain{Host: req.Name, Drain: topology.DrainNone}})
}

// moveDataOffHost starts moving the data off a host before its drain.
func (ctl *Control) moveDataOffHost(ctx context.Context, tx *transaction, host string) error {
	state, obs, err := ctl.observedStateForLeaving(ctx, tx, host)
	if err != nil {
		return err
	}
	moves, stay := planner.Evacuation(state, obs, host)
	if len(stay) > 0 {
		return api.Errorf(api.CodeRejected, "move the data off host %s: no other host takes %s; nothing was changed", host, joinUnplacedReasons(stay))
	}
	return ctl.beginCopyMoves(ctx, tx, moves)
}

func joinUnplacedReasons(stay []topology.Unplaced) string {
	var why []string
	for _, u := range stay {
		why = append(why, fmt.Sprintf("%s: %s", u.Copy, u.Reason))
	}
	return strings.Join(why, "; ")
}

func (ctl *Control) beginCopyMoves(ctx context.Context, tx *transaction, moves []state.MoveCopy) error {
	for _, m := range moves {
		// The idempotency key can cover only one command, so save it for the drain that follows. The moves need none,
		// because a retry skips those already in progress.
		if _, err := tx.commitWithoutKey(ctx, state.Command{MoveCopy: &m}); err != nil {
			return err
		}
	}
	return nil
}

// floatingAddressesAt lists the floating addresses that a host holds. A fresh report overrules the lease: the host may have
// failed to add the address, or may be releasing it.
func floatingAddressesAt(host string, held []state.HeldAddress, r peerapi.Report, fresh bool) (out []api.HostAddress) {
	for _, a := range held {
		if a.Host == host && (!fresh || slices.Contains(r.Wants, a.Address)) {
			out = append(out, api.HostAddress{Address: a.Address, Token: a.Token})
		}
	}
	return out
}

// markedAsWorker marks an entry in the list of hosts as a worker.
func markedAsWorker(host api.Host) api.Host {
	host.Role, host.Worker, host.NeverVoter = trust.RoleWorker, true, true
	return host
}

// allOthersAreWorkers reports whether all hosts of the mesh except the named one are workers.
func allOthersAreWorkers(st *state.State, name string) bool {
	return !slices.ContainsFunc(st.Hosts(), func(h state.Host) bool { return h.Name != name && !h.Worker })
}
