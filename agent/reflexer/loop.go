package reflexer

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/panics"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// snapshotEvery is how often the engine's state goes to disk while it changes.
const snapshotEvery = 5 * time.Second

// These constants say when the loop publishes the status of the rules. It does so reviewDelay after a rule's state changes,
// so that a burst of changes needs only one pass over all rules. While hosts are taking turns to act on a rule, it also does
// so every turnReviewInterval.
const (
	reviewDelay        = 50 * time.Millisecond
	turnReviewInterval = time.Second
)

// factSource supplies the rule engine with sensor readings. *senses.Set implements it.
type factSource interface {
	// Ready returns a channel that is signalled when new readings are available.
	Ready() <-chan struct{}
	// Take appends the readings that have arrived since the last call to the given slice, and returns it.
	Take(to []reflexes.Fact) []reflexes.Fact
	// NeedFor starts the sensors that the given rules depend on. It also starts those for the extra variables, whose changes
	// need not be delivered immediately.
	NeedFor(rules []*reflexes.Rule, vars []reflexes.VarID)
}

// loopConfig configures a loop. Disabled, Announce, Phase, Troubles, Cordons, Lease, Guard and Logger are optional.
type loopConfig struct {
	Dir    string // directory for the engine's state and journal; created if missing
	Host   string // seeds the jitter of back-offs
	Senses factSource
	// Clock returns the kernel's boot id and the uptime.
	Clock func() (boot string, up time.Duration)
	// Disabled are the actions that this host cannot or may not take, with the
	// reason.
	Disabled map[string]string
	// Authority is called just before an action. It returns the conditions that could forbid the action, such as a freeze or
	// an exhausted disruption budget. It must not block.
	Authority func(f reflexes.Firing) reflexes.Authority
	// Announce gossips which rules are waiting to take a disruptive action on this host. It is called every ten seconds as
	// long as there is such a rule, and must not block.
	Announce func(rules []string)
	// Phase gossips the progress of a rule on this host. It must not block.
	Phase func(reflexes.Announcement)
	// Troubles is called with the rules that need an operator's attention, even if the list has not changed. It must not
	// block.
	Troubles func([]reflexes.Trouble)
	// Cordons is called with the names of the rules that cordon the host, even if the list has not changed. It must not
	// block.
	Cordons func(rules []string)
	// Lease is called once a second while an action waits only for its lease, and must not block. Call loop.Leased when the
	// lease arrives. If Lease is nil, no lease is ever requested.
	Lease func(f reflexes.Firing)
	// Act performs an action and returns its output, which is included in the action's event. It returns ErrNotDone if it
	// skipped the action. Each call runs on its own goroutine, and must return when ctx ends.
	Act func(ctx context.Context, o Order) (said string, err error)
	// Emit receives the outcomes in order. It runs on the engine's goroutine and must be quick: a file write is fine, but an
	// fsync is not. It must not retain its argument.
	Emit   func(ruleOutcome)
	Guard  *panics.Guard
	Logger *slog.Logger // default: none
}

// ErrNotDone means that an action was held back before it changed anything. It does not count
// against the rule, and the action is retried.
var (
	ErrNotDone = errors.New("not done")
	// ErrUnanswered means that a request to the leader got no reply, so the leader may have acted on it. It is always
	// wrapped together with ErrNotDone.
	ErrUnanswered = errors.New("not all have answered")
)

// Order is an action of a self-healing rule that is ready to be performed. The rule engine has approved it and written it to
// the journal.
type Order struct {
	reflexes.Act
	Revives bool // the action restarts a copy that has exited; see reflexes.Rung
	Repair  bool // the action is in the host's local_repairs setting, so it needs no leader
}

// ruleOutcome is a reflexes.Outcome together with the start time and the notifications of its action.
type ruleOutcome struct {
	reflexes.Outcome
	Acted reflexes.Boot   // when the finished action began; 0 if that was before the agent restarted
	Tells []intent.Action // the notifications (events and webhooks) to send for the finished step
}

