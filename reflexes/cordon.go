package reflexes

import (
	"fmt"
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
)

// Cordons returns the rules whose incidents have reached a step with cordon(), sorted. The action is
// a state and no event: the caller takes the host out of service for as long as the list has a rule.
func (e *Engine) Cordons(now Boot) (rules []string) {
	now = max(now, e.now)
	for _, in := range e.rules.instances {
		if !in.active() || in.dry() || !slices.ContainsFunc(in.rule.Rungs[:in.step+1], hasCordon) {
			continue
		}
		if muted, _ := e.safeguards.mutes.find(now, in, in.target); muted != ReasonMuted {
			rules = append(rules, in.rule.Name)
		}
	}
	slices.Sort(rules)
	return slices.Compact(rules)
}

func hasCordon(step Rung) bool { return slices.ContainsFunc(step.Tell, isCordon) }

func isCordon(a intent.Action) bool { return a.Op == "cordon" }

// checkCordon refuses cordon() in a rule that cannot say for how long its own host is unfit.
func (b *builder) checkCordon(source intent.Reflex) {
	at := slices.IndexFunc(source.Act, isCordon)
	if at < 0 {
		return
	}

	switch r, path := b.rule, fmt.Sprintf("act[%d].op", at); {
	case r.App != "":
		b.fail(path, "cordon takes the whole host out of service, not only for app %s; declare the reflex outside of the app, or evict()", r.App)
	case len(r.edges) > 0:
		b.fail(path, "cordon lasts until the incident ends, and %s is an instant; write a condition that holds for as long", r.edges[0])
	case r.Scope == ScopePeer:
		b.fail(path, "cordon acts on this host, and the rule is about another; the mesh cordons a host that others cannot reach by itself")
	}
}
