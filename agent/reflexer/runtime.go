// Package reflexer runs the reflexes of a host. It compiles the rules in the host's
// assignments, feeds facts to the engine of package reflexes, records each action in a
// journal, performs it, and emits the outcome as an event. Local actions need no leader,
// no network and no wall clock.
package reflexer

import (
	"context"
	"log/slog"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/addresses"
	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/copies"
	"github.com/ganglion-mesh/ganglion/agent/freeze"
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/hostconfig"
	"github.com/ganglion-mesh/ganglion/internal/notify"
	"github.com/ganglion-mesh/ganglion/internal/panics"
	"github.com/ganglion-mesh/ganglion/reflexes"
	"github.com/ganglion-mesh/ganglion/reflexes/senses"
	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/hook"
	"github.com/ganglion-mesh/ganglion/workload/output"
)

const (
	// Dir is the directory of the runtime below data_dir.
	Dir = "reflexes"
	// fileFormat is the latest format of ThrottlesFile and AddressesFile.
	fileFormat = 1
	// deployFor is how long a deploy mutes a copy's reflexes if the app sets no deadline.
	deployFor = 2 * time.Minute
)

// Config configures a Runtime. The last group is optional.
type Config struct {
	DataDir     string
	Mesh        mesh.Membership
	Assignments mesh.Assignments
	Copies      Copies
	Freeze      Freeze
	Leader      Leader
	NATS        events.Upstream // for senses that listen to events
	// Emit records an event with one plain write. It returns the zero Event on failure.
	Emit func(events.Draft) events.Event
	// AddressesChanged is called when this host wants or holds other addresses. It must not block.
	AddressesChanged func()
	ReportNow        chan<- struct{} // cap 1: a report would say something new
	Logger           *slog.Logger
	Guard            *panics.Guard // optional

	Labels   map[string]string // of this host
	AllowRun bool              // whether hooks and senses may run commands
	Units    []string          // systemd units on which reflexes may act
	Networks map[string]string // networks of which reflexes may claim addresses, with the interface
	Repairs  []string          // command lines and units that need no leader
	Source   hostconfig.Source // of these five

	// Cordon gets the names of the rules that cordon this host, changed or not. It must not block.
	Cordon func(rules []string)

	Output *output.Store // of the copies; nil if the driver keeps none
	// Traffic reads the counts of this host's ingress.
	Traffic func(context.Context) ([]api.Traffic, error)

	Interfaces addresses.Kernel // in place of those of the kernel
}

// Copies runs the copies of this host.
type Copies interface {
	Reports() []copies.CopyReport
	// Changed returns a channel that is closed at the next change of Reports.
	Changed() <-chan struct{}
	Of(app string) []workload.CopyID
	// Restart and Signal call may just before they act, and return its error.
	Restart(ctx context.Context, id workload.CopyID, why string, revives bool, may func() error) error
	Signal(ctx context.Context, id workload.CopyID, sig syscall.Signal, may func() error) error
	StopLocal(workload.CopyID) error
	CanThrottle(workload.Throttle) error
	Throttle(context.Context, workload.CopyID, workload.Throttle) error
}

// Freeze is the source of the present freeze.
type Freeze interface{ View() *freeze.View }

// Leader is the leader role of this host. While it leads, requests go to it directly.
type Leader interface {
	Leading() bool
	Permit(context.Context, api.PermitRequest) (api.Permit, error)
}

// Runtime connects senses, engine and actions. Its methods are safe for concurrent use.
type Runtime struct {
	cfg      Config
	assigned chan struct{} // cap 1: the assignments may have other reflexes

	loop       *loop
	rules      *ruleSet
	history    *copyHistory
	copySense  *copySense
	userSenses *userSenses
	staging    *staging
	throttles  *throttles
	claims     *addressClaims
	actions    *actions
	outcomes   *outcomes
	turns      *turns
	troubles   *troubleList
}

