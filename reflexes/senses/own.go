package senses

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"

	"github.com/ganglion-mesh/ganglion/reflexes"
)

// Targeted is a sense of one target.
type Targeted interface {
	Sense
	// Target returns the target of the sense's facts.
	Target() reflexes.Target
}

// OwnConfig configures an Own.
type OwnConfig struct {
	// Now is the boot clock; required.
	Now Clock
	// Logger logs failed senses, like Config.Logger. Default: discard.
	Logger *slog.Logger
}

// Own combines the user-declared senses into one, so that they can change while a Set
// runs. Each fails independently. They share their variables, so one runs only if a rule
// reads its target or it is requested. All run while something other than a rule reads those variables.
type Own struct {
	cfg OwnConfig

	mu      sync.Mutex
	list    []Targeted
	readers []*reflexes.Rule
	others  bool
	named   []string      // see Request
	changed chan struct{} // closed when the wanted senses may have changed
}

// NewOwn returns an Own without senses.
func NewOwn(cfg OwnConfig) (*Own, error) {
	if cfg.Now == nil {
		return nil, fmt.Errorf("set up the senses of users: %w", errNoClock)
	}
	cfg.Logger = loggerOr(cfg.Logger)
	return &Own{cfg: cfg, others: true, changed: make(chan struct{})}, nil
}

// Set replaces the senses, which must have distinct targets. A sense that is already in
// the list keeps running.
func (o *Own) Set(list []Targeted) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.list = list
	o.change()
}

// Request replaces the names of the senses that run although no rule reads them. Call
// Set.NeedFor afterwards.
func (o *Own) Request(names []string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.named = names
	o.change()
}

// requested reports whether Request names a sense.
func (o *Own) requested() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return len(o.named) > 0
}

// attend implements attentive. Until it is called all senses run.
func (o *Own) attend(readers []*reflexes.Rule, others bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.readers, o.others = readers, others
	o.change()
}

func (o *Own) change() {
	close(o.changed)
	o.changed = make(chan struct{})
}

// wanted returns the senses that should run, and a channel that is closed when they change.
func (o *Own) wanted() (list []Targeted, changed <-chan struct{}) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, s := range o.list {
		if o.others || slices.Contains(o.named, s.Target().Name) || slices.ContainsFunc(o.readers, func(r *reflexes.Rule) bool { return r.About(s.Target()) }) {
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
	running := map[Targeted]func(){} // stops each sense and waits for it
	defer func() {
		for _, end := range running {
			end()
		}
	}()
	for {
		list, changed := o.wanted()
		there := map[Targeted]bool{}
		for _, s := range list {
			there[s] = true
		}
		for s, end := range running {
			if !there[s] {
				end()
				resetSense(s)
				delete(running, s)
				emit(gone(nil, s.Target(), o.cfg.Now(), s.Vars()...))
			}
		}
		for _, s := range list {
			if running[s] == nil {
				running[s] = o.begin(ctx, s, emit)
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		}
	}
}

func (o *Own) begin(ctx context.Context, s Targeted, emit Emit) (end func()) {
	ctx, cancel := context.WithCancel(ctx)
	k := runner{
		sense: s, log: o.cfg.Logger, emit: emit,
		demand: func() (bool, <-chan struct{}) { return true, nil }, // an unwanted sense is cancelled instead
		mark:   func(State, string) {},
		forget: func() { emit(gone(nil, s.Target(), o.cfg.Now(), levels(s.Vars())...)) },
	}
	var running sync.WaitGroup
	running.Go(func() { k.run(ctx) })
	return func() {
		cancel()
		running.Wait()
	}
}

// levels returns the variables that become Unknown while their sense is down.
func levels(ids []reflexes.VarID) []reflexes.VarID {
	return slices.DeleteFunc(slices.Clone(ids), isEdge)
}
