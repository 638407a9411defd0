package leader

import (
	"cmp"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/mesh/freeze"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
	"github.com/ganglion-mesh/ganglion/internal/wire/reach"
)

// Observations returns the input of planner.Decide, as of now.
func (l *Leader) Observations(state *state.State) state.Observations {
	return l.ObservationsOfApps(state, everyApp)
}

// ObservationsOfApps is Observations without the copies and programs of the apps for which covers returns false.
func (l *Leader) ObservationsOfApps(state *state.State, covers func(app string) bool) state.Observations {
	return l.observe(state, covers, l.cfg.Mesh.Pool.Members(), l.cfg.Freeze.FreezeState(), time.Now())
}

func everyApp(string) bool { return true }

// observe collects the planner's input that is not in the Raft state, such as host reports, gossip status and lease ages.
// The leader's loop, status queries and dry runs all use it, so they agree.
func (l *Leader) observe(st *state.State, covers func(app string) bool, members []gossip.Member, frozen *freeze.State, now time.Time) state.Observations {
	obs := l.reports.observeApps(st.Hosts(), covers, members, now)
	l.reachability.Load().markUnreachable(obs)
	state.MergeDeclaredLabelsInto(st, obs)
	state.SanitizeWorkerReports(st, obs)
	obs.GateShut, obs.CalmFor = l.failureGateState(now)
	l.leases.observe(&obs, st, l.reports)
	obs.Repaid = l.budget.expiredTokenGrants(st)
	obs.Freeze, obs.Leader = state.Freeze{All: frozen.IsWholeMeshFrozen(), Apps: frozen.Apps()}, l.cfg.Mesh.Self.Name
	l.timers.addElapsedTimes(&obs, st, now)
	l.permittedStops.addToObservations(&obs, now)
	l.programs.observe(&obs, st, covers, now)
	l.inspector.observe(&obs)
	if st.Maintenance().Active() {
		obs.Voters = l.Voters()
	}
	return obs
}

// Voters returns, by host name, whether each Raft voter answers this leader. A voter whose host is no longer known to
// gossip appears under its server ID.
func (l *Leader) Voters() map[string]bool {
	node := l.cfg.Mesh.Raft.Node()
	if node == nil {
		return nil
	}
	hostOf := map[string]string{node.ServerID(): l.cfg.Mesh.Self.Name}
	for _, m := range l.cfg.Mesh.Pool.Tagged(mesh.TagRaftID) {
		if h, _ := node.State().Host(m.Name); !h.Worker {
			hostOf[m.Tags[mesh.TagRaftID]] = m.Name
		}
	}
	voters := map[string]bool{}
	for _, p := range node.Status().Peers {
		if p.Voter {
			voters[cmp.Or(hostOf[p.ID], p.ID)] = p.Healthy
		}
	}
	return voters
}

func (l *Leader) failureGateState(now time.Time) (closed bool, healthyFor time.Duration) {
	l.gateMu.Lock()
	defer l.gateMu.Unlock()
	return l.gate.Shut, l.gate.HostsHealthyFor(now)
}

// updateFailureGate stores the state of the failure gate, which closes to pause automatic moves while too many hosts are
// unhealthy. While the gate is closed, it also records which hosts are unhealthy.
func (l *Leader) updateFailureGate(closed, enoughHostsHealthy bool, state *state.State, obs state.Observations, now time.Time) {
	l.gateMu.Lock()
	defer l.gateMu.Unlock()
	if l.gate.Update(closed, enoughHostsHealthy, now); !closed {
		return
	}
	for h := range state.EachHost() {
		if planner.Unhealthy(obs.Hosts[h.Name]) {
			l.gate.RecordUnhealthyHost(h.ID)
		}
	}
}

// forgetRemovedHostFailures lets automatic moves resume if they were paused because of failed hosts that have since been
// removed from the mesh.
func (l *Leader) forgetRemovedHostFailures(state *state.State) {
	l.gateMu.Lock()
	defer l.gateMu.Unlock()
	if l.gate.Shut {
		l.gate.ForgetRemovedHosts(len(state.Hosts()), func(id string) bool {
			_, removed := state.Revoked(id)
			return removed
		})
	}
}

// Reports returns the last report of each host.
func (l *Leader) Reports() *HostReports { return l.reports }

// Names returns the names table, which is served while this host leads.
func (l *Leader) Names() *NamesTable { return l.names }

// Report stores the report of a host and returns the answer to it. The host and the leader exchange their freeze
// records if those differ. If two machines report with one identity, only the first one's reports are stored.
func (l *Leader) Report(rep peerapi.Report) peerapi.ReportAck {
	if err := l.cfg.Freeze.Merge(rep.Freezes); err != nil {
		l.log.Debug("merge freeze records", "host", rep.Host, "error", err)
	}
	rep.Freezes = nil

	if node := l.cfg.Mesh.Raft.Node(); node != nil {
		if h, _ := node.State().Host(rep.Host); h.Worker { // ignore a worker's clock, or many workers could shift the time used for certificates
			rep.Clock = 0
		}
	}

	now := time.Now()
	if rep.Host == l.cfg.Mesh.Self.Name {
		l.reports.resetIfLeaderStalled(now)
	}
	ack := peerapi.ReportAck{Holder: l.reports.duplicateHostAddr(rep, now)}
	if ack.Holder == "" {
		ack.EveryMS = l.reports.store(rep, now).Milliseconds()
	}

	ack.Clock, ack.Freeze, ack.TryAgain = l.reports.cachedClockMillis(now), l.cfg.Freeze.Digest(), l.ports.shouldReprobe(rep.Host)
	if node := l.cfg.Mesh.Raft.Node(); node != nil {
		ack.GossipStep, ack.MeshTime = node.State().Trust().Rotation.Step, l.cfg.Mesh.Self.Identity.ExpiryCheckTime().UnixMilli()
		ack.Paths = l.paths.pathsFor(node.State(), rep, now)
	}
	if d := l.Decision(); d != nil {
		ack.Rounds, ack.YieldAddress = d.Rounds[rep.Host], d.YieldsAddress == rep.Host
	}
	ack.Reached = reach.Undecided
	if q := l.reachability.Load(); q != nil {
		ack.Probe, ack.Reached = q.Probes[rep.Host], q.HostReachability(rep.Host)
	}
	if ack.Freeze != rep.Freeze {
		ack.Freezes = l.cfg.Freeze.Records()
	}
	return ack
}