// New restores the state of an earlier run of the agent. It starts nothing.
func New(cfg Config) (_ *Runtime, err error) {
	r := &Runtime{cfg: cfg, assigned: make(chan struct{}, 1), rules: &ruleSet{requested: map[string]senseRequest{}}}
	r.history = &copyHistory{copies: map[string]*copyRecord{}, eventIDs: map[reflexes.ActID]string{}}
	r.history.found(cfg.Assignments.Current().Assignments)
	r.turns = &turns{pool: cfg.Mesh.Pool, revoked: cfg.Mesh.Roster.Revoked, started: time.Now()}
	r.troubles = &troubleList{reportNow: cfg.ReportNow}

	// The loop calls back only once it runs, when the other parts exist.
	r.loop, err = newLoop(loopConfig{
		Dir: filepath.Join(cfg.DataDir, Dir), Host: cfg.Mesh.Self.Name, Senses: r.rules, Clock: cfg.Mesh.Self.Clock, Guard: cfg.Guard, Logger: cfg.Logger,
		Announce: r.turns.announceWants, Troubles: r.troubles.replace, Cordons: r.cordon,
		Phase: func(a reflexes.Announcement) {
			r.turns.announcePhase(a)
			r.staging.judgePhase(a)
		},
		Authority: func(f reflexes.Firing) reflexes.Authority { return r.actions.authority(f) },
		Lease:     func(f reflexes.Firing) { r.claims.want(f) },
		Act:       func(ctx context.Context, o Order) (string, error) { return r.actions.act(ctx, o) },
		Emit:      func(o outcome) { r.outcomes.record(o) },
	})
	if err != nil {
		return nil, err
	}
	r.rules.loop = r.loop
	if err := r.openSenses(&cfg); err != nil {
		return nil, err
	}
	if err := r.openActions(&cfg); err != nil {
		return nil, err
	}
	r.outcomes = &outcomes{
		self: cfg.Mesh.Self, assignments: cfg.Assignments, emit: cfg.Emit, history: r.history, staging: r.staging,
		throttles: r.throttles, claims: r.claims, userSenses: r.userSenses, log: cfg.Logger,
	}
	r.outcomes.webhooks = newWebhooks(r.outcomes.undelivered)
	if cfg.Assignments.Current().MeshID != "" {
		notify.Send(r.assigned)
	}
	return r, nil
}

func (r *Runtime) openSenses(cfg *Config) error {
	self, watched := cfg.Mesh.Self, senses.NewCopies()
	list, err := senses.Standard(senses.StandardConfig{Now: self.Uptime, Copies: watched, Logger: cfg.Logger})
	if err != nil {
		return err
	}
	own, err := senses.NewOwn(senses.OwnConfig{Now: self.Uptime, Logger: cfg.Logger})
	if err != nil {
		return err
	}
	listener, err := events.NewListener(events.ListenerConfig{Upstream: cfg.NATS, Mesh: self.MeshName(), Host: self.Name, Logger: cfg.Logger})
	if err != nil {
		return err
	}
	r.userSenses = &userSenses{
		self: cfg.Mesh.Self, allowRun: cfg.AllowRun, source: cfg.Source, hookTag: hookTag(cfg.DataDir), log: cfg.Logger,
		own: own, listener: listener, heard: map[string]*senses.Events{},
	}
	r.copySense = &copySense{
		self: cfg.Mesh.Self, copies: cfg.Copies, rules: r.rules, history: r.history,
		watched: watched, assignments: cfg.Assignments, loop: r.loop,
	}
	list = append(list, r.copySense,
		&outputSense{self: self, store: cfg.Output, copies: cfg.Copies, rules: r.rules, history: r.history},
		&requestSense{self: self, pool: cfg.Mesh.Pool, links: cfg.Mesh.Links, local: cfg.Traffic, copies: cfg.Copies, assignments: cfg.Assignments, rules: r.rules},
		&meshSense{self: cfg.Mesh.Self, pool: cfg.Mesh.Pool, raft: cfg.Mesh.Raft, router: cfg.Mesh.Router, labels: cfg.Labels},
		&peerSense{self: cfg.Mesh.Self, pool: cfg.Mesh.Pool}, own)
	r.rules.set, err = senses.New(senses.Config{Senses: list, Now: self.Uptime, Logger: cfg.Logger})
	return err
}

func (r *Runtime) openActions(cfg *Config) (err error) {
	r.staging = &staging{
		reportNow:   cfg.ReportNow,
		assignments: cfg.Assignments, freeze: cfg.Freeze, loop: r.loop, rules: r.rules,
		wrong: map[reflexes.Version]string{}, has: map[reflexes.Version]bool{}, bell: make(chan struct{}, 1),
		repaired: map[reflexes.Version]time.Time{},
	}
	if r.throttles, err = openThrottles(cfg, r.rules); err != nil {
		return err
	}
	r.claims = &addressClaims{
		self: cfg.Mesh.Self, assignments: cfg.Assignments, freeze: cfg.Freeze, loop: r.loop, rules: r.rules, staging: r.staging,
		log:      cfg.Logger,
		networks: cfg.Networks, source: cfg.Source, changed: cfg.AddressesChanged, since: r.throttles.since, bell: make(chan struct{}, 1),
	}
	if err := r.claims.open(filepath.Join(cfg.DataDir, Dir, AddressesFile), cfg.Interfaces); err != nil {
		return err
	}
	gate := &failureGate{pool: cfg.Mesh.Pool, revoked: cfg.Mesh.Roster.Revoked}
	budget := &disruptionBudget{
		pool: cfg.Mesh.Pool, assignments: cfg.Assignments, copies: cfg.Copies, rules: r.rules,
		wants: map[string]budgetRequest{}, taken: map[workload.CopyID]bool{},
	}
	requests := &leaderRequests{
		self: cfg.Mesh.Self, links: cfg.Mesh.Links, router: cfg.Mesh.Router, assignments: cfg.Assignments, freeze: cfg.Freeze,
		leader: cfg.Leader, history: r.history, staging: r.staging, gate: gate, unanswered: map[actionOf]attempt{},
	}
	onCopies := &copyActions{
		self: cfg.Mesh.Self, copies: cfg.Copies, freeze: cfg.Freeze, history: r.history, budget: budget, throttles: r.throttles, requests: requests,
	}
	onUnits := &unitActions{requests: requests, throttles: r.throttles, allowed: cfg.Units, repairs: cfg.Repairs, source: cfg.Source}
	hooks := &hooks{
		self: cfg.Mesh.Self, freeze: cfg.Freeze, allowRun: cfg.AllowRun, source: cfg.Source, hookTag: hookTag(cfg.DataDir), requests: requests,
		repairs: cfg.Repairs, slots: make(chan struct{}, hooksAtOnce),
	}
	r.actions = &actions{
		self: cfg.Mesh.Self, copies: cfg.Copies, turns: r.turns, repairs: cfg.Repairs, freeze: cfg.Freeze, history: r.history, staging: r.staging, gate: gate,
		budget: budget, claims: r.claims, router: cfg.Mesh.Router, table: actionTable(onCopies, onUnits, hooks, r.claims, requests),
	}
	return nil
}

