package senses

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"

	"github.com/ganglion-mesh/ganglion/reflexes"
)

// Targeted is a sensor whose readings all describe the same object.
type Targeted interface {
	Sense
	// Target returns the object that the sensor's readings describe.
	Target() reflexes.Target
}

// OwnConfig configures the runner of user-defined sensors.
type OwnConfig struct {
	// Now is the boot clock; required.
	Now Clock
	// Logger logs failures of the sensors. Default: discard.
	Logger *slog.Logger
}

// Own runs the sensors that users declare. It presents them as a single sensor, so that they can be added and removed at run
// time. Each of them fails independently. A sensor runs only if a rule refers to it, or if it was requested by name. All of
// them run while something other than a rule reads their variables.
type Own struct {
	cfg OwnConfig

	mu             sync.Mutex
	list           []Targeted
	readers        []*reflexes.Rule
	otherReaders   bool
	requestedNames []string      // names of the sensors that must run even if no rule uses them
	changed        chan struct{} // closed when sensors may have to be started or stopped
}

// NewOwn returns an empty collection of user-defined sensors.
func NewOwn(cfg OwnConfig) (*Own, error) {
	if cfg.Now == nil {
		return nil, fmt.Errorf("set up the senses of users: %w", errNoClock)
	}
	cfg.Logger = loggerOrDiscard(cfg.Logger)
	return &Own{cfg: cfg, otherReaders: true, changed: make(chan struct{})}, nil
}

// Set replaces the user-defined sensors, which must have distinct targets. A sensor that is in both the old and the new list
// keeps running.
func (o *Own) Set(list []Targeted) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.list = list
	o.notifyChanged()
}

// Request makes the named sensors run even if no rule uses them. Each call replaces the previous list. Call Set.NeedFor
// afterwards.
func (o *Own) Request(names []string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.requestedNames = names
	o.notifyChanged()
}

// hasRequests reports whether any sensor has been asked to run regardless of the rules.
func (o *Own) hasRequests() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return len(o.requestedNames) > 0
}

// setReaders records who uses the sensors' values, so that unused sensors can stop. Until it is called, all sensors run.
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

// wantedSenses returns the sensors that should be running, and a channel that is closed when that list changes.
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

// Run starts and stops the user-defined sensors as they are needed, until ctx ends.
func (o *Own) Run(ctx context.Context, emit Emit) error {
	running := map[Targeted]func(){} // for each running sensor, a function that stops it and waits for it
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
		demand:   func() (bool, <-chan struct{}) { return true, nil }, // keep the sensor running until its context is cancelled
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

// nonEventVars filters out the variables that count or describe events. The remaining ones become Unknown while their sensor
// is down.
func nonEventVars(ids []reflexes.VarID) []reflexes.VarID {
	return slices.DeleteFunc(slices.Clone(ids), isEventVar)
}
