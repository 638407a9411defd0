// Package leader is the work of a host while it leads the mesh. It collects the reports of
// the hosts, gives them to planner.Decide, commits the decisions and publishes them as
// events. It also renews leases, permits mesh-wide actions and maintains the voters.
package leader

import (
	"context"
	"errors"
	"log/slog"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/freeze"
	"github.com/ganglion-mesh/ganglion/agent/keys"
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/agent/names"
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/panics"
	"github.com/ganglion-mesh/ganglion/internal/pause"
)

// leaderTick is how often a leader looks again when nothing has changed: ages
// and deadlines pass without an event.
const leaderTick = time.Second

// A decision costs time for each host and each copy. After one, the leader rests for restPerItem
// times their number, so that the reports of a busy mesh share a decision. While nothing changes
// it waits idlePerItem times their number, and leaderTick at least.
const (
	restPerItem = 20 * time.Microsecond
	idlePerItem = 200 * time.Microsecond
)

// The parts that work on each state, by the names in the note about a panic (S14).
const (
	partPlanner = "planner"
	partNames   = "names table"
)

// Config configures a Leader. Every field but OnLead, Beside and Guard is required.
type Config struct {
	Mesh   mesh.Membership
	Tags   *mesh.Tags
	Dialer mesh.Dialer // probes hosts that look dead
	Freeze *freeze.Keeper
	Events Events
	Lease  topology.Timers
	Names  func() (names.Table, names.Cursor) // returns this host's copy of the names table
	OnLead func(leads bool)                   // called when a term of office begins and ends
	// Beside runs beside each term of office, which ends with its context.
	Beside func(context.Context, *consensus.Node)
	Guard  *panics.Guard
	Logger *slog.Logger
}

// Events records the events of this host.
type Events interface {
	Append(events.Draft) (events.Event, error)
	// Sync returns when every appended event is on disk.
	Sync() error
}

// Leader observes, decides and proposes whenever this host's Raft server leads. The
// decisions themselves are planner.Decide's. Exported methods are safe for concurrent use.
type Leader struct {
	cfg Config
	log *slog.Logger

	reports *HostReports
	paths   wantedPaths
	ports   *closedPorts
	names   *NamesTable
	lessor  *lessor
	lender  *lender
	ages    ageTracker
	taken   takenCopies
	last    atomic.Pointer[planner.Decision] // of the present term
	inquiry atomic.Pointer[pathInquiry]      // likewise; nil until the hosts have reported
	current atomic.Uint64                    // term in which this host leads and has passed its barrier; 0: none

	gateMu sync.Mutex
	gate   mesh.FailureGate

	// The rest belongs to Run's goroutine.
	voters    *voterKeeper
	probes    *hostProber
	publisher *publisher
	proposer  proposer
	links     linkKeeper
}

// New returns a Leader that does nothing before Run.
func New(cfg Config) *Leader {
	m, log := cfg.Mesh, cfg.Logger
	l := &Leader{
		cfg: cfg, log: log, reports: newHostReports(m.Pace),
		publisher: newPublisher(m.Self.Name, cfg.Events.Append), proposer: proposer{log: log},
	}
	l.ports = &closedPorts{
		self: m.Self.Name, pool: m.Pool, reports: l.reports, links: m.Links,
		asked: map[string]time.Time{}, answers: map[string]askedReach{},
	}
	l.names = &NamesTable{reports: l.reports, pool: m.Pool, pace: m.Pace, stored: cfg.Names, guard: cfg.Guard, changed: make(chan struct{})}
	l.taken.asks = make(chan takeRequest)
	l.lessor = newLessor(m.Raft, m.Self.Clock, cfg.Lease)
	l.lender = &lender{raft: m.Raft, clock: m.Self.Clock}
	l.probes = &hostProber{net: cfg.Dialer, pace: m.Pace, reports: l.reports, asked: map[string]time.Time{}}
	l.voters = &voterKeeper{
		ports: l.ports, pool: m.Pool, tags: cfg.Tags, pace: m.Pace, reports: l.reports, links: m.Links, log: log,
		asks: voterAsks{hosts: map[string]voterAsk{}}, retiring: map[string]time.Time{},
	}
	return l
}

// Run works whenever this host leads, until ctx ends.
func (l *Leader) Run(ctx context.Context) error {
	var renewing sync.WaitGroup
	defer renewing.Wait()
	renewing.Go(func() { l.lessor.run(ctx) })
	for ctx.Err() == nil {
		moved, gossiped := l.cfg.Mesh.Raft.Changed(), l.cfg.Mesh.Pool.Changed()
		members := l.cfg.Mesh.Pool.Members()
		l.reports.members(members, time.Now())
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
			_ = l.cfg.Guard.Do(partPlanner, state, func() { // the guard reports it
				if l.watch(state, members, time.Now()) {
					arrived = time.After(arriveTime)
				}
			})
			select { // watch costs time for each host
			case <-ctx.Done():
			case <-elected:
			case <-time.After(l.cfg.Mesh.Pace.PerHost(idlePerItem)):
			}
		} else {
			l.cfg.Guard.Report(partPlanner, nil)
			l.updateGate(false, false, nil, topology.Observations{}, time.Now()) // a host outside the quorum knows no roster
		}
		select {
		case <-ctx.Done():
		case <-moved:
		case <-gossiped:
		case <-elected:
		case <-decided:
		case <-arrived:
		}
	}
	return nil
}

