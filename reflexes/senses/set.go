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
	maxReadings     = 12288 // maximum number of current values that one sense may report
	firstRetryDelay = time.Second
	maxRetryDelay   = time.Minute
)

// Config configures a Set.
type Config struct {
	// Senses are the senses to run: at least one, each with a unique name.
	Senses []Sense
	// Now is the boot clock; required.
	Now Clock
	// Logger logs when a sense begins to fail, and when it has worked again for a minute. Default: discard.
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

// A Set runs several senses and buffers their readings. Its methods may be called from any goroutine. However, only one
// goroutine may consume the readings, and Run may be called only once.
type Set struct {
	cfg     Config
	mailbox *mailbox
	senses  []*managedSense
}

// managedSense holds one sense, its current state, and whether it should be running.
type managedSense struct {
	sense Sense
	index int

	mu      sync.Mutex
	enabled bool
	changed chan struct{} // closed and replaced whenever the sense should start or stop
	state   State
	reason  string
	since   reflexes.Uptime
}

// State says whether a sense is idle, running or unavailable.
type State string

// The states of a sense.
const (
	StateIdle        State = "idle"        // the sense is off, because nothing uses its values
	StateRunning     State = "running"     // the sense is reporting values
	StateUnavailable State = "unavailable" // the sense has failed, and will be tried again
)

// Status describes the state and activity of one sense.
type Status struct {
	Name   string          `json:"name"`
	State  State           `json:"state"`
	Reason string          `json:"reason,omitempty"` // why the sense is unavailable
	Since  reflexes.Uptime `json:"since"`            // when the sense's state last changed
	Age    time.Duration   `json:"age"`              // time since the sense's latest reading; -1 if it has had none since it started
	Facts  int             `json:"facts"`            // how many values the sense currently reports
	// Dropped counts the readings that were discarded because the sense reported too many distinct values.
	Dropped int64 `json:"dropped,omitempty"`
}

// New validates cfg and returns a Set. No sense runs before Run is called.
func New(cfg Config) (*Set, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	s := &Set{cfg: cfg, mailbox: newMailbox(len(cfg.Senses)+1, maxReadings)}
	for i, sense := range cfg.Senses {
		s.senses = append(s.senses, &managedSense{sense: sense, index: i, state: StateIdle, changed: make(chan struct{})})
	}
	return s, nil
}

// NeedFor selects which senses run: those that measure a variable that a rule reads, or one of the extra variables. The
// other senses stop, and their values become unknown. Dependencies are included; for example, exit.oom needs oom.count. An
// extra variable may be polled more slowly than one that a rule reads. NeedFor may be called before Run.
func (s *Set) NeedFor(rules []*reflexes.Rule, extraVars []reflexes.VarID) {
	reads := make([]map[reflexes.VarID]bool, len(rules))
	for i, r := range rules {
		reads[i] = withDependencies(r.Reads())
	}
	otherVars := withDependencies(extraVars)

	for _, j := range s.senses {
		var readers []*reflexes.Rule
		for i, r := range rules {
			if measuresAnyVariable(j.sense, reads[i]) {
				readers = append(readers, r)
			}
		}
		others := measuresAnyVariable(j.sense, otherVars)
		if a, ok := j.sense.(dependentRulesSetter); ok {
			a.setDependentRules(readers, others)
		}
		userSenses, isUserDefined := j.sense.(*UserSenses)
		j.setEnabled(len(readers) > 0 || others || isUserDefined && userSenses.hasRequests())
	}
}

// dependentRulesSetter is a sense that needs to know who uses its values, for example to choose its polling rate. It is told which
// rules use them, and whether anything else does. Its method may be called at any time.
type dependentRulesSetter interface {
	setDependentRules(readers []*reflexes.Rule, others bool)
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

func measuresAnyVariable(s Sense, needed map[reflexes.VarID]bool) bool {
	return slices.ContainsFunc(s.Vars(), func(id reflexes.VarID) bool { return needed[id] })
}

// Ready returns a channel that signals when new readings are waiting.
func (s *Set) Ready() <-chan struct{} { return s.mailbox.ready }

// Take removes the waiting readings and appends them to dst, oldest first. Repeated readings of a variable are
// merged; see reflexes.ReadingBuffer. A reading without a value means that its variable is now unknown.
func (s *Set) Take(dst []reflexes.Reading) []reflexes.Reading { return s.mailbox.take(dst) }

// AddExternalReadings adds readings that do not come from a sense, such as exits, health check results and the states of other hosts. It
// never blocks. Each value is remembered until the caller clears it, by passing a reading with the zero Value.
func (s *Set) AddExternalReadings(readings []reflexes.Reading) {
	s.mailbox.put(len(s.senses), readings)
}

// CurrentReadings returns the latest reading of everything that currently has a value, sorted by variable and then by the object
// measured.
func (s *Set) CurrentReadings() []reflexes.Reading { return s.mailbox.currentReadings() }

// Status returns the status of each sense, in the order in which the senses were configured.
func (s *Set) Status() []Status {
	now := s.cfg.Now()
	out := make([]Status, len(s.senses))
	for i, j := range s.senses {
		stats := s.mailbox.statsOf(i)
		j.mu.Lock()
		out[i] = Status{Name: j.sense.Name(), State: j.state, Reason: j.reason, Since: j.since, Age: -1, Facts: stats.known, Dropped: stats.dropped}
		j.mu.Unlock()
		if stats.reported {
			out[i].Age = max(0, now-stats.lastReadingAt)
		}
	}
	return out
}

// Run runs the senses until ctx ends, and returns when all have stopped. A failed sense does not affect the others.
func (s *Set) Run(ctx context.Context) {
	var wg sync.WaitGroup
	for _, j := range s.senses {
		runner := senseRunner{
			sense: j.sense, log: s.cfg.Logger, isEnabled: j.isEnabled,
			emit:               func(facts []reflexes.Reading) { s.mailbox.put(j.index, facts) },
			setState:           func(state State, reason string) { s.setState(j, state, reason) },
			invalidateReadings: func() { s.mailbox.invalidateReadings(j.index, s.cfg.Now()) },
		}
		wg.Go(func() { runner.run(ctx) })
	}
	wg.Wait()
}

func (s *Set) setState(j *managedSense, state State, reason string) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.state != state {
		j.since = s.cfg.Now()
	}
	j.state, j.reason = state, reason
}

func (s *managedSense) setEnabled(enabled bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.enabled != enabled {
		s.enabled = enabled
		close(s.changed)
		s.changed = make(chan struct{})
	}
}

// isEnabled reports whether the sense should be running. The channel is closed when the answer changes.
func (s *managedSense) isEnabled() (enabled bool, changed <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.enabled, s.changed
}

func compareReadings(a, b reflexes.Reading) int {
	return cmp.Or(cmp.Compare(a.Var, b.Var), cmp.Compare(a.Target.Scope, b.Target.Scope), strings.Compare(a.Target.Name, b.Target.Name))
}
