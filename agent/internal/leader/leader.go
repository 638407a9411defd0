// Package leader does the work of a host while it leads the mesh. It collects the reports of the hosts, passes them to
// planner.Decide, commits the decisions and publishes them as events. It also renews leases, permits mesh-wide actions
// and maintains the set of Raft voters.
package leader

import (
	"context"
	"errors"
	"log/slog"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/lib/panics"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/mesh/freeze"
	"github.com/ganglion-mesh/ganglion/internal/mesh/keys"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

// leaderTick is how often a leader decides again when nothing has changed, because timeouts and deadlines pass without
// an event.
const leaderTick = time.Second

// These constants slow the planner down in a large mesh. Each is multiplied by the total number of hosts and copies.
// restPerItem gives the minimum pause between two planner runs, so that one run handles many reports. idlePerItem gives the
// interval while nothing changes, which is at least leaderTick.
const (
	restPerItem = 20 * time.Microsecond
	idlePerItem = 200 * time.Microsecond
)

// These labels identify the component in the report of a recovered panic.
const (
	partPlanner = "planner"
	partNames   = "names table"
)

// Config configures a Leader. Every field but OnLead, Beside, ProgramArch and Guard is required.
type Config struct {
	Mesh   mesh.Membership
	Tags   *mesh.Tags
	Dialer mesh.Dialer // probes hosts that look dead
	Freeze *freeze.Manager
	Events Events
	Lease  state.Timers
	Names  func() (names.Table, names.Cursor) // returns this host's copy of the names table
	OnLead func(leads bool)                   // called when this host's term as leader begins and ends
	// Beside runs in its own goroutine during each term as leader, once the mesh has reached the floor. Its context ends
	// with the term.
	Beside func(context.Context, *consensus.Node)
	// ProgramArch fetches a package, and returns the architecture that its program needs, or "" for any.
	ProgramArch func(context.Context, state.PackagedProgram) (string, error)
	Guard       *panics.Guard
	Logger      *slog.Logger
}

// Events records the events of this host.
type Events interface {
	Append(eventlog.Draft) (events.Event, error)
	// Sync returns when every appended event is on disk.
	Sync() error
}

// Leader observes the mesh, decides and proposes commands whenever this host's Raft server is the leader. The
// decisions themselves come from planner.Decide. Exported methods are safe for concurrent use.
type Leader struct {
	cfg Config
	log *slog.Logger

	reports        *HostReports
	paths          mountPathsToReport
	ports          *closedPorts
	names          *NamesTable
	leases         *leaseRenewer
	budget         *actionBudget
	programs       *programReader
	inspector      *Inspector
	departures     *departureAnnouncer
	timers         plannerTimers
	permittedStops permittedCopyStops
	lastDecision   atomic.Pointer[planner.Decision]     // the last decision of the current term
	reachability   atomic.Pointer[reachabilityVerdicts] // the last check of network paths in this term; nil until the hosts have reported
	leadingTerm    atomic.Uint64                        // the term in which this host leads and has passed its Raft barrier; 0 if there is none

	gateMu sync.Mutex
	gate   mesh.FailureGate

	// The fields below belong to Run's goroutine.
	voters    *voterManager
	probes    *hostProber
	publisher *publisher
	proposer  proposer
	tunnels   tunnelManager
}

// New returns a Leader that does nothing before Run.
func New(cfg Config) *Leader {
	m, log := cfg.Mesh, cfg.Logger
	l := &Leader{
		cfg: cfg, log: log, reports: newHostReports(m.Pace),
		publisher: newPublisher(m.Self.Name, cfg.Events.Append), proposer: proposer{log: log},
	}
	l.ports = &closedPorts{
		self: m.Self.Name, pool: m.Pool, reports: l.reports, connections: m.Links,
		asked: map[string]time.Time{}, answers: map[string]portProbeReply{},
	}
	l.names = &NamesTable{reports: l.reports, pool: m.Pool, pace: m.Pace, stored: cfg.Names, guard: cfg.Guard, changed: make(chan struct{})}
	l.programs = &programReader{read: cfg.ProgramArch, changed: l.reports.announceChange, reads: map[state.PackagedProgram]*programRead{}}
	l.inspector = &Inspector{pool: m.Pool, connections: m.Links, changed: l.reports.announceChange, answers: map[question]answer{}}
	l.departures = &departureAnnouncer{pool: m.Pool, log: l.log}
	l.permittedStops.requests = make(chan stopRequest)
	l.leases = newLeaseRenewer(m.Raft, m.Self.Clock, cfg.Lease)
	l.budget = &actionBudget{raft: m.Raft, clock: m.Self.Clock}
	l.probes = &hostProber{net: cfg.Dialer, pace: m.Pace, reports: l.reports, asked: map[string]time.Time{}}
	l.voters = &voterManager{
		ports: l.ports, pool: m.Pool, tags: cfg.Tags, schedule: voterCheckSchedule{pace: m.Pace}, reports: l.reports, connections: m.Links, log: log,
		backoff: voterRequestBackoff{hosts: map[string]raftStartStopAttempts{}}, retiring: map[string]time.Time{},
		hostRetires: make(chan struct{}, 1),
	}
	return l
}

// Inspector returns the part of the leader that asks hosts about programs.
func (l *Leader) Inspector() *Inspector { return l.inspector }

// Run does the leader's work whenever this host leads, until ctx ends.
func (l *Leader) Run(ctx context.Context) error {
	var renewing sync.WaitGroup
	defer renewing.Wait()
	renewing.Go(func() { l.leases.run(ctx) })

	for ctx.Err() == nil {
		raftChanged, membersChanged := l.cfg.Mesh.Raft.Changed(), l.cfg.Mesh.Pool.Changed()
		members := l.cfg.Mesh.Pool.Members()
		l.reports.trackDownHosts(members, time.Now())

		var elected, decided <-chan struct{}
		var arrived <-chan time.Time
		if node := l.cfg.Mesh.Raft.Node(); node != nil {
			elected = node.Leadership()
			if st := node.Status(); st.Leader {
				l.lead(ctx, node, st.Term)
				continue
			}
			state := node.State()
			decided = node.Changed(state.Revision())
			_ = l.cfg.Guard.Do(partPlanner, state, func() { // the guard reports a panic
				if l.trackHostHealthAsFollower(state, members, time.Now()) {
					arrived = time.After(arriveTime)
				}
			})
			select { // limit the rate of this loop: each pass walks all hosts of the mesh
			case <-ctx.Done():
			case <-elected:
			case <-time.After(l.cfg.Mesh.Pace.ScaleByHostCount(idlePerItem)):
			}
		} else {
			l.cfg.Guard.ReportResult(partPlanner, nil)
			// Without a Raft server this host has no list of hosts, so it cannot detect a mass failure. Reset the failure
			// gate, which pauses automatic moves during one.
			l.updateFailureGate(false, false, nil, state.Observations{}, time.Now())
		}

		select {
		case <-ctx.Done():
		case <-raftChanged:
		case <-membersChanged:
		case <-elected:
		case <-decided:
		case <-arrived:
		}
	}
	return nil
}

// trackHostHealthAsFollower keeps a follower ready to take over as leader. It tracks how long each host has been down, and whether so
// many are down that automatic moves must pause (the failure gate). It returns true while a newly joined host has yet to
// appear in gossip. The caller must then call it again after a delay, because no event fires if that host never appears.
func (l *Leader) trackHostHealthAsFollower(state *state.State, members []gossip.Member, now time.Time) (needsRecheck bool) {
	l.timers.startNewTimers(state, now)
	obs, needsRecheck := l.reports.observeAsFollower(state.Hosts(), members, now)
	l.forgetRemovedHostFailures(state)
	obs.GateShut, obs.CalmFor = l.failureGateState(now)
	shut, calm := planner.DetectMassFailureByGossip(state, obs)
	l.updateFailureGate(shut, calm, state, obs, now)
	return needsRecheck
}

// lead runs the leader's loop for one Raft term.
func (l *Leader) lead(ctx context.Context, node *consensus.Node, term uint64) {
	bctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	err := node.Barrier(bctx)
	cancel()
	if err != nil {
		if !errors.As(err, new(*consensus.NotLeaderError)) {
			l.log.Debug("take office", "term", term, "error", err)
		}
		sleep.For(ctx, 50*time.Millisecond)
		return
	}

	ctx, endTerm := context.WithCancel(ctx)
	var beside sync.WaitGroup
	defer beside.Wait()
	defer l.voters.calls.Wait()
	defer l.probes.calls.Wait()
	defer l.ports.calls.Wait()
	defer l.inspector.calls.Wait()
	defer l.departures.calls.Wait()
	defer l.programs.endTerm()
	defer endTerm()

	// The observations of earlier terms are void, and every timeout starts again.
	l.reports.beginTerm(time.Now())
	l.reports.setCopiesOutOfRotation(nil)
	l.reports.inherited.Store(node.State().Revision())
	l.leases.beginTerm(term, node.Status().LogEnd)
	l.budget.beginTerm()
	l.timers.beginTerm()
	l.inspector.beginTerm()
	l.permittedStops.beginTerm(time.Now())
	beside.Go(func() { l.names.run(ctx, node) })
	if l.cfg.Beside != nil {
		beside.Go(func() {
			if awaitFloor(ctx, node) {
				l.cfg.Beside(ctx, node)
			}
		})
	}

	l.lastDecision.Store(nil)
	l.reachability.Store(nil)
	l.leadingTerm.Store(term)
	defer l.leadingTerm.Store(0)
	l.cfg.Tags.Set(mesh.TagLeader, strconv.FormatUint(term, 10))
	defer l.cfg.Tags.Set(mesh.TagLeader, "")
	if n := state.RecoveryCountInLogIndex(node.State().Revision()); n > 0 {
		l.cfg.Tags.Set(mesh.TagRecoveries, strconv.FormatUint(n, 10))
		defer l.cfg.Tags.Set(mesh.TagRecoveries, "")
	}
	if l.cfg.OnLead != nil {
		l.cfg.OnLead(true)
		defer l.cfg.OnLead(false)
	}

	doneWorking := node.TrackDiskOperation()
	l.publisher.beginTerm(term, node.State().Revision(), node.LastLeaderContact())
	l.log.Info("leading", "term", term)
	doneWorking()

	for ctx.Err() == nil {
		leadershipChanged := node.Leadership()
		st := node.Status()
		if !st.Leader || st.Term != term {
			l.publisher.emitLeaderLost(term)
			l.log.Info("no longer leading", "term", term)
			return
		}

		// Have the Raft node watch this iteration for a hung disk. Writing an event could block before any Raft write
		// reveals the hang.
		doneWorking = node.TrackDiskOperation()
		membersChanged, reported, freezeChanged := l.cfg.Mesh.Pool.Changed(), l.reports.News(), l.cfg.Freeze.Changed()
		state := node.State()
		index := state.Revision()
		maxWait, minPause := leaderTick, leaderTick // these defaults apply if the call below panics; Guard.Do recovers and reports that
		_ = l.cfg.Guard.Do(partPlanner, state, func() { maxWait, minPause = l.runPlanner(ctx, node, state) })
		l.voters.reconcile(ctx, node, term)
		if err := keys.AdvanceKeyRotation(ctx, node, l.cfg.Mesh.Pool, l.reports); err != nil && ctx.Err() == nil {
			l.log.Warn("advance the rotation of the gossip key", "error", err)
		}
		doneWorking()

		due := time.After(maxWait)
		sleep.For(ctx, minPause)
		for {
			select {
			case <-l.voters.schedule.earlyCheckDue(): // the planner has nothing new to decide
				doneWorking = node.TrackDiskOperation()
				l.voters.reconcile(ctx, node, term)
				doneWorking()
				continue
			case <-l.voters.hostRetires:
				l.voters.schedule.expectNextStep(time.Now())
				continue
			case <-ctx.Done():
			case <-node.Changed(index):
			case <-leadershipChanged:
			case <-reported:
			case <-freezeChanged:
			case <-membersChanged:
			case <-due:
			case ask := <-l.permittedStops.requests:
				l.answerStopRequest(node.State(), ask)
			}
			break
		}
	}
}

// awaitFloor waits until the mesh has reached the floor. It returns false if ctx ends first.
func awaitFloor(ctx context.Context, node *consensus.Node) bool {
	for st := node.State(); node.BelowFloor(st) != nil; st = node.State() {
		select {
		case <-ctx.Done():
			return false
		case <-node.Changed(st.Revision()):
		}
	}
	return true
}

// runPlanner runs the planner once and proposes the resulting commands. It returns the longest allowed wait until the next run,
// and the minimum pause that applies even if something changes.
func (l *Leader) runPlanner(ctx context.Context, node *consensus.Node, st *state.State) (maxWait, minPause time.Duration) {
	l.publishOutbox(ctx, node, st)
	if err := l.PublishThaw(st); err != nil {
		l.log.Error("publish thaw", "error", err)
	}

	now := time.Now()
	l.reports.resetIfLeaderStalled(now)
	members := l.cfg.Mesh.Pool.Members()
	l.publisher.emitMemberChanges(members, st)
	frozen := l.cfg.Freeze.FreezeState()
	l.forgetRemovedHostFailures(st)
	l.departures.announce(st, members)
	obs := l.observe(st, everyApp, members, frozen, now)
	if obs.Settled {
		l.reachability.Store(l.reports.assessReachability(st, obs, now))
		l.reachability.Load().markUnreachable(obs)
		l.publisher.emitDiversions(l.reachability.Load().reports, obs, st.Revision(), now)
	}
	l.voters.cordoned = cordonedHosts(st, obs)
	if !frozen.Until.IsZero() && !obs.Now.Before(frozen.Until) {
		l.endExpiredFreezes(ctx, node, st, frozen)
	}

	l.probes.probe(ctx, obs, members, now)
	l.ports.poll(ctx, obs, members, now)
	l.ports.trackMissedHosts(l.reachability.Load(), now)
	l.programs.startReads(ctx, obs, now)
	awaitsAnswers := l.inspector.askIfDue(ctx, st, obs, now)
	l.inspector.observe(&obs) // answers may have arrived since obs was made
	l.publisher.obs = obs
	l.publisher.emitSilentHostEvents(obs, l.reports, st.Revision())
	l.publisher.emitCordons(obs, st.Revision(), now)
	if awaitsAnswers {
		return leaderTick, restPerItem * time.Duration(len(obs.Hosts))
	}

	if below := node.BelowFloor(st); below != nil { // the voter manager raises the level as soon as it can
		held := &planner.Decision{Held: below.Error()}
		if before := l.lastDecision.Swap(held); len(below.Voters) > 0 && (before == nil || before.Held != held.Held) {
			l.log.Warn("nothing is planned", "why", held.Held)
		}
		return leaderTick, restPerItem * time.Duration(len(obs.Hosts))
	}

	setNetwork := l.tunnels.step(st, &obs, l.reports, now)
	d := planner.Decide(st, obs)
	l.reports.setCopiesOutOfRotation(l.reports.Withdrawn().Next(d.Withdrawn, st, obs, now))
	l.updateFailureGate(d.GateShut, d.Calm, st, obs, now)
	// Every new leader waits until the hosts have reported; that wait needs no warning.
	if before := l.lastDecision.Swap(&d); d.Held != "" && obs.Settled && (before == nil || before.Held != d.Held) {
		l.log.Warn("nothing is moved", "why", d.Held)
	}

	commands := d.Commands
	if l.inspector.vetNewCopies(ctx, st, d, now) {
		commands = nil
	}
	// Put the maintenance command before the planner's commands. It is valid only at the current revision, which each of
	// those would advance.
	if set := planner.Maintain(st, obs).Set; set != nil {
		commands = append([]state.Command{{SetMaintenance: set}}, commands...)
	}
	if give := planner.PlanHostSettingsRollout(st, obs, l.Voters).Give; give != nil {
		commands = append(commands, state.Command{GiveSettings: give})
	}
	if setNetwork != nil { // propose it last, or it would change the revision that the planner's commands expect
		commands = append(commands, state.Command{SetNetwork: setNetwork})
	}

	if st.FeatureLevel() >= state.WriterLevel { // a batch alone is no reason to raise the level
		commands = batchRolloutSteps(commands)
	}

	again, proposedAll := l.proposer.propose(commands, st.Revision(), func(cmd state.Command) (state.Result, error) {
		if l.cfg.Freeze.FreezeState() != frozen {
			return state.Result{}, errFreezeChanged
		}
		l.publisher.setMoveCauses(cmd)
		ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		return node.Apply(ctx, cmd)
	})

	items := len(obs.Hosts)
	for _, h := range obs.Hosts {
		items += len(h.Copies)
	}
	minPause = min(l.cfg.Mesh.Pace.ScaleByLoad(restPerItem*time.Duration(items)), l.cfg.Mesh.Pace.Heartbeat()/2)
	if !proposedAll {
		return again, minPause
	}
	l.publisher.emitUnplaced(d, st)
	maxWait = min(max(l.cfg.Mesh.Pace.ScaleByLoad(again), idlePerItem*time.Duration(items)), l.cfg.Mesh.Pace.Heartbeat())
	if maxWait == leaderTick {
		maxWait = sleep.UntilNextTick(leaderTick)
	}
	if d.Wake > 0 {
		maxWait = min(maxWait, d.Wake)
	}
	return maxWait, minPause
}

// endExpiredFreezes commits a Raft entry that lifts the freezes whose time has run out. The hosts are notified in the next
// iteration of the leader's loop.
func (l *Leader) endExpiredFreezes(ctx context.Context, node *consensus.Node, st *state.State, frozen *freeze.State) {
	if st.LastThaw().Epoch > frozen.Epoch {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	if _, err := node.Apply(ctx, state.Command{Thaw: &state.Thaw{Epoch: frozen.Epoch + 1, By: l.cfg.Mesh.Self.Name}}); err != nil {
		l.log.Warn("thaw a freeze whose time is over", "error", err)
	}
}

// errFreezeChanged aborts a decision that was made before the freeze changed.
var errFreezeChanged = errors.New("the freeze has changed")

// Leading reports whether this host leads and has passed its Raft barrier, so that its observations are valid.
func (l *Leader) Leading() bool {
	term := l.leadingTerm.Load()
	if term == 0 {
		return false
	}
	// Ask Raft too: the leader's loop cannot end its term while it is blocked in a write to a hung disk.
	node := l.cfg.Mesh.Raft.Node()
	return node != nil && node.Term() == term
}

// Decision returns the last decision of this term, nil before the first.
func (l *Leader) Decision() *planner.Decision { return l.lastDecision.Load() }

// Retire removes a leaving host from the Raft voters. Call it repeatedly until the host is removed.
func (l *Leader) Retire(hostID string) { l.voters.retire(hostID, time.Now()) }

// RenewLeases renews leases of a host and returns those that are valid now.
func (l *Leader) RenewLeases(ctx context.Context, req peerapi.LeaseRequest, hostID string) ([]state.LeaseRef, error) {
	if node := l.cfg.Mesh.Raft.Node(); node != nil {
		req.Leases = l.renewableLeases(node.State(), req)
	}
	return l.leases.renew(ctx, req, hostID)
}

// PublishThaw signs the last committed thaw (the end of a freeze) and spreads it to the hosts, unless this host knows
// it already. Every leader does this, so that a thaw survives the leader that committed it.
func (l *Leader) PublishThaw(state *state.State) error {
	t := state.LastThaw()
	if t.Epoch <= l.cfg.Freeze.FreezeState().Thawed {
		return nil
	}
	record, err := freeze.SignThawRecord(mesh.AuthorityIn(state), t.Epoch, t.By, t.User)
	if err != nil {
		return err
	}
	return l.cfg.Freeze.Merge([][]byte{record})
}
