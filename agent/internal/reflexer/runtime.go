// Package reflexer runs a host's self-healing rules, called reflexes. A rule pairs a condition with an action, such as
// restarting a copy that uses too much memory. This package compiles the rules, and feeds readings to the rule
// engine. It journals each resulting action, performs it, and emits the outcome as an event. Local actions need no leader,
// no network and no wall clock.
package reflexer

import (
	"context"
	"log/slog"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/copies"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/lib/hostconfig"
	"github.com/ganglion-mesh/ganglion/internal/lib/panics"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/mesh/freeze"
	"github.com/ganglion-mesh/ganglion/internal/network/floating"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/hook"
	"github.com/ganglion-mesh/ganglion/internal/workload/output"
	"github.com/ganglion-mesh/ganglion/reflexes"
	"github.com/ganglion-mesh/ganglion/reflexes/senses"
)

const (
	// Dir is the directory below data_dir in which the Runtime keeps its state.
	Dir = "reflexes"
	// fileFormat is the latest format of ThrottlesFile and AddressesFile.
	fileFormat = 1
	// defaultDeployMute is the longest time for which automatic actions on a copy are suppressed during its deploy, if the
	// app sets no update.deadline.
	defaultDeployMute = 2 * time.Minute
)

// Config configures a Runtime. Labels and all the fields below it are optional.
type Config struct {
	DataDir     string
	Mesh        mesh.Membership
	Assignments mesh.Assignments
	Copies      Copies
	Freeze      FreezeStateSource
	Leader      Leader
	NATS        eventlog.Upstream // NATS access for the senses that subscribe to events
	// Emit records an event with one write and no flush. It returns the zero Event on failure.
	Emit func(eventlog.Draft) events.Event
	// AddressesChanged is called when the set of IP addresses that this host wants or holds has changed. It must not block.
	AddressesChanged func()
	ReportNow        chan<- struct{} // cap 1: asks for a report to the leader, because its content has changed
	Logger           *slog.Logger
	Guard            *panics.Guard // optional

	Labels   map[string]string        // labels of this host
	AllowRun bool                     // whether rules and user-defined senses may execute commands
	Units    []string                 // systemd units on which reflexes may act
	Networks map[string]string        // networks in which reflexes may claim addresses, each with its interface
	Repairs  []string                 // commands and systemd units that rules may use without asking the leader
	Source   hostconfig.ConfigSources // where the five settings above come from

	// Cordon is called with the names of the rules that cordon this host, even if the list has not changed. It must not
	// block.
	Cordon func(rules []string)
	// SetTag sets a gossip tag of this host. It must not block.
	SetTag func(key, value string)

	// IsSilent reports whether this host, as the leader, has lately had no report of another. It must not block.
	IsSilent func(host string) bool

	// HookHelper is the command line of hook.RunHelper. Without it, commands run in the agent's sandbox, also under systemd.
	HookHelper []string

	Output *output.Store // stored output of the copies; nil if the driver keeps none
	// Traffic reads the counts of this host's ingress.
	Traffic func(context.Context) ([]api.Traffic, error)

	Interfaces floating.Kernel // replaces the kernel's network interfaces
}

func (c *Config) consents() consents {
	return consents{allowRun: c.AllowRun, units: c.Units, repairs: c.Repairs, source: c.Source}
}

// Copies is the part of the host's copy manager that reflexes read and act on.
type Copies interface {
	Reports() []copies.CopyReport
	// Changed returns a channel that is closed at the next change of Reports.
	Changed() <-chan struct{}
	Of(app string) []workload.CopyID
	// Restart and Signal take a precheck function as their last argument, and call it just before they act. If it fails,
	// they return its error and do nothing.
	Restart(ctx context.Context, id workload.CopyID, why string, revives bool, may func() error) error
	Signal(ctx context.Context, id workload.CopyID, sig syscall.Signal, may func() error) error
	StopByRule(id workload.CopyID, rule string) error
	SetExitRules(mayStop func(app string) bool)
	CanThrottle(workload.Throttle) error
	Throttle(context.Context, workload.CopyID, workload.Throttle) error
}

// FreezeStateSource supplies the current freeze, which holds back automatic actions.
type FreezeStateSource interface{ FreezeState() *freeze.State }

// Leader is this host's leader role. While this host is the leader, permit requests go to it without the network.
type Leader interface {
	Leading() bool
	Permit(context.Context, peerapi.PermitRequest) (peerapi.Permit, error)
}

