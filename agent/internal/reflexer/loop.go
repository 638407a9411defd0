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

// readingSource supplies the rule engine with readings. *senses.Set implements it.
type readingSource interface {
	// Ready returns a channel that is signalled when new readings are available.
	Ready() <-chan struct{}
	// Take appends the readings that have arrived since the last call to the given slice, and returns it.
	Take(to []reflexes.Reading) []reflexes.Reading
	// NeedFor starts the senses that the given rules depend on. It also starts those for the extra variables, whose changes
	// need not be delivered immediately.
	NeedFor(rules []*reflexes.Rule, vars []reflexes.VarID)
}

// engineLoopConfig configures a loop. Disabled, Announce, Phase, Troubles, Cordons, Repairs, Lease, Guard and Logger are optional.
type engineLoopConfig struct {
	Dir    string // directory for the engine's state and journal; created if missing
	Host   string // seeds the jitter of back-offs
	Senses readingSource
	// Clock returns the kernel's boot id and the uptime.
	Clock func() (boot string, up time.Duration)
	// Disabled are the actions that this host cannot or may not take, with the
	// reason.
	Disabled map[string]string
	// Authority is called just before an action. It returns the conditions that could forbid the action, such as a freeze or
	// an exhausted disruption budget. It must not block.
	Authority func(f reflexes.Firing) reflexes.SafeguardInputs
	// Announce gossips which rules are waiting to take a disruptive action on this host. It is called every ten seconds as
	// long as there is such a rule, and must not block.
	Announce func(rules []string)
	// Phase gossips the progress of a rule on this host. It must not block.
	Phase func(reflexes.ActionProgressMessage)
	// Troubles is called with the rules that need an operator's attention, even if the list has not changed. It must not
	// block.
	Troubles func([]reflexes.RuleTrouble)
	// Cordons is called with the names of the rules that cordon the host, even if the list has not changed. It must not
	// block.
	Cordons func(rules []string)
	// Repairs is called with the names of the local repairs that have a target on the host, even if the list has not changed.
	// It must not block.
	Repairs func(rules []string)
	// Lease is called once a second while an action waits only for its lease, and must not block. Call loop.NotifyLeaseGranted when the
	// lease arrives. If Lease is nil, no lease is ever requested.
	Lease func(f reflexes.Firing)
	// Act performs an action and returns its output, which is included in the action's event. It returns ErrNotDone if it
	// skipped the action. Each call runs on its own goroutine, and must return when ctx ends.
	Act func(ctx context.Context, o ApprovedAction) (said string, err error)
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

// ApprovedAction is an action of a self-healing rule that is ready to be performed. The rule engine has approved it and written it to
// the journal.
type ApprovedAction struct {
	reflexes.PermittedAction
	Revives bool // the action restarts a copy that has exited; see reflexes.Rung
	Repair  bool // the action is a local repair, so it needs no leader

	hasPermit bool // the action is part of a step that the leader has permitted as a whole
}

// ruleOutcome is a reflexes.Outcome together with the start time and the notifications of its action.
type ruleOutcome struct {
	reflexes.Outcome
	Acted reflexes.Uptime // when the finished action began; 0 if that was before the agent restarted
	Tells []intent.Action // the notifications (events and webhooks) to send for the finished step
}

func (c *engineLoopConfig) validate() error {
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
		c.Phase = func(reflexes.ActionProgressMessage) {}
	}
	if c.Cordons == nil {
		c.Cordons = func([]string) {}
	}
	if c.Repairs == nil {
		c.Repairs = func([]string) {}
	}
	if c.Troubles == nil {
		c.Troubles = func([]reflexes.RuleTrouble) {}
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return nil
}

// engineLoop drives a host's rule engine on one goroutine: it feeds in readings, starts actions and stores the state. Its
// methods may be called from any goroutine.
type engineLoop struct {
	undecided atomic.Bool // a trouble reported before the agent restarted has not been re-evaluated yet

	cfg engineLoopConfig
	log *slog.Logger

	wake        chan struct{} // capacity 1; signals that queuedCalls is not empty
	done        chan struct{} // closed when Run has ended
	mu          sync.Mutex
	queuedCalls []engineCall // queued for the engine's goroutine, in order

	// Only Run's goroutine uses the remaining fields.
	engine            *reflexes.Engine
	journal           *actionJournal
	hasRules          bool // the engine has been given its rules
	facts             []reflexes.Reading
	results           chan actionResult
	running           map[reflexes.ActionID]runningAction // running actions
	acts              sync.WaitGroup
	denial            deniedActionBackoff
	storedState       string // the last snapshot on disk, without its time
	storedStateAges   bool   // that snapshot has actions or mutes that have yet to expire
	dirty             bool   // the state may have changed since the last snapshot
	snapshotScheduled bool   // a snapshot is scheduled

	needsReview bool // the state of some rule may have changed since publishRuleStates last ran

	rules        []*reflexes.Rule // the rules from the last SetRules call; nil before the first
	panicBackoff time.Duration    // the last back-off after a panic with these rules; 0: none
	backingOff   bool             // the engine has panicked, and runs without rules until the back-off ends
}

// engineCall is a function that runs on the engine's goroutine.
type engineCall func(e *reflexes.Engine, now reflexes.Uptime)

// runningAction describes an action that has started and not ended yet.
type runningAction struct {
	startedAt     reflexes.Uptime // when the action began
	notifications []intent.Action // the events and webhooks to send when the action ends
}

// actionResult is the result of an action.
type actionResult struct {
	act      reflexes.ActionID
	result   reflexes.Result
	detail   string
	denied   *permitDeniedError // why the permit was denied; nil unless result is reflexes.Denied
	meshWide bool               // the action needed the leader's permission
}

// newEngineLoop returns a loop that does nothing before Run.
func newEngineLoop(cfg engineLoopConfig) (*engineLoop, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	r := &engineLoop{
		cfg: cfg, log: cfg.Logger, wake: make(chan struct{}, 1), done: make(chan struct{}),
		results: make(chan actionResult), running: map[reflexes.ActionID]runningAction{},
		engine: newEngine(&cfg),
	}
	var err error
	r.journal, err = openActionJournal(cfg.Dir, r.log)
	if err != nil {
		return nil, fmt.Errorf("open journal of reflexes: %w", err)
	}
	return r, nil
}

func newEngine(cfg *engineLoopConfig) *reflexes.Engine {
	boot, _ := cfg.Clock()
	seed := fnv.New64a()
	seed.Write([]byte(cfg.Host))
	return reflexes.NewEngine(reflexes.Config{Boot: boot, Seed: seed.Sum64(), Disabled: cfg.Disabled})
}

// uptime returns the time since the host booted.
func (l *engineLoop) uptime() reflexes.Uptime {
	_, up := l.cfg.Clock()
	return up
}

// post queues f for the engine's goroutine. It never blocks.
func (l *engineLoop) post(f engineCall) {
	l.mu.Lock()
	l.queuedCalls = append(l.queuedCalls, f)
	l.mu.Unlock()
	wakeup.Send(l.wake)
}

// callAndWait runs f on the engine's goroutine and waits for it. It reports whether f was called. f never runs after
// callAndWait has returned.
func (l *engineLoop) callAndWait(ctx context.Context, f engineCall) bool {
	answered := make(chan bool, 1)
	var claimed atomic.Bool // set by whichever comes first: the engine starts the call, or the caller gives up
	l.post(func(e *reflexes.Engine, now reflexes.Uptime) {
		called := false
		defer func() { answered <- called }()
		// After a panic the engine temporarily has no rules, so do not answer. Callers would take an empty answer to mean
		// that no rule is active, and undo the rules' effects.
		if !l.backingOff && claimed.CompareAndSwap(false, true) {
			f(e, now)
			called = true
		}
	})
	select {
	case called := <-answered:
		return called
	case <-ctx.Done():
	case <-l.done:
	}
	if claimed.CompareAndSwap(false, true) {
		return false
	}
	return <-answered
}

// SetRules replaces the rules. An unchanged rule keeps its state.
func (l *engineLoop) SetRules(rules []*reflexes.Rule) {
	l.post(func(*reflexes.Engine, reflexes.Uptime) {
		l.rules, l.panicBackoff = append([]*reflexes.Rule{}, rules...), 0
		l.installRules()
	})
}

// installRules loads the current rules into the engine, and starts the senses that they depend on.
func (l *engineLoop) installRules() {
	l.engine.SetRules(l.uptime(), l.rules)
	l.cfg.Senses.NeedFor(l.rules, varsForSafetyChecks(l.rules))
	l.hasRules, l.backingOff, l.needsReview = true, false, true
	l.cfg.Guard.ReportResult(partEngine, nil)
}

// varsForSafetyChecks returns the variables that the engine's safeguards read, or nil if there are no rules.
func varsForSafetyChecks(rules []*reflexes.Rule) []reflexes.VarID {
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
func (l *engineLoop) Mute(rule string, t reflexes.Target, until reflexes.Uptime, forDeploy bool) {
	l.post(func(e *reflexes.Engine, now reflexes.Uptime) { e.Mute(now, rule, t, until, forDeploy) })
}

// Reset clears a rule's state for a target, or for all with the zero target. It returns the
// number of targets, and whether the engine answered.
func (l *engineLoop) Reset(ctx context.Context, rule string, t reflexes.Target) (targetsReset int, ok bool) {
	ok = l.callAndWait(ctx, func(e *reflexes.Engine, now reflexes.Uptime) {
		for _, x := range e.Explain(now, rule) {
			if (t == (reflexes.Target{}) || t == x.Target) && e.Reset(now, rule, x.Target) {
				targetsReset++
			}
		}
	})
	return targetsReset, ok
}

// NotifyLeaseGranted makes the engine retry an action at once, because the lease that it waited for has arrived.
func (l *engineLoop) NotifyLeaseGranted(rule string, t reflexes.Target) {
	l.post(func(e *reflexes.Engine, now reflexes.Uptime) { e.OnLeaseAcquired(now, rule, t) })
}

// NotifyLeaseLost notifies a rule that its lease has expired, for example on a floating IP address. The rule then tries to get the
// lease back and to redo its action. Rules that use no lease are unaffected.
func (l *engineLoop) NotifyLeaseLost(rule string, t reflexes.Target) {
	l.post(func(e *reflexes.Engine, now reflexes.Uptime) { e.OnLeaseLost(now, rule, t) })
}

// Forget drops the state of all rules about a target that no longer exists.
func (l *engineLoop) Forget(t reflexes.Target) {
	l.post(func(e *reflexes.Engine, now reflexes.Uptime) { e.Forget(now, t) })
}

// Explain returns the state of a rule, or of all with "", for each target. It reports whether
// the engine answered.
func (l *engineLoop) Explain(ctx context.Context, rule string) (out []reflexes.Explanation, ok bool) {
	ok = l.callAndWait(ctx, func(e *reflexes.Engine, now reflexes.Uptime) {
		out = append(out, e.Explain(now, rule)...)
	})
	if !ok {
		return nil, false
	}
	return out, true
}

// CurrentValues returns the current values of the variables for each target. It reports whether the engine answered.
func (l *engineLoop) CurrentValues(ctx context.Context, vars []reflexes.VarID) (out []reflexes.Seen, ok bool) {
	ok = l.callAndWait(ctx, func(e *reflexes.Engine, now reflexes.Uptime) {
		for _, id := range vars {
			out = append(out, e.VariableValues(now, id)...)
		}
	})
	if !ok {
		return nil, false
	}
	return out, true
}
