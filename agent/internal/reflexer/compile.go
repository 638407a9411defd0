package reflexer

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// ruleCache caches the rules that were compiled from the reflexes in the host's assignments.
type ruleCache struct {
	judge         *admit.Judge
	checkRunnable func(*reflexes.Rule) error // returns why this host cannot perform a rule's actions
	rules         map[string]compiledRule    // by name
	loaded        bool
}

type compiledRule struct {
	text string         // the rule's declaration and rollout stage as JSON, to detect changes
	rule *reflexes.Rule // nil if this release cannot compile the rule
	err  error          // why this host cannot compile the rule, or perform its actions
}

// update brings the cache in line with the reflex rules in the assignments, compiling only those that have changed. The
// callback is invoked once for each rule that cannot act on this host. The results are the rules for the engine, a status entry
// for every rule, and whether anything differs from the last call.
func (r *ruleCache) update(
	assignments state.HostAssignments, onError func(name string, why error),
) (rules []*reflexes.Rule, shown []api.LocalReflex, changed bool) {
	next := map[string]compiledRule{}
	for _, d := range declaredReflexes(assignments) {
		for _, v := range ruleVersionsToLoad(d, assignments.Stages) {
			if _, twice := next[v.name]; twice {
				continue // another copy of the app has the same reflex
			}
			c, known := r.compile(v, d.app)
			if changed = changed || !known; c.err != nil && fmt.Sprint(r.rules[v.name].err) != c.err.Error() {
				onError(v.name, c.err)
			}
			next[v.name] = c

			one := api.LocalReflex{Reflex: admit.ShowReflex(v.reflex, d.app)}
			one.Name += strings.TrimPrefix(v.name, admit.RuleName(d.reflex.Name, d.app))
			if v.stage.ID != 0 {
				one.Stage = cmp.Or(v.stage.Why, "in force on this host, on trial")
			}
			if c.err != nil {
				one.Error = c.err.Error()
			}
			if c.rule != nil {
				rules = append(rules, c.allowedPart(v))
				admit.DescribeReflex(&one.Reflex, c.rule)
			}
			shown = append(shown, one)
		}
	}

	changed = changed || len(next) != len(r.rules) || !r.loaded
	r.rules, r.loaded = next, true
	return rules, shown, changed
}

// allowedPart returns the rule without the steps that it may not take here, so that it still calls a person.
func (c compiledRule) allowedPart(v ruleVersion) *reflexes.Rule {
	switch {
	case c.err != nil:
		return c.rule.WithoutStepsAbove(reflexes.ClassTell, c.err.Error())
	case v.takenBack && !v.stage.Whole:
		return c.rule.WithoutStepsAbove(reflexes.ClassA, v.stage.Why)
	}
	return c.rule
}

// compile returns the compiled rule for one version of a reflex, and reports whether it came from the cache.
func (r *ruleCache) compile(v ruleVersion, app string) (c compiledRule, known bool) {
	text, _ := json.Marshal(struct {
		Reflex intent.Reflex
		Stage  reflexes.RuleRolloutState
	}{v.reflex, v.stage}) // cannot fail, because the values were decoded from JSON
	if c, known = r.rules[v.name]; known && c.text == string(text) {
		return c, true
	}

	c = compiledRule{text: string(text)}
	if c.rule, c.err = r.judge.Rule(v.reflex, app); c.err != nil {
		return c, false
	}
	if c.rule = c.rule.WithName(v.name).WithRolloutState(v.stage); !c.rule.Observe && !v.stage.Whole {
		c.err = r.checkRunnable(c.rule)
	}
	return c, false
}

type declaredReflex struct {
	app    string
	reflex intent.Reflex
}

// declaredReflexes lists the reflexes of the assignments, those outside of apps first.
func declaredReflexes(assignments state.HostAssignments) (out []declaredReflex) {
	for _, r := range assignments.Reflexes {
		out = append(out, declaredReflex{"", r})
	}
	for _, a := range assignments.Assignments {
		for _, r := range a.Spec.Reflexes {
			out = append(out, declaredReflex{a.Placement.App, r})
		}
	}
	return out
}
