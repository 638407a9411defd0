package reflexer

import (
	"slices"
	"sync"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// troubleList holds the rules of this host that need an operator's attention. It is safe for concurrent use.
type troubleList struct {
	reportNow chan<- struct{} // capacity 1; triggers an immediate host report to the leader

	mu    sync.Mutex
	found []api.ReflexTrouble
}

// replace replaces the list by the troubles that the engine reports now, and keeps only the most urgent one of each rule.
func (l *troubleList) replace(troubles []reflexes.RuleTrouble) {
	var found []api.ReflexTrouble
	for _, t := range troubles {
		name, app := admit.SplitRule(baseRuleName(t.Rule))
		if n := len(found); n > 0 && found[n-1].Reflex == name && found[n-1].App == app {
			continue
		}
		found = append(found, api.ReflexTrouble{
			Reflex: name, App: app, Target: t.Target.String(), State: t.State, Why: t.Why, Emit: t.Emit, Severity: t.Severity,
		})
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	if !slices.Equal(l.found, found) {
		l.found = found
		wakeup.Send(l.reportNow)
	}
}

// RulesNeedingAttention returns the rules of this host that need an operator's attention, and the rules that this host cannot run.
func (r *Runtime) RulesNeedingAttention() []api.ReflexTrouble {
	r.troubles.mu.Lock()
	list := slices.Clone(r.troubles.found)
	r.troubles.mu.Unlock()

	// A rule has one trouble on a host, the most urgent one.
	add := func(t api.ReflexTrouble) {
		i := slices.IndexFunc(list, func(other api.ReflexTrouble) bool { return other.Reflex == t.Reflex && other.App == t.App })
		if i < 0 {
			list = append(list, t)
		} else if t.State.Compare(list[i].State) < 0 {
			list[i] = t
		}
	}
	for _, stage := range r.cfg.Assignments.Current().Stages {
		if name, app := admit.SplitRule(stage.Rule); stage.TakenBack {
			add(api.ReflexTrouble{Reflex: name, App: app, State: reflexes.TroubleTakenBack, Why: stage.Why})
		}
	}
	for _, rule := range r.rules.findRulesByName("") {
		if rule.Error != "" {
			add(api.ReflexTrouble{Reflex: baseRuleName(rule.Name), App: rule.App, State: reflexes.TroubleUnable, Why: rule.Error})
		}
	}
	return admit.BoundReflexTroubles(list)
}

// reportCordons calls Config.Cordon with the names of the rules that cordon this host. It strips the internal rollout suffix
// from the names.
func (r *Runtime) reportCordons(rules []string) {
	if r.cfg.Cordon == nil {
		return
	}
	for i, rule := range rules {
		rules[i] = baseRuleName(rule)
	}
	r.cfg.Cordon(slices.Compact(rules))
}

// HasUnconfirmedTroubles reports whether the list of rule troubles may still be incomplete after an agent restart. That is the case until
// the rules that had a trouble before the restart have been evaluated again.
func (r *Runtime) HasUnconfirmedTroubles() bool { return r.loop.undecided.Load() }
