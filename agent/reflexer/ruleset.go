package reflexer

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/reflexes"
	"github.com/ganglion-mesh/ganglion/reflexes/senses"
)

const (
	// watchFor is how long every variable is sensed after a user has asked to see them.
	watchFor = 30 * time.Second
	// enginePatience is how long the engine may take to answer.
	enginePatience = 5 * time.Second
)

// ruleSet holds the rules that the engine runs, and turns on the senses that they read. It
// is safe for concurrent use.
type ruleSet struct {
	loop *loop
	set  *senses.Set

	mu       sync.Mutex
	ruled    bool              // the engine was given rules
	ruling   []*reflexes.Rule  // in the engine
	shown    []api.LocalReflex // all rules, also those that are off, without their targets
	guards   []reflexes.VarID  // read by the engine itself
	watching bool              // every variable is sensed, because a user looks
	unwatch  *time.Timer

	requested map[string]senseRequest // the users' senses that live programs read, by name
}

// replace gives the engine new rules.
func (s *ruleSet) replace(rules []*reflexes.Rule, shown []api.LocalReflex) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.loop.SetRules(rules)
	s.shown, s.ruled = shown, true
}

// named lists the rules of a name, with or without the name of their app; all for "".
func (s *ruleSet) named(name string) []api.LocalReflex {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := []api.LocalReflex{}
	for _, l := range s.shown {
		if name == "" || plainRule(l.Name) == name || api.RuleName(plainRule(l.Name), l.App) == name {
			out = append(out, l)
		}
	}
	return out
}

// Ready implements factSource.
func (s *ruleSet) Ready() <-chan struct{} { return s.set.Ready() }

// Take implements factSource.
func (s *ruleSet) Take(to []reflexes.Fact) []reflexes.Fact { return s.set.Take(to) }

// NeedFor implements factSource.
func (s *ruleSet) NeedFor(rules []*reflexes.Rule, vars []reflexes.VarID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ruling, s.guards = rules, vars
	s.need()
}

// reads reports whether a rule reads a variable.
func (s *ruleSet) reads(id reflexes.VarID) bool {
	rules, _ := s.readers(id)
	return len(rules) > 0
}

// readers returns the rules that read one of the variables, and whether a user looks at all variables.
func (s *ruleSet) readers(ids ...reflexes.VarID) (rules []*reflexes.Rule, watching bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range s.ruling {
		if slices.ContainsFunc(r.Reads(), func(id reflexes.VarID) bool { return slices.Contains(ids, id) }) {
			rules = append(rules, r)
		}
	}
	return rules, s.watching
}

// need passes the required variables to the senses. The caller holds mu.
func (s *ruleSet) need() {
	leisure := s.guards
	if s.watching {
		leisure = reflexes.Vars()
	}
	s.set.NeedFor(s.ruling, leisure)
}

// watch turns on all senses for watchFor, and reports whether they were off.
func (s *ruleSet) watch() (began bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.watching {
		s.unwatch.Reset(watchFor)
		return false
	}
	s.watching = true
	s.unwatch = time.AfterFunc(watchFor, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.watching = false
		s.need()
	})
	s.need()
	return true
}

type ruleTarget struct {
	rule   string
	target reflexes.Target
}

// wanted returns whether each rule and target in standing has an open incident, and which rules exist.
func (s *ruleSet) wanted(standing []reflexes.Explanation) (active map[ruleTarget]bool, rules map[string]bool) {
	active, rules = map[ruleTarget]bool{}, map[string]bool{}
	for _, x := range standing {
		active[ruleTarget{x.Rule, x.Target}] = x.State != "inactive" && x.State != "pending"
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range s.ruling {
		rules[r.Name] = true
	}
	return active, rules
}

// standing returns the state of each rule and target. known is false until the rules are set,
// or if the engine does not answer.
func (s *ruleSet) standing(ctx context.Context) (list []reflexes.Explanation, known bool) {
	s.mu.Lock()
	ruled := s.ruled
	s.mu.Unlock()
	if !ruled {
		return nil, false
	}
	ctx, cancel := context.WithTimeout(ctx, enginePatience)
	defer cancel()
	return s.loop.Explain(ctx, "")
}

// claims reports whether a rule of this host may claim an address.
func (s *ruleSet) claims() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.ruling, func(r *reflexes.Rule) bool {
		return slices.ContainsFunc(r.Rungs, func(step reflexes.Rung) bool { return step.Leased() })
	})
}

// mayTake reports whether a reflex might take ready copies. It stands for the other hosts too,
// which have about the same rules.
func (s *ruleSet) mayTake() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.ruling, func(r *reflexes.Rule) bool {
		return slices.ContainsFunc(r.Rungs, func(g reflexes.Rung) bool { return takes(g.Do.Op, g.Revives()) })
	})
}

// ruledBy reports whether the engine has a version of a rule, watched or in force.
func (s *ruleSet) ruledBy(v reflexes.Version) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.ruling, func(r *reflexes.Rule) bool { return plainRule(r.Name) == v.Rule && r.Staging().ID == v.Stage })
}