// Runtime runs a host's self-healing rules. It connects the senses, the rule engine and the actions. Its methods are safe
// for concurrent use.
type Runtime struct {
	cfg      Config
	assigned chan struct{} // cap 1: the reflexes in the assignments may have changed

	loop       *engineLoop
	rules      *ruleSet
	history    *copyHistory
	copySense  *copyStatusSense
	userSenses *userDefinedSenses
	stages     *stageTracker
	throttles  *throttles
	claims     *addressClaims
	actions    *actionRunner
	outcomes   *outcomeRecorder
	turns      *crossHostCoordinator
	troubles   *troubleList
	incidents  *peerIncidents
}

// New returns a Runtime with the state of the agent's previous run. It starts no goroutine.
func New(cfg Config) (_ *Runtime, err error) {
	r := &Runtime{cfg: cfg, assigned: make(chan struct{}, 1), rules: &ruleSet{requested: map[string]senseKeepAlive{}}}
	r.history = &copyHistory{copies: map[string]*copyRecord{}, eventIDs: map[reflexes.ActionID]string{}}
	r.history.loadStoredGenerations(cfg.Assignments.Current().Assignments)
	r.turns = &crossHostCoordinator{pool: cfg.Mesh.Pool, revoked: cfg.Mesh.Roster.Revoked, started: time.Now()}
	r.troubles = &troubleList{reportNow: cfg.ReportNow}

	// These callbacks use parts that are created below. That is safe, because the loop calls them only once it runs.
	r.loop, err = newEngineLoop(engineLoopConfig{
		Dir: filepath.Join(cfg.DataDir, Dir), Host: cfg.Mesh.Self.Name, Senses: r.rules, Clock: cfg.Mesh.Self.Clock, Guard: cfg.Guard, Logger: cfg.Logger,
		Announce: r.turns.gossipPendingRules, Troubles: r.troubles.replace, Cordons: r.reportCordons, Repairs: r.advertiseRepairs,
		Phase: func(a reflexes.ActionProgressMessage) {
			r.turns.gossipRuleProgress(a)
			r.stages.recordIfActionDidNotHelp(a)
		},
		Authority: func(f reflexes.Firing) reflexes.SafeguardInputs { return r.actions.collectSafetyChecks(f) },
		Lease:     func(f reflexes.Firing) { r.claims.requestLease(f) },
		Act:       func(ctx context.Context, o ApprovedAction) (string, error) { return r.actions.perform(ctx, o) },
		Emit:      func(o ruleOutcome) { r.outcomes.record(o) },
	})
	if err != nil {
		return nil, err
	}
	r.rules.loop = r.loop
	r.incidents = &peerIncidents{mesh: cfg.Mesh, leader: cfg.Leader, isSilent: cfg.IsSilent, loop: r.loop, log: cfg.Logger, wake: make(chan struct{}, 1)}

	if err := r.initSenses(&cfg); err != nil {
		return nil, err
	}
	if err := r.initActions(&cfg); err != nil {
		return nil, err
	}

	r.outcomes = &outcomeRecorder{
		self: cfg.Mesh.Self, assignments: cfg.Assignments, emit: cfg.Emit, history: r.history, stages: r.stages,
		throttles: r.throttles, claims: r.claims, userSenses: r.userSenses, incidents: r.incidents, log: cfg.Logger,
	}
	r.outcomes.webhooks = newWebhookSender(r.outcomes.recordUndeliveredWebhook)
	if cfg.Assignments.Current().MeshID != "" {
		wakeup.Send(r.assigned)
	}
	return r, nil
}

