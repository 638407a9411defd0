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
	maxFacts        = 8192 // maximum number of current values that one sense may report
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

// A Set runs several senses, and buffers the facts that they report. All its methods may be called from any goroutine,
// but only one goroutine may fetch facts (Ready, Take), and Run may be called only once.
type Set struct {
	cfg  Config
	box  *mailbox
	jobs []*senseJob
}

// senseJob is one sense of a Set, with its state and whether it should run.
type senseJob struct {
	sense Sense
	index int

	mu      sync.Mutex
	wanted  bool
	changed chan struct{} // closed, and replaced, when the field wanted changes
	state   State
	reason  string
	since   reflexes.Boot
}

// State is the state of a sense.
type State string

// The states of a sense.
const (
	StateIdle        State = "idle"        // nobody reads the sense's variables
	StateRunning     State = "running"     // the sense emits facts
	StateUnavailable State = "unavailable" // the sense has failed, and will be tried again
)

// Status describes one sense.
type Status struct {
	Name   string        `json:"name"`
	State  State         `json:"state"`
	Reason string        `json:"reason,omitempty"` // why the sense is unavailable
	Since  reflexes.Boot `json:"since"`            // when the sense entered State
	Age    time.Duration `json:"age"`              // the age of the sense's last fact; -1 if there is none in this run
	Facts  int           `json:"facts"`            // the number of the sense's facts that have a value
	// Dropped counts the facts that were discarded because the sense had too many.
	Dropped int64 `json:"dropped,omitempty"`
}

// New validates cfg and returns a Set. No sense runs before Run is called.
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

// NeedFor declares which variables are needed: those that the rules read, and the extra ones in vars. Senses poll at their
// expensive fast rate only for rules. A sense with no needed variable stops, and its values become unknown. Dependencies are
// added: a windowed count needs its counter, and exit.oom needs oom.count. NeedFor may be called before Run.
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

// readerAware is a sense that adapts to the readers of its variables. setReaders receives the rules that read them, and
// whether there are any other readers. It may be called at any time.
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

// Ready signals that there are facts to take.
func (s *Set) Ready() <-chan struct{} { return s.box.ready }

// Take appends the facts that have arrived since its last call to the slice, oldest first. Repeated values are merged; see
// reflexes.Inbox. A fact without a value means that its variable is now unknown.
func (s *Set) Take(to []reflexes.Fact) []reflexes.Fact { return s.box.take(to) }

// Offer adds facts that come from outside the senses, such as exits, check results and the states of other hosts. It
// never blocks. The Set forgets such a fact only when it is offered again without a value.
func (s *Set) Offer(facts []reflexes.Fact) { s.box.put(len(s.jobs), facts) }

// Known returns the known facts, sorted by variable and target.
func (s *Set) Known() []reflexes.Fact { return s.box.knownFacts() }

// Status returns the status of each sense, in the order of Config.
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

// Run runs the senses until ctx ends, and returns when all have ended. A failed sense
// does not affect the others.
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

// isWanted reports whether the sense is wanted, with a channel that is closed when that changes.
func (j *senseJob) isWanted() (wanted bool, changed <-chan struct{}) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.wanted, j.changed
}

func compareFacts(a, b reflexes.Fact) int {
	return cmp.Or(cmp.Compare(a.Var, b.Var), cmp.Compare(a.Target.Scope, b.Target.Scope), strings.Compare(a.Target.Name, b.Target.Name))
}