// watch tracks the state that a follower needs as soon as it leads: since when each host is
// down, and the failure gate. It reports whether a timer is needed, for a host that gossip may
// never learn of.
func (l *Leader) watch(state *topology.State, members []gossip.Member, now time.Time) (again bool) {
	l.ages.watch(state, now)
	obs, again := l.reports.watch(state.Hosts(), members, now)
	l.pardonRemoved(state)
	obs.GateShut, obs.CalmFor = l.readGate(now)
	shut, calm := planner.Gate(state, obs)
	l.updateGate(shut, calm, state, obs, now)
	return again
}

// lead works for one term of office.
func (l *Leader) lead(ctx context.Context, node *consensus.Node, term uint64) {
	bctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	err := node.Barrier(bctx)
	cancel()
	if err != nil {
		if !errors.As(err, new(*consensus.NotLeaderError)) {
			l.log.Debug("take office", "term", term, "error", err)
		}
		pause.For(ctx, 50*time.Millisecond)
		return
	}
	ctx, over := context.WithCancel(ctx)
	var beside sync.WaitGroup
	defer beside.Wait()
	defer l.voters.calls.Wait()
	defer l.probes.calls.Wait()
	defer l.ports.calls.Wait()
	defer over()
	l.reports.takeOffice(time.Now())
	l.reports.setWithdrawn(nil)
	l.reports.inherited.Store(node.State().Revision())
	l.lessor.takeOffice(term, node.Status().LogEnd)
	l.lender.takeOffice()
	l.ages.takeOffice()
	l.taken.takeOffice(time.Now())
	beside.Go(func() { l.names.run(ctx, node) })
	if l.cfg.Beside != nil {
		beside.Go(func() { l.cfg.Beside(ctx, node) })
	}
	l.last.Store(nil)
	l.inquiry.Store(nil)
	l.current.Store(term)
	defer l.current.Store(0)
	l.cfg.Tags.Set(mesh.TagLeader, strconv.FormatUint(term, 10))
	defer l.cfg.Tags.Set(mesh.TagLeader, "")
	if n := topology.Recoveries(node.State().Revision()); n > 0 {
		l.cfg.Tags.Set(mesh.TagRecoveries, strconv.FormatUint(n, 10))
		defer l.cfg.Tags.Set(mesh.TagRecoveries, "")
	}
	if l.cfg.OnLead != nil {
		l.cfg.OnLead(true)
		defer l.cfg.OnLead(false)
	}
	ended := node.Working()
	l.publisher.elected(term, node.State().Revision(), node.Vacant())
	l.log.Info("leading", "term", term)
	ended()
	for ctx.Err() == nil {
		moved := node.Leadership()
		st := node.Status()
		if !st.Leader || st.Term != term {
			l.publisher.lost(term)
			l.log.Info("no longer leading", "term", term)
			return
		}
		ended = node.Working() // a hung disk can stop a step at an event, before it proposes anything
		gossiped, reported, froze := l.cfg.Mesh.Pool.Changed(), l.reports.News(), l.cfg.Freeze.Changed()
		state := node.State()
		index := state.Revision()
		wake, rest := leaderTick, leaderTick // after a panic, which the guard reports
		_ = l.cfg.Guard.Do(partPlanner, state, func() { wake, rest = l.step(ctx, node, state) })
		l.voters.tend(ctx, node, term)
		if err := keys.Advance(ctx, node, l.cfg.Mesh.Pool, l.reports); err != nil && ctx.Err() == nil {
			l.log.Warn("advance the rotation of the gossip key", "error", err)
		}
		ended()
		due := time.After(wake)
		pause.For(ctx, rest)
		select {
		case <-ctx.Done():
		case <-node.Changed(index):
		case <-moved:
		case <-reported:
		case <-froze:
		case <-gossiped:
		case <-due:
		case ask := <-l.taken.asks:
			l.answerTake(node.State(), ask)
		}
	}
}

