package reflexes

import (
	"fmt"
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
)

// CordoningRules returns the sorted names of the rules that currently cordon this host. These are the active rules that have
// escalated as far as a cordon() action. The caller must keep the host out of service for as long as the list is not empty.
func (e *Engine) CordoningRules(now Uptime) (rules []string) {
	now = max(now, e.now)
	for _, inst := range e.rules.instances {
		if !inst.isActive() || inst.isDryRun() || !slices.ContainsFunc(inst.rule.Rungs[:inst.step+1], stepHasCordon) {
			continue
		}
		if muted, _ := e.safeguards.mutes.findActiveMute(now, inst, inst.target); muted != ReasonMuted {
			rules = append(rules, inst.rule.Name)
		}
	}
	slices.Sort(rules)
	return slices.Compact(rules)
}

func stepHasCordon(step Rung) bool { return slices.ContainsFunc(step.Tell, isCordon) }

func isCordon(a intent.Action) bool { return a.Op == "cordon" }

// checkCordon rejects cordon() in a rule that belongs to an app, fires on single events, or is about another host. A
// cordon needs a lasting condition of this whole host.
func (b *ruleBuilder) checkCordon(source intent.Reflex) {
	index := slices.IndexFunc(source.Act, isCordon)
	if index < 0 {
		return
	}

	switch r, path := b.rule, fmt.Sprintf("act[%d].op", index); {
	case r.App != "":
		b.fail(path, "cordon takes the whole host out of service, not only for app %s; declare the reflex outside of the app, or evict()", r.App)
	case len(r.edgeCounters) > 0:
		b.fail(path, "cordon lasts until the incident ends, and %s is an instant; write a condition that holds for as long", r.edgeCounters[0])
	case r.Scope == ScopePeer:
		b.fail(path, "cordon acts on this host, and the rule is about another; the mesh cordons a host that others cannot reach by itself")
	}
}