// RunEngine runs the engine and its actions until ctx ends. Start it before Run and end it
// after Run, which queries the engine.
func (r *Runtime) RunEngine(ctx context.Context) error { return r.loop.Run(ctx) }

// Run runs the senses, and keeps the rules as the assignments say, until ctx ends.
func (r *Runtime) Run(ctx context.Context) error {
	judge, err := api.NewJudge()
	if err != nil {
		return err
	}
	book := &ruleBook{judge: judge, able: r.actions.check}
	var all sync.WaitGroup
	defer all.Wait()
	all.Go(func() { r.rules.set.Run(ctx) })
	all.Go(func() { r.throttles.run(ctx) })
	all.Go(func() { r.claims.run(ctx) })
	all.Go(func() { r.outcomes.webhooks.run(ctx) })
	all.Go(func() { r.actions.gate.run(ctx) })
	all.Go(func() { r.actions.budget.run(ctx) })
	all.Go(func() { r.staging.run(ctx) })
	hook.Sweep(hookTag(r.cfg.DataDir)) // the hooks of an agent that was killed
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-r.assigned:
			sl := r.cfg.Assignments.Current()
			_ = r.cfg.Guard.Do(partRules, sl, func() { r.load(book, sl) }) // or the last rules stay
		}
	}
}

// load makes the reflexes and senses in sl those of this host.
func (r *Runtime) load(book *ruleBook, sl topology.HostAssignments) {
	r.userSenses.load(sl)
	rules, shown, changed := book.of(sl, r.outcomes.ruleOff)
	if !changed {
		return
	}
	r.rules.replace(rules, shown)
	r.throttles.look() // a removed rule ends its throttles and claims
	notify.Send(r.staging.bell)
	r.claims.look()
}

// Deploying mutes the reflexes of copies that sl deploys, until they are ready or
// update.deadline is over. It is called before the copies hear of sl, so that no reflex
// answers what a deploy does.
func (r *Runtime) Deploying(sl topology.HostAssignments) {
	for _, a := range sl.Assignments {
		id := workload.CopyID{App: a.Placement.App, N: a.Placement.N}.String()
		if !r.history.deployed(id, a.Placement.Generation) {
			continue
		}
		d := a.Spec.Update.Deadline.Std()
		if d <= 0 {
			d = deployFor
		}
		r.loop.Mute("", reflexes.CopyTarget(id), r.cfg.Mesh.Self.Uptime()+d, true)
	}
}

// Assigned loads new assignments, after the copies have got them. It never blocks.
func (r *Runtime) Assigned(sl topology.HostAssignments) {
	r.claims.addresses.Set(sl)
	notify.Send(r.assigned)
}

// FreezeChanged releases the addresses that only a freeze has kept. It never blocks.
func (r *Runtime) FreezeChanged() { r.claims.look() }

// CopyEvent gives the engine an event of a copy that was recorded under id.
func (r *Runtime) CopyEvent(e copies.Event, id string) { r.copySense.event(e, id) }

// Cause returns the chain of rules that has just acted on a copy, and the id of the event
// of that action. Both are empty if no rule has.
func (r *Runtime) Cause(id workload.CopyID) (chain, event string) {
	return r.history.behind(id.String(), r.cfg.Mesh.Self.Uptime())
}

// Stages returns this host's report on staged rules.
func (r *Runtime) Stages() []topology.StageObs { return r.staging.report() }

// Addresses returns the keeper of the addresses that reflexes and the ingress have claimed.
func (r *Runtime) Addresses() *addresses.Keeper { return r.claims.addresses }
