package reflexer

import (
	"slices"
	"sync"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/notify"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// troubleList holds the rules of this host that need a person. It is safe for concurrent use.
type troubleList struct {
	reportNow chan<- struct{} // cap 1: a report would say something new

	mu    sync.Mutex
	found []api.ReflexTrouble
}

// replace takes the engine's troubles, and keeps the most urgent one of each rule.
func (l *troubleList) replace(troubles []reflexes.Trouble) {
	var found []api.ReflexTrouble
	for _, t := range troubles {
		name, app := api.SplitRule(plainRule(t.Rule))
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
		notify.Send(l.reportNow)
	}
}

// Troubles returns the rules of this host that need a person, and those that it cannot run.
func (r *Runtime) Troubles() []api.ReflexTrouble {
	r.troubles.mu.Lock()
	list := slices.Clone(r.troubles.found)
	r.troubles.mu.Unlock()

	for _, rule := range r.rules.named("") {
		if rule.Error != "" {
			list = append(list, api.ReflexTrouble{Reflex: plainRule(rule.Name), App: rule.App, State: reflexes.TroubleUnable, Why: rule.Error})
		}
	}
	return api.BoundReflexTroubles(list)
}

// cordon passes on the rules that cordon this host, by the names that users know.
func (r *Runtime) cordon(rules []string) {
	if r.cfg.Cordon == nil {
		return
	}
	for i, rule := range rules {
		rules[i] = plainRule(rule)
	}
	r.cfg.Cordon(slices.Compact(rules))
}

// Undecided reports whether a rule may still turn out to have a trouble from before the agent's start.
func (r *Runtime) Undecided() bool { return r.loop.undecided.Load() }