// step makes one decision and proposes its commands. The next step is due after wake, or at a
// change, but not before rest has passed.
func (l *Leader) step(ctx context.Context, node *consensus.Node, state *topology.State) (wake, rest time.Duration) {
	l.publishFacts(ctx, node, state)
	if err := l.PublishThaw(state); err != nil {
		l.log.Error("publish thaw", "error", err)
	}
	now := time.Now()
	l.reports.noteRunning(now)
	members := l.cfg.Mesh.Pool.Members()
	l.publisher.members(members, state)
	frozen := l.cfg.Freeze.View()
	l.pardonRemoved(state)
	obs := l.observe(state, members, frozen, now)
	if obs.Settled {
		l.inquiry.Store(l.reports.inquire(state, obs, now))
		l.inquiry.Load().markUnreachable(obs)
	}
	l.voters.cordoned = cordonedHosts(state, obs)
	if !frozen.Until.IsZero() && !obs.Now.Before(frozen.Until) {
		l.thawExpired(ctx, node, state, frozen)
	}
	l.probes.probe(ctx, obs, members, now)
	l.ports.poll(ctx, obs, members, now)
	l.publisher.obs = obs
	l.publisher.suspects(obs, l.reports, state.Revision())
	l.publisher.cordons(obs, state.Revision(), now)
	setNetwork := l.links.step(state, &obs, l.reports, now)
	d := planner.Decide(state, obs)
	l.reports.setWithdrawn(l.reports.Withdrawn().Next(d.Withdrawn, state, obs, now))
	l.updateGate(d.GateShut, d.Calm, state, obs, now)
	// Every new leader holds until the hosts have reported, which needs no warning.
	if before := l.last.Swap(&d); d.Held != "" && obs.Settled && (before == nil || before.Held != d.Held) {
		l.log.Warn("nothing is moved", "why", d.Held)
	}
	commands := d.Commands
	if set := planner.Maintain(state, obs).Set; set != nil { // first, or a busy mesh would always overtake it
		commands = append([]topology.Command{{SetMaintenance: set}}, commands...)
	}
	if give := planner.RollSettings(state, obs, l.Voters).Give; give != nil {
		commands = append(commands, topology.Command{GiveSettings: give})
	}
	if setNetwork != nil { // last, or it would overtake the decision
		commands = append(commands, topology.Command{SetNetwork: setNetwork})
	}
	again, through := l.proposer.propose(commands, state.Revision(), func(cmd topology.Command) (topology.Result, error) {
		if l.cfg.Freeze.View() != frozen {
			return topology.Result{}, errFreezeChanged
		}
		l.publisher.blame(cmd)
		ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		return node.Apply(ctx, cmd)
	})
	items := len(obs.Hosts)
	for _, h := range obs.Hosts {
		items += len(h.Copies)
	}
	rest = min(l.cfg.Mesh.Pace.Stretch(restPerItem*time.Duration(items)), l.cfg.Mesh.Pace.Heartbeat()/2)
	if !through {
		return again, rest
	}
	l.publisher.decision(d, state)
	wake = min(max(l.cfg.Mesh.Pace.Stretch(again), idlePerItem*time.Duration(items)), l.cfg.Mesh.Pace.Heartbeat())
	if wake == leaderTick {
		wake = pause.Tick(leaderTick)
	}
	if d.Wake > 0 {
		wake = min(wake, d.Wake)
	}
	return wake, rest
}

// thawExpired commits the thaw of freezes whose time is over. The next step publishes it.
func (l *Leader) thawExpired(ctx context.Context, node *consensus.Node, state *topology.State, frozen *freeze.View) {
	if state.Thawed().Epoch > frozen.Epoch {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	if _, err := node.Apply(ctx, topology.Command{Thaw: &topology.Thaw{Epoch: frozen.Epoch + 1, By: l.cfg.Mesh.Self.Name}}); err != nil {
		l.log.Warn("thaw a freeze whose time is over", "error", err)
	}
}

// errFreezeChanged aborts a decision that was made before the freeze changed.
var errFreezeChanged = errors.New("the freeze has changed")

// Leading reports whether this host leads and has passed its barrier, so that its observations
// are of use.
func (l *Leader) Leading() bool { return l.current.Load() != 0 }

// Decision returns the last decision of this term, nil before the first.
func (l *Leader) Decision() *planner.Decision { return l.last.Load() }

// Retire takes a leaving host out of the quorum. Call it until the host is out.
func (l *Leader) Retire(hostID string) { l.voters.retire(hostID, time.Now()) }

// RenewLeases renews leases of a host and returns those that are valid now.
func (l *Leader) RenewLeases(ctx context.Context, req api.LeaseRequest, hostID string) ([]topology.LeaseRef, error) {
	if node := l.cfg.Mesh.Raft.Node(); node != nil {
		req.Leases = l.renewable(node.State(), req)
	}
	return l.lessor.renew(ctx, req, hostID)
}

// PublishThaw seals and spreads the last committed thaw, unless it is known already. Every
// leader does so, so that a thaw survives the leader that committed it.
func (l *Leader) PublishThaw(state *topology.State) error {
	t := state.Thawed()
	if t.Epoch <= l.cfg.Freeze.View().Thawed {
		return nil
	}
	record, err := freeze.SealThaw(mesh.AuthorityIn(state), t.Epoch, t.By, t.User)
	if err != nil {
		return err
	}
	return l.cfg.Freeze.Merge([][]byte{record})
}
