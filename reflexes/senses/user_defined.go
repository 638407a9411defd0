package senses

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"

	"github.com/ganglion-mesh/ganglion/reflexes"
)

// SingleTargetSense is a sense whose readings all describe the same object.
type SingleTargetSense interface {
	Sense
	// Target returns the object that the sense's readings describe.
	Target() reflexes.Target
}

// UserSensesConfig configures the runner of user-defined senses.
type UserSensesConfig struct {
	// Now is the boot clock; required.
	Now Clock
	// Logger logs failures of the senses. Default: discard.
	Logger *slog.Logger
}

// UserSenses runs the senses that users declare. It presents them as a single sense, so that they can be added and removed at run
// time. Each of them fails independently. A sense runs only if a rule refers to it, or if it was requested by name. All of
// them run while something other than a rule reads their variables.
type UserSenses struct {
	cfg UserSensesConfig

	mu             sync.Mutex
	list           []SingleTargetSense
	readers        []*reflexes.Rule
	otherReaders   bool
	requestedNames []string      // names of the senses that must run even if no rule uses them
	changed        chan struct{} // closed when senses may have to be started or stopped
}

// NewUserSenses returns an empty collection of user-defined senses.
func NewUserSenses(cfg UserSensesConfig) (*UserSenses, error) {
	if cfg.Now == nil {
		return nil, fmt.Errorf("set up the senses of users: %w", errNoClock)
	}
	cfg.Logger = loggerOrDiscard(cfg.Logger)
	return &UserSenses{cfg: cfg, otherReaders: true, changed: make(chan struct{})}, nil
}

// Set replaces the user-defined senses, which must have distinct targets. A sense that is in both the old and the new list
// keeps running.
func (u *UserSenses) Set(list []SingleTargetSense) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.list = list
	u.passOnReaders()
	u.notifyChanged()
}

// KeepRunning makes the named senses run even if no rule uses them. Each call replaces the previous list. Call Set.NeedFor
// afterwards.
func (u *UserSenses) KeepRunning(names []string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.requestedNames = names
	u.notifyChanged()
}

// hasRequests reports whether any sense has been asked to run regardless of the rules.
func (u *UserSenses) hasRequests() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return len(u.requestedNames) > 0
}

// setDependentRules records who uses the senses' values, so that unused senses can stop. Until it is called, all senses run.
func (u *UserSenses) setDependentRules(rules []*reflexes.Rule, hasNonRuleReaders bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.readers, u.otherReaders = rules, hasNonRuleReaders
	u.passOnReaders()
	u.notifyChanged()
}

// passOnReaders gives each sense that asks for them the rules that read it. The caller holds mu.
func (u *UserSenses) passOnReaders() {
	for _, s := range u.list {
		if setter, ok := s.(dependentRulesSetter); ok {
			setter.setDependentRules(u.readersOf(s), u.otherReaders)
		}
	}
}

// readersOf returns the rules that read a sense. The caller holds mu.
func (u *UserSenses) readersOf(s SingleTargetSense) []*reflexes.Rule {
	return slices.DeleteFunc(slices.Clone(u.readers), func(r *reflexes.Rule) bool { return !r.ReadsSense(s.Target().Name) })
}

func (u *UserSenses) notifyChanged() {
	close(u.changed)
	u.changed = make(chan struct{})
}

// sensesToRun returns the senses that should be running, and a channel that is closed when that list changes.
func (u *UserSenses) sensesToRun() (list []SingleTargetSense, changed <-chan struct{}) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, s := range u.list {
		if u.otherReaders || slices.Contains(u.requestedNames, s.Target().Name) || len(u.readersOf(s)) > 0 {
			list = append(list, s)
		}
	}
	return list, u.changed
}

// reset implements resettable.
func (u *UserSenses) reset() {
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, s := range u.list {
		resetSense(s)
	}
}

// Name implements Sense.
func (u *UserSenses) Name() string { return "own" }

// Vars implements Sense.
func (u *UserSenses) Vars() []reflexes.VarID {
	return []reflexes.VarID{
		reflexes.SenseOK, reflexes.SenseValue, reflexes.SenseText, reflexes.SenseStatus, reflexes.SenseError,
		reflexes.SenseSubject, reflexes.SenseCount, reflexes.SenseAge, reflexes.SenseExists,
	}
}

// Run starts and stops the user-defined senses as they are needed, until ctx ends.
func (u *UserSenses) Run(ctx context.Context, emit Emit) error {
	running := map[SingleTargetSense]func(){} // for each running sense, a function that stops it and waits for it
	defer func() {
		for _, end := range running {
			end()
		}
	}()
	for {
		list, changed := u.sensesToRun()
		wanted := map[SingleTargetSense]bool{}
		for _, s := range list {
			wanted[s] = true
		}

		for s, end := range running {
			if !wanted[s] {
				end()
				resetSense(s)
				delete(running, s)
				emit(appendEmptyReadings(nil, s.Target(), u.cfg.Now(), s.Vars()...))
			}
		}

		for _, s := range list {
			if running[s] == nil {
				running[s] = u.startSense(ctx, s, emit)
			}
		}

		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		}
	}
}

func (u *UserSenses) startSense(ctx context.Context, s SingleTargetSense, emit Emit) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	runner := senseRunner{
		sense: s, log: u.cfg.Logger, emit: emit,
		isEnabled:          func() (bool, <-chan struct{}) { return true, nil }, // keep the sense running until its context is cancelled
		setState:           func(State, string) {},
		invalidateReadings: func() { emit(appendEmptyReadings(nil, s.Target(), u.cfg.Now(), nonEventVars(s.Vars())...)) },
	}
	var running sync.WaitGroup
	running.Go(func() { runner.run(ctx) })
	return func() {
		cancel()
		running.Wait()
	}
}

// ReadOnce runs a sense until it has reported each of its variables that is no event, or until ctx ends.
func ReadOnce(ctx context.Context, s SingleTargetSense) (readings []reflexes.Reading, err error) {
	if setter, ok := s.(dependentRulesSetter); ok {
		setter.setDependentRules(nil, true)
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()

	awaited := nonEventVars(s.Vars())
	err = s.Run(ctx, func(taken []reflexes.Reading) {
		readings = append(readings, taken...)
		for _, r := range taken {
			awaited = slices.DeleteFunc(awaited, func(id reflexes.VarID) bool { return id == r.Var })
		}
		if len(awaited) == 0 {
			stop()
		}
	})
	return readings, err
}

// nonEventVars filters out the variables that count or describe events. The remaining ones become Unknown while their sense
// is down.
func nonEventVars(ids []reflexes.VarID) []reflexes.VarID {
	return slices.DeleteFunc(slices.Clone(ids), isEventVar)
}