func (c *loopConfig) validate() error {
	var missing []error
	for _, f := range []struct {
		name string
		none bool
	}{
		{"Dir", c.Dir == ""}, {"Host", c.Host == ""}, {"Senses", c.Senses == nil}, {"Clock", c.Clock == nil},
		{"Authority", c.Authority == nil}, {"Act", c.Act == nil}, {"Emit", c.Emit == nil},
	} {
		if f.none {
			missing = append(missing, errors.New(f.name+" is missing"))
		}
	}
	if err := errors.Join(missing...); err != nil {
		return fmt.Errorf("configure reflexes: %w", err)
	}

	if c.Phase == nil {
		c.Phase = func(reflexes.Announcement) {}
	}
	if c.Cordons == nil {
		c.Cordons = func([]string) {}
	}
	if c.Troubles == nil {
		c.Troubles = func([]reflexes.Trouble) {}
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return nil
}

// loop drives a host's rule engine on one goroutine: it feeds in sensor readings, starts actions and stores the state. Its
// methods may be called from any goroutine.
type loop struct {
	undecided atomic.Bool // a problem reported before the agent restarted has not been re-evaluated yet

	cfg loopConfig
	log *slog.Logger

	wake        chan struct{} // capacity 1; signals that queuedCalls is not empty
	done        chan struct{} // closed when Run has ended
	mu          sync.Mutex
	queuedCalls []engineCall // queued for the engine's goroutine, in order

	// Only Run's goroutine uses the remaining fields.
	engine            *reflexes.Engine
	journal           *actionJournal
	hasRules          bool // the engine has been given its rules
	facts             []reflexes.Fact
	results           chan actionResult
	running           map[reflexes.ActID]runningAction // running actions
	acts              sync.WaitGroup
	denial            permitDenialBackoff
	storedState       string // the last snapshot on disk, without its time
	dirty             bool   // the state may have changed since the last snapshot
	snapshotScheduled bool   // a snapshot is scheduled

	needsReview bool // the state of some rule may have changed since publishRuleStates last ran

	rules        []*reflexes.Rule // the rules from the last SetRules call; nil before the first
	panicBackoff time.Duration    // the last back-off after a panic with these rules; 0: none
	backingOff   bool             // the engine has panicked, and runs without rules until the back-off ends
}

// engineCall is a function that runs on the engine's goroutine.
type engineCall func(e *reflexes.Engine, now reflexes.Boot)

// runningAction describes an action that has started and not ended yet.
type runningAction struct {
	acted reflexes.Boot   // when the action began
	tells []intent.Action // the events and webhooks to send when the action ends
}

// actionResult is the result of an action.
type actionResult struct {
	act      reflexes.ActID
	result   reflexes.Result
	detail   string
	denied   *permitDeniedError // why the permit was denied; nil unless result is reflexes.Denied
	meshWide bool               // the action needed the leader's permission
}

// newLoop returns a loop that does nothing before Run.
func newLoop(cfg loopConfig) (*loop, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	r := &loop{
		cfg: cfg, log: cfg.Logger, wake: make(chan struct{}, 1), done: make(chan struct{}),
		results: make(chan actionResult), running: map[reflexes.ActID]runningAction{},
		engine: newEngine(&cfg),
	}
	var err error
	r.journal, err = openActionJournal(cfg.Dir, r.log)
	if err != nil {
		return nil, fmt.Errorf("open journal of reflexes: %w", err)
	}
	return r, nil
}

func newEngine(cfg *loopConfig) *reflexes.Engine {
	boot, _ := cfg.Clock()
	seed := fnv.New64a()
	seed.Write([]byte(cfg.Host))
	return reflexes.NewEngine(reflexes.Config{Boot: boot, Seed: seed.Sum64(), Disabled: cfg.Disabled})
}

// now returns the time since the host booted.
func (r *loop) now() reflexes.Boot {
	_, up := r.cfg.Clock()
	return up
}

// post queues f for the engine's goroutine. It never blocks.
func (r *loop) post(f engineCall) {
	r.mu.Lock()
	r.queuedCalls = append(r.queuedCalls, f)
	r.mu.Unlock()
	wakeup.Send(r.wake)
}

// callAndWait runs f on the engine's goroutine and waits for it. It reports whether f was called.
func (r *loop) callAndWait(ctx context.Context, f engineCall) bool {
	answered := make(chan bool, 1)
	r.post(func(e *reflexes.Engine, now reflexes.Boot) {
		called := false
		defer func() { answered <- called }()
		// After a panic the engine temporarily has no rules, so do not answer. Callers would take an empty answer to mean
		// that no rule is active, and undo the rules' effects.
		if !r.backingOff {
			f(e, now)
			called = true
		}
	})
	select {
	case called := <-answered:
		return called
	case <-ctx.Done():
	case <-r.done:
	}
	return false
}

// SetRules replaces the rules. An unchanged rule keeps its state.
func (r *loop) SetRules(rules []*reflexes.Rule) {
	r.post(func(*reflexes.Engine, reflexes.Boot) {
		r.rules, r.panicBackoff = append([]*reflexes.Rule{}, rules...), 0
		r.installRules()
	})
}

// installRules loads the current rules into the engine, and starts the sensors that they depend on.
func (r *loop) installRules() {
	r.engine.SetRules(r.now(), r.rules)
	r.cfg.Senses.NeedFor(r.rules, safeguardVars(r.rules))
	r.hasRules, r.backingOff, r.needsReview = true, false, true
	r.cfg.Guard.Report(partEngine, nil)
}

// safeguardVars returns the variables that the engine's safeguards read, or nil if there are no rules.
func safeguardVars(rules []*reflexes.Rule) []reflexes.VarID {
	if len(rules) == 0 {
		return nil
	}
	return []reflexes.VarID{
		reflexes.AppRunning, reflexes.AppReady, reflexes.AppReadyRatio, reflexes.CheckTimeouts, reflexes.ClockGaps,
		reflexes.HostPSICPUSome10s, reflexes.HostPSIMemoryFull10s, reflexes.HostPSIIOFull10s,
	}
}

// Mute keeps a rule from acting on a target until the given uptime. An empty rule name means all rules, and a time in the
// past ends the mute. Set forDeploy if the reason is a deploy rather than a user's request.
func (r *loop) Mute(rule string, t reflexes.Target, until reflexes.Boot, deploying bool) {
	r.post(func(e *reflexes.Engine, now reflexes.Boot) { e.Mute(now, rule, t, until, deploying) })
}

// Reset clears a rule's state for a target, or for all with the zero target. It returns the
// number of targets, and whether the engine answered.
func (r *loop) Reset(ctx context.Context, rule string, t reflexes.Target) (begun int, ok bool) {
	ok = r.callAndWait(ctx, func(e *reflexes.Engine, now reflexes.Boot) {
		for _, x := range e.Explain(now, rule) {
			if (t == (reflexes.Target{}) || t == x.Target) && e.Reset(now, rule, x.Target) {
				begun++
			}
		}
	})
	return begun, ok
}

// Leased makes the engine retry an action at once, because the lease that it waited for has arrived.
func (r *loop) Leased(rule string, t reflexes.Target) {
	r.post(func(e *reflexes.Engine, now reflexes.Boot) { e.Leased(now, rule, t) })
}

// Lapsed notifies a rule that its lease has expired, for example on a floating IP address. The rule then tries to get the
// lease back and to redo its action. Rules that use no lease are unaffected.
func (r *loop) Lapsed(rule string, t reflexes.Target) {
	r.post(func(e *reflexes.Engine, now reflexes.Boot) { e.Lapsed(now, rule, t) })
}

// Forget drops the state of all rules about a target that no longer exists.
func (r *loop) Forget(t reflexes.Target) {
	r.post(func(e *reflexes.Engine, now reflexes.Boot) { e.Forget(now, t) })
}

// Explain returns the state of a rule, or of all with "", for each target. It reports whether
// the engine answered.
func (r *loop) Explain(ctx context.Context, rule string) (out []reflexes.Explanation, ok bool) {
	ok = r.callAndWait(ctx, func(e *reflexes.Engine, now reflexes.Boot) {
		out = append(out, e.Explain(now, rule)...)
	})
	if !ok {
		return nil, false
	}
	return out, true
}

// Known returns the current values of the variables for each target. It reports whether the engine answered.
func (r *loop) Known(ctx context.Context, vars []reflexes.VarID) (out []reflexes.Seen, ok bool) {
	ok = r.callAndWait(ctx, func(e *reflexes.Engine, now reflexes.Boot) {
		for _, id := range vars {
			out = append(out, e.Known(now, id)...)
		}
	})
	if !ok {
		return nil, false
	}
	return out, true
}
