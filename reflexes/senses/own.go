package senses

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"

	"github.com/ganglion-mesh/ganglion/reflexes"
)

// Targeted is a sense whose facts are all about one target.
type Targeted interface {
	Sense
	// Target returns the target of the sense's facts.
	Target() reflexes.Target
}

// OwnConfig configures an Own, which runs the user-declared senses.
type OwnConfig struct {
	// Now is the boot clock; required.
	Now Clock
	// Logger logs failures of the senses, like Config.Logger. Default: discard.
	Logger *slog.Logger
}

// Own combines the user-declared senses into one Sense, so that they can be replaced while a Set runs. Each of them fails
// independently. They all report the same variables, so demand is decided by target: a sense runs if a rule selects its
// target, or if it was named in Own.Request. All of them run while something other than a rule reads those variables.
type Own struct {
	cfg OwnConfig

	mu             sync.Mutex
	list           []Targeted
	readers        []*reflexes.Rule
	otherReaders   bool
	requestedNames []string      // names of the senses to run even if no rule reads them; set by Own.Request
	changed        chan struct{} // closed when the wanted senses may have changed
}

// NewOwn returns an empty collection of user-declared senses.
func NewOwn(cfg OwnConfig) (*Own, error) {
	if cfg.Now == nil {
		return nil, fmt.Errorf("set up the senses of users: %w", errNoClock)
	}
	cfg.Logger = loggerOrDiscard(cfg.Logger)
	return &Own{cfg: cfg, otherReaders: true, changed: make(chan struct{})}, nil
}

// Set replaces the senses, which must have distinct targets. A sense that is already in
// the list keeps running.
func (o *Own) Set(list []Targeted) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.list = list
	o.notifyChanged()
}

// Request replaces the names of the senses that run although no rule reads them. Call
// Set.NeedFor afterwards.
func (o *Own) Request(names []string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.requestedNames = names
	o.notifyChanged()
}

// hasRequests reports whether the last Request named any sense.
func (o *Own) hasRequests() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return len(o.requestedNames) > 0
}

// setReaders implements readerAware. Until it is called, all senses run.
func (o *Own) setReaders(readers []*reflexes.Rule, others bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.readers, o.otherReaders = readers, others
	o.notifyChanged()
}

func (o *Own) notifyChanged() {
	close(o.changed)
	o.changed = make(chan struct{})
}

// wantedSenses returns the senses that should run, and a channel that is closed when they change.
func (o *Own) wantedSenses() (list []Targeted, changed <-chan struct{}) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, s := range o.list {
		if o.otherReaders || slices.Contains(o.requestedNames, s.Target().Name) || slices.ContainsFunc(o.readers, func(r *reflexes.Rule) bool { return r.About(s.Target()) }) {
			list = append(list, s)
		}
	}
	return list, o.changed
}

// reset implements resettable.
func (o *Own) reset() {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, s := range o.list {
		resetSense(s)
	}
}

// Name implements Sense.
func (o *Own) Name() string { return "own" }

// Vars implements Sense.
func (o *Own) Vars() []reflexes.VarID {
	return []reflexes.VarID{reflexes.SenseOK, reflexes.SenseValue, reflexes.SenseText, reflexes.SenseSubject, reflexes.SenseCount}
}

// Run implements Sense.
func (o *Own) Run(ctx context.Context, emit Emit) error {
	running := map[Targeted]func(){} // by sense: a function that stops it and waits for it
	defer func() {
		for _, end := range running {
			end()
		}
	}()
	for {
		list, changed := o.wantedSenses()
		wanted := map[Targeted]bool{}
		for _, s := range list {
			wanted[s] = true
		}

		for s, end := range running {
			if !wanted[s] {
				end()
				resetSense(s)
				delete(running, s)
				emit(appendUnknown(nil, s.Target(), o.cfg.Now(), s.Vars()...))
			}
		}

		for _, s := range list {
			if running[s] == nil {
				running[s] = o.startSense(ctx, s, emit)
			}
		}

		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		}
	}
}

func (o *Own) startSense(ctx context.Context, s Targeted, emit Emit) (end func()) {
	ctx, cancel := context.WithCancel(ctx)
	k := senseRunner{
		sense: s, log: o.cfg.Logger, emit: emit,
		demand:   func() (bool, <-chan struct{}) { return true, nil }, // always wanted: Own.Run stops a sense by cancelling its context
		setState: func(State, string) {},
		forget:   func() { emit(appendUnknown(nil, s.Target(), o.cfg.Now(), nonEventVars(s.Vars())...)) },
	}
	var running sync.WaitGroup
	running.Go(func() { k.run(ctx) })
	return func() {
		cancel()
		running.Wait()
	}
}

// nonEventVars returns the variables that become Unknown while their sense is down.
func nonEventVars(ids []reflexes.VarID) []reflexes.VarID {
	return slices.DeleteFunc(slices.Clone(ids), isEventVar)
}
