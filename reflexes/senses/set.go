package senses

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/reflexes"
)

// The limits and retry delays of a Set.
const (
	maxFacts        = 8192 // maximum number of current values that one sensor may report
	firstRetryDelay = time.Second
	maxRetryDelay   = time.Minute
)

// Config configures a Set.
type Config struct {
	// Senses are the sensors to run: at least one, each with a unique name.
	Senses []Sense
	// Now is the boot clock; required.
	Now Clock
	// Logger logs when a sensor begins to fail, and when it has worked again for a minute. Default: discard.
	Logger *slog.Logger
}

func (c *Config) validate() error {
	if c.Now == nil {
		return fmt.Errorf("set up senses: %w", errNoClock)
	}
	if len(c.Senses) == 0 {
		return errors.New("set up senses: none is given")
	}
	seen := map[string]bool{}
	for _, s := range c.Senses {
		if s.Name() == "" || seen[s.Name()] {
			return fmt.Errorf("set up senses: two are named %q, or one has no name", s.Name())
		}
		seen[s.Name()] = true
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return nil
}

// A Set runs several sensors and buffers their readings. Its methods may be called from any goroutine. However, only one
// goroutine may consume the readings, and Run may be called only once.
type Set struct {
	cfg  Config
	box  *mailbox
	jobs []*senseJob
}

// senseJob holds one sensor, its current state, and whether it should be running.
type senseJob struct {
	sense Sense
	index int

	mu      sync.Mutex
	wanted  bool
	changed chan struct{} // closed and replaced whenever the sensor should start or stop
	state   State
	reason  string
	since   reflexes.Boot
}

// State says whether a sensor is idle, running or unavailable.
type State string

// The states of a sensor.
const (
	StateIdle        State = "idle"        // the sensor is off, because nothing uses its values
	StateRunning     State = "running"     // the sensor is reporting values
	StateUnavailable State = "unavailable" // the sensor has failed, and will be tried again
)

// Status describes the state and activity of one sensor.
type Status struct {
	Name   string        `json:"name"`
	State  State         `json:"state"`
	Reason string        `json:"reason,omitempty"` // why the sensor is unavailable
	Since  reflexes.Boot `json:"since"`            // when the sensor's state last changed
	Age    time.Duration `json:"age"`              // time since the sensor's latest reading; -1 if it has had none since it started
	Facts  int           `json:"facts"`            // how many values the sensor currently reports
	// Dropped counts the readings that were discarded because the sensor reported too many distinct values.
	Dropped int64 `json:"dropped,omitempty"`
}

// New validates cfg and returns a Set. No sensor runs before Run is called.
func New(cfg Config) (*Set, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	s := &Set{cfg: cfg, box: newMailbox(len(cfg.Senses)+1, maxFacts)}
	for i, sense := range cfg.Senses {
		s.jobs = append(s.jobs, &senseJob{sense: sense, index: i, state: StateIdle, changed: make(chan struct{})})
	}
	return s, nil
}

// NeedFor selects which sensors run: those that measure a variable that a rule reads, or one of the extra variables. The
// other sensors stop, and their values become unknown. Dependencies are included; for example, exit.oom needs oom.count. An
// extra variable may be polled more slowly than one that a rule reads. NeedFor may be called before Run.
func (s *Set) NeedFor(rules []*reflexes.Rule, vars []reflexes.VarID) {
	reads := make([]map[reflexes.VarID]bool, len(rules))
	for i, r := range rules {
		reads[i] = withDependencies(r.Reads())
	}
	otherVars := withDependencies(vars)

	for _, j := range s.jobs {
		var readers []*reflexes.Rule
		for i, r := range rules {
			if senseProvidesAnyVar(j.sense, reads[i]) {
				readers = append(readers, r)
			}
		}
		others := senseProvidesAnyVar(j.sense, otherVars)
		if a, ok := j.sense.(readerAware); ok {
			a.setReaders(readers, others)
		}
		own, isOwn := j.sense.(*Own)
		j.setWanted(len(readers) > 0 || others || isOwn && own.hasRequests())
	}
}

// readerAware is a sensor that needs to know who uses its values, for example to choose its polling rate. It is told which
// rules use them, and whether anything else does. Its method may be called at any time.
type readerAware interface {
	setReaders(readers []*reflexes.Rule, others bool)
}

// withDependencies returns vars and the variables that they depend on.
func withDependencies(vars []reflexes.VarID) map[reflexes.VarID]bool {
	need := map[reflexes.VarID]bool{}
	for _, id := range vars {
		need[id] = true
		info := id.Info()
		need[info.Of], need[info.With] = true, true
		if id == reflexes.ExitOOM {
			need[reflexes.OOMCount] = true
		}
	}
	delete(need, 0)
	return need
}

func senseProvidesAnyVar(s Sense, need map[reflexes.VarID]bool) bool {
	return slices.ContainsFunc(s.Vars(), func(id reflexes.VarID) bool { return need[id] })
}

// Ready returns a channel that signals when new sensor readings are waiting.
func (s *Set) Ready() <-chan struct{} { return s.box.ready }

// Take removes the waiting sensor readings and appends them to dst, oldest first. Repeated readings of a variable are
// merged; see reflexes.Inbox. A reading without a value means that its variable is now unknown.
func (s *Set) Take(to []reflexes.Fact) []reflexes.Fact { return s.box.take(to) }

// Offer adds readings that do not come from a sensor, such as exits, health check results and the states of other hosts. It
// never blocks. Each value is remembered until the caller clears it, by passing a reading with the zero Value.
func (s *Set) Offer(facts []reflexes.Fact) { s.box.put(len(s.jobs), facts) }

// Known returns the latest reading of everything that currently has a value, sorted by variable and then by the object
// measured.
func (s *Set) Known() []reflexes.Fact { return s.box.knownFacts() }

// Status returns the status of each sensor, in the order in which the sensors were configured.
func (s *Set) Status() []Status {
	now := s.cfg.Now()
	out := make([]Status, len(s.jobs))
	for i, j := range s.jobs {
		o := s.box.statsOf(i)
		j.mu.Lock()
		out[i] = Status{Name: j.sense.Name(), State: j.state, Reason: j.reason, Since: j.since, Age: -1, Facts: o.known, Dropped: o.dropped}
		j.mu.Unlock()
		if o.reported {
			out[i].Age = max(0, now-o.lastFactAt)
		}
	}
	return out
}

// Run runs the sensors until ctx ends, and returns when all have stopped. A failed sensor does not affect the others.
func (s *Set) Run(ctx context.Context) {
	var wg sync.WaitGroup
	for _, j := range s.jobs {
		k := senseRunner{
			sense: j.sense, log: s.cfg.Logger, demand: j.isWanted,
			emit:     func(facts []reflexes.Fact) { s.box.put(j.index, facts) },
			setState: func(state State, reason string) { s.setState(j, state, reason) },
			forget:   func() { s.box.forget(j.index, s.cfg.Now()) },
		}
		wg.Go(func() { k.run(ctx) })
	}
	wg.Wait()
}

func (s *Set) setState(j *senseJob, state State, reason string) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.state != state {
		j.since = s.cfg.Now()
	}
	j.state, j.reason = state, reason
}

func (j *senseJob) setWanted(wanted bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.wanted != wanted {
		j.wanted = wanted
		close(j.changed)
		j.changed = make(chan struct{})
	}
}

// isWanted reports whether the sensor should be running. The channel is closed when the answer changes.
func (j *senseJob) isWanted() (wanted bool, changed <-chan struct{}) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.wanted, j.changed
}

func compareFacts(a, b reflexes.Fact) int {
	return cmp.Or(cmp.Compare(a.Var, b.Var), cmp.Compare(a.Target.Scope, b.Target.Scope), strings.Compare(a.Target.Name, b.Target.Name))
}