func (r *Runtime) initSenses(cfg *Config) error {
	self, watched := cfg.Mesh.Self, senses.NewMonitoredCopies()
	list, err := senses.Standard(senses.StandardConfig{Now: self.Uptime, Copies: watched, Logger: cfg.Logger})
	if err != nil {
		return err
	}
	own, err := senses.NewUserSenses(senses.UserSensesConfig{Now: self.Uptime, Logger: cfg.Logger})
	if err != nil {
		return err
	}
	listener, err := eventlog.NewListener(eventlog.ListenerConfig{Upstream: cfg.NATS, Mesh: self.MeshName(), Host: self.Name, Logger: cfg.Logger})
	if err != nil {
		return err
	}

	r.userSenses = &userDefinedSenses{
		self: cfg.Mesh.Self, consents: cfg.consents(), host: newHostAccess(cfg), log: cfg.Logger,
		runner: own, listener: listener, eventSenses: map[string]*senses.Events{},
	}
	r.copySense = &copyStatusSense{
		self: cfg.Mesh.Self, copies: cfg.Copies, rules: r.rules, history: r.history,
		watched: watched, assignments: cfg.Assignments, loop: r.loop,
	}

	list = append(list, r.copySense,
		&logPatternSense{self: self, store: cfg.Output, copies: cfg.Copies, rules: r.rules, history: r.history},
		&httpErrorSense{
			self: self, pool: cfg.Mesh.Pool, connections: cfg.Mesh.Links, local: cfg.Traffic,
			copies: cfg.Copies, assignments: cfg.Assignments, rules: r.rules,
		},
		&meshStatusSense{self: cfg.Mesh.Self, pool: cfg.Mesh.Pool, raft: cfg.Mesh.Raft, router: cfg.Mesh.Router, labels: cfg.Labels},
		&peerMetricsSense{self: cfg.Mesh.Self, pool: cfg.Mesh.Pool}, own)
	r.rules.set, err = senses.New(senses.Config{Senses: list, Now: self.Uptime, Logger: cfg.Logger})
	return err
}

func (r *Runtime) initActions(cfg *Config) (err error) {
	r.stages = &stageTracker{
		reportNow:   cfg.ReportNow,
		assignments: cfg.Assignments, freeze: cfg.Freeze, loop: r.loop, rules: r.rules,
		failures: map[reflexes.Version]string{}, hasTarget: map[reflexes.Version]bool{}, wake: make(chan struct{}, 1),
		repaired: map[reflexes.Version]time.Time{},
	}
	if r.throttles, err = openThrottles(cfg, r.rules); err != nil {
		return err
	}

	r.claims = &addressClaims{
		self: cfg.Mesh.Self, assignments: cfg.Assignments, freeze: cfg.Freeze, loop: r.loop, rules: r.rules, stages: r.stages,
		log:      cfg.Logger,
		networks: cfg.Networks, source: cfg.Source, changed: cfg.AddressesChanged, startedAt: r.throttles.startedAt, wake: make(chan struct{}, 1),
	}
	if err := r.claims.open(filepath.Join(cfg.DataDir, Dir, AddressesFile), cfg.Interfaces); err != nil {
		return err
	}

	gate := &massFailureGate{pool: cfg.Mesh.Pool, revoked: cfg.Mesh.Roster.Revoked}
	budget := &disruptionBudget{
		pool: cfg.Mesh.Pool, assignments: cfg.Assignments, copies: cfg.Copies, rules: r.rules,
		pendingStops: map[string]pendingStopRequest{}, reserved: map[workload.CopyID]bool{},
	}
	requests := &leaderRequests{
		self: cfg.Mesh.Self, connections: cfg.Mesh.Links, router: cfg.Mesh.Router, assignments: cfg.Assignments, freeze: cfg.Freeze,
		leader: cfg.Leader, history: r.history, stages: r.stages, gate: gate, unanswered: map[requestedAction]idempotencyKey{},
	}

	onCopies := &localCopyActions{
		self: cfg.Mesh.Self, copies: cfg.Copies, freeze: cfg.Freeze, history: r.history, budget: budget, throttles: r.throttles, requests: requests,
	}
	onUnits := &systemdUnitActions{requests: requests, throttles: r.throttles, consents: cfg.consents()}
	hooks := &hookRunner{
		self: cfg.Mesh.Self, freeze: cfg.Freeze, consents: cfg.consents(), host: r.userSenses.host, requests: requests,
		slots: make(chan struct{}, maxConcurrentHooks), reactionSlots: make(chan struct{}, maxConcurrentHooks),
	}

	r.actions = &actionRunner{
		self: cfg.Mesh.Self, copies: cfg.Copies, turns: r.turns, consents: cfg.consents(),
		requests: requests, freeze: cfg.Freeze, history: r.history, stages: r.stages, gate: gate, incidents: r.incidents,
		budget: budget, claims: r.claims, units: onUnits, router: cfg.Mesh.Router, table: actionTable(onCopies, onUnits, hooks, r.claims, requests),
	}
	return nil
}

// RunEngine runs the engine and its actions until ctx ends. Start it before Run and end it
// after Run, which queries the engine.
func (r *Runtime) RunEngine(ctx context.Context) error { return r.loop.Run(ctx) }

