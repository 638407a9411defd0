package reflexer

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/reflexes"
	"github.com/ganglion-mesh/ganglion/reflexes/senses"
)

const (
	// watchDuration is how long all senses keep running after a user has asked to list the variables' values.
	watchDuration = 30 * time.Second
	// engineTimeout is how long the engine may take to answer.
	engineTimeout = 5 * time.Second
)

// ruleSet holds the rules that the engine runs, and starts the senses that those rules depend on. It is safe for concurrent
// use.
type ruleSet struct {
	loop *engineLoop
	set  *senses.Set

	mu             sync.Mutex
	hasRules       bool              // the engine was given rules
	running        []*reflexes.Rule  // the rules that the engine runs
	descriptions   []api.LocalReflex // API descriptions of all rules, including disabled ones, without runtime state
	safeguardVars  []reflexes.VarID  // variables that the engine's safeguards read, apart from those of the rules
	userInspecting bool              // all senses are running, because a user has asked to see their values
	watchTimer     *time.Timer
	onTrial        []*reflexes.Rule // the rules that Runtime.Try is evaluating

	requested map[string]senseKeepAlive // user-defined senses that are kept running for callers of Runtime.Sample, by name
}

// replace gives the engine new rules.
func (s *ruleSet) replace(rules []*reflexes.Rule, shown []api.LocalReflex) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.loop.SetRules(rules)
	s.descriptions, s.hasRules = shown, true
}

// findRulesByName returns the rules with a name, which may be qualified by the name of their app. The name "" selects all rules.
func (s *ruleSet) findRulesByName(name string) []api.LocalReflex {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := []api.LocalReflex{}
	for _, l := range s.descriptions {
		if name == "" || baseRuleName(l.Name) == name || admit.RuleName(baseRuleName(l.Name), l.App) == name {
			out = append(out, l)
		}
	}
	return out
}

// Ready implements readingSource.
func (s *ruleSet) Ready() <-chan struct{} { return s.set.Ready() }

// Take implements readingSource.
func (s *ruleSet) Take(buf []reflexes.Reading) []reflexes.Reading { return s.set.Take(buf) }

// NeedFor implements readingSource.
func (s *ruleSet) NeedFor(rules []*reflexes.Rule, extraVars []reflexes.VarID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running, s.safeguardVars = rules, extraVars
	s.enableNeededSenses()
}

// isVariableRead reports whether any rule reads the variable.
func (s *ruleSet) isVariableRead(id reflexes.VarID) bool {
	rules, _ := s.rulesUsingVars(id)
	return len(rules) > 0
}

// rulesUsingVars returns the rules that read one of the variables, and reports whether a user is inspecting all variables.
func (s *ruleSet) rulesUsingVars(ids ...reflexes.VarID) (rules []*reflexes.Rule, userInspecting bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range s.running {
		if slices.ContainsFunc(r.Reads(), func(id reflexes.VarID) bool { return slices.Contains(ids, id) }) {
			rules = append(rules, r)
		}
	}
	return rules, s.userInspecting
}

// enableNeededSenses starts and stops senses, so that exactly the needed variables are measured. The caller holds mu.
func (s *ruleSet) enableNeededSenses() {
	extraVars := s.safeguardVars
	if s.userInspecting {
		extraVars = reflexes.Vars()
	}
	s.set.NeedFor(slices.Concat(s.running, s.onTrial), extraVars)
}

// measureForTrial runs the senses that the given rules need, until the returned function is called.
func (s *ruleSet) measureForTrial(rules []*reflexes.Rule) (stop func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.onTrial = append(s.onTrial, rules...)
	s.enableNeededSenses()

	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.onTrial = slices.DeleteFunc(s.onTrial, func(r *reflexes.Rule) bool { return slices.Contains(rules, r) })
		s.enableNeededSenses()
	}
}

// enableAllSensesBriefly runs all senses for watchDuration, even those that no rule needs. It returns false if an earlier
// call is still in effect.
func (s *ruleSet) enableAllSensesBriefly() (justStarted bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.userInspecting {
		s.watchTimer.Reset(watchDuration)
		return false
	}
	s.userInspecting = true
	s.watchTimer = time.AfterFunc(watchDuration, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.userInspecting = false
		s.enableNeededSenses()
	})
	s.enableNeededSenses()
	return true
}

type ruleTarget struct {
	rule   string
	target reflexes.Target
}

// openIncidents returns two sets. The first has the pairs of rule and target for which the rule has triggered and not
// cleared yet. The second has the names of the loaded rules that may do more than notify.
func (s *ruleSet) openIncidents(states []reflexes.Explanation) (active map[ruleTarget]bool, rules map[string]bool) {
	active, rules = map[ruleTarget]bool{}, map[string]bool{}
	for _, x := range states {
		active[ruleTarget{x.Rule, x.Target}] = x.State != "inactive" && x.State != "pending"
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range s.running {
		rules[r.Name] = r.Class() != reflexes.ClassTell
	}
	return active, rules
}

// ruleStates returns the state of each rule for each of its targets. known is false until the rules are set, or if the
// engine does not answer.
func (s *ruleSet) ruleStates(ctx context.Context) (list []reflexes.Explanation, known bool) {
	s.mu.Lock()
	ruled := s.hasRules
	s.mu.Unlock()
	if !ruled {
		return nil, false
	}
	ctx, cancel := context.WithTimeout(ctx, engineTimeout)
	defer cancel()
	return s.loop.Explain(ctx, "")
}

// hasAddressClaimRule reports whether a rule of this host may claim an IP address.
func (s *ruleSet) hasAddressClaimRule() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.running, func(r *reflexes.Rule) bool {
		return slices.ContainsFunc(r.Rungs, func(step reflexes.Rung) bool { return step.Leased() })
	})
}

// mayStopCopies reports whether any rule on this host can stop or restart a ready copy. All hosts have nearly the same
// rules, so callers also use it to guess whether other hosts can.
func (s *ruleSet) mayStopCopies() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.running, func(r *reflexes.Rule) bool {
		return slices.ContainsFunc(r.Rungs, func(g reflexes.Rung) bool { return stopsProcesses(g.Do.Op, g.RestartsExitedCopy()) })
	})
}

// hasVersion reports whether the engine has loaded the given version of a rule. A version in dry-run mode counts too.
func (s *ruleSet) hasVersion(v reflexes.Version) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.running, func(r *reflexes.Rule) bool { return baseRuleName(r.Name) == v.Rule && r.RolloutState().ID == v.Stage })
}