// Run runs the senses, and reloads the rules when the host's assignments change, until ctx ends.
func (r *Runtime) Run(ctx context.Context) error {
	judge, err := admit.NewJudge()
	if err != nil {
		return err
	}
	cache := &ruleCache{judge: judge, checkRunnable: r.actions.checkRule}

	defer r.userSenses.host.closeSenseRunner()
	var all sync.WaitGroup
	defer all.Wait()
	all.Go(func() { r.rules.set.Run(ctx) })
	all.Go(func() { r.throttles.run(ctx) })
	all.Go(func() { r.claims.run(ctx) })
	all.Go(func() { r.outcomes.webhooks.run(ctx) })
	all.Go(func() { r.actions.gate.run(ctx) })
	all.Go(func() { r.actions.budget.run(ctx) })
	all.Go(func() { r.stages.run(ctx) })
	all.Go(func() { r.incidents.run(ctx) })
	hook.RemoveStaleCgroups(hookProcessTag(r.cfg.DataDir)) // end hooks left over from an agent that was killed

	for {
		select {
		case <-ctx.Done():
			return nil
		case <-r.assigned:
			assignments := r.cfg.Assignments.Current()
			_ = r.cfg.Guard.Do(partRules, assignments, func() { r.loadRules(cache, assignments) }) // after a panic the previous rules stay
		}
	}
}

// loadRules replaces this host's rules and user-defined senses with those in the assignments.
func (r *Runtime) loadRules(cache *ruleCache, assignments state.HostAssignments) {
	r.userSenses.load(assignments)
	rules, shown, changed := cache.update(assignments, r.outcomes.recordRuleOff)
	if !changed {
		return
	}
	r.rules.replace(rules, shown)
	r.cfg.Copies.SetExitRules(appsStoppedOnExit(rules))
	r.incidents.setRules(rules)
	r.throttles.triggerReconcile() // undo the effects of removed rules: lift their throttles and release their IPs
	wakeup.Send(r.stages.wake)
	r.claims.triggerReconcile()
}

// MuteRulesDuringDeploy suppresses automatic actions on the copies that the new assignments will start or replace. The suppression ends
// when the copy is ready or update.deadline has passed. Call it before the assignments are applied, so that no rule mistakes
// the deploy for a failure.
func (r *Runtime) MuteRulesDuringDeploy(assignments state.HostAssignments) {
	for _, a := range assignments.Assignments {
		id := workload.CopyID{App: a.Placement.App, N: a.Placement.N}.String()
		if a.Placement.Ended != nil {
			continue // the placement only records the end of the copy's single run, and rules must still see that exit
		}
		if !r.history.noteGeneration(id, a.Placement.Generation) || (state.App{Spec: a.Spec}).IsJob() {
			continue // each run of a job is a new generation, and a short one never becomes ready
		}
		d := a.Spec.Update.Deadline.Std()
		if d <= 0 {
			d = defaultDeployMute
		}
		r.loop.Mute("", reflexes.CopyTarget(id), r.cfg.Mesh.Self.Uptime()+d, true)
	}
}

// HandleNewAssignments schedules a reload of the rules from new assignments, without blocking. Call it after passing the same
// assignments to the copy manager.
func (r *Runtime) HandleNewAssignments(assignments state.HostAssignments) {
	r.claims.addresses.SetAssignments(assignments)
	wakeup.Send(r.assigned)
}

// HandleFreezeChange must be called when the mesh is frozen or thawed. A freeze postpones the release of floating IP addresses,
// so this call triggers any releases that are now due. It never blocks.
func (r *Runtime) HandleFreezeChange() { r.claims.triggerReconcile() }

// HandleCopyEvent passes a lifecycle event of a copy, such as an exit, to the rule engine. The event's ID is cited as the cause of
// any action that follows.
func (r *Runtime) HandleCopyEvent(e copies.Event, eventID string) {
	r.copySense.handleEvent(e, eventID)
}

// RecentActionOnCopy returns the chain of rules that has just acted on a copy, and the id of the event
// of that action. Both are empty if no rule has.
func (r *Runtime) RecentActionOnCopy(id workload.CopyID) (triggeringRules, eventID string) {
	return r.history.recentAction(id.String(), r.cfg.Mesh.Self.Uptime())
}

// RuleRolloutReports returns this host's report to the leader on the rules that are being rolled out in stages.
func (r *Runtime) RuleRolloutReports() []state.StageObs { return r.stages.report() }

// Addresses returns the manager of the IP addresses that reflexes and the ingress have claimed on this host.
func (r *Runtime) Addresses() *floating.Manager { return r.claims.addresses }
