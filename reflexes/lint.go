package reflexes

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec/expr"
)

// LintKind classifies a mistake in a rule that compiles.
type LintKind string

// The kinds of finding.
const (
	LintMatchAll    LintKind = "match-all"    // the condition always holds, or the action affects every target
	LintNever       LintKind = "never"        // the condition can never hold
	LintFight       LintKind = "fight"        // the rule undoes another rule's action, or its own
	LintSelfTrigger LintKind = "self-trigger" // the rule's action makes its own condition true
	LintUnreachable LintKind = "unreachable"  // the rule never clears, or never reaches a step
	LintCaps        LintKind = "caps"         // the rule's limit has no effect
	LintUnknown     LintKind = "unknown"      // the rule refers to an app, a sense, a host or a severity that does not exist
)

// Finding is a mistake in a rule, with a remedy.
type Finding struct {
	Rule   string   `json:"rule"`
	App    string   `json:"app,omitempty"`
	Other  string   `json:"other,omitempty"` // for LintFight: the rule that this one conflicts with
	Kind   LintKind `json:"kind"`
	Refuse bool     `json:"refuse,omitempty"` // the rule must be rejected; if false, the finding is a warning
	Path   string   `json:"path"`             // the faulty field of the reflex, such as "when" or "act[1]"
	Why    string   `json:"why"`
	Fix    string   `json:"fix"`
}

// Problem converts the finding to the form that "ganglion apply" prints.
func (f Finding) Problem() intent.Problem {
	return intent.Problem{Path: f.Path, Why: f.Why + "; " + f.Fix}
}

// Lint finds logical mistakes that the compiler accepts, such as a condition that is never true, or two rules that undo each
// other. Pass all rules of the mesh, so that a new rule is compared with the existing ones. The result is deterministic.
// Lint tests conditions on sample values, and skips any that would need too many combinations.
func Lint(rules []*Rule) []Finding {
	l := linter{triesLeft: maxTotalCombinations}
	for _, r := range rules {
		l.rule = r
		l.checkConstantOrTooBroad()
		l.checkSpelling()
		l.checkUnreachable()
		l.checkSelfTrigger()
		l.checkLimit()
		l.checkConflictingSteps()
	}
	for i, a := range rules {
		for _, b := range rules[i+1:] {
			l.checkConflictingRules(a, b)
		}
	}
	return l.found
}

type linter struct {
	rule      *Rule
	found     []Finding
	triesLeft int // how many more combinations of values may be tried
}

func (l *linter) add(kind LintKind, refuse bool, path, why, fix string) {
	l.found = append(l.found, Finding{Rule: l.rule.Name, App: l.rule.App, Kind: kind, Refuse: refuse, Path: path, Why: why, Fix: fix})
}

// checkConstantOrTooBroad finds rules that always or never hold, or that could stop everything. A rule
// in observe mode gets only a warning, because that mode exists to reveal such mistakes.
func (l *linter) checkConstantOrTooBroad() {
	r := l.rule
	if len(r.edgeCounters) == 0 && l.isAlways(expr.True, r.when) {
		l.add(LintMatchAll, !r.Observe, "when", "it holds whatever happens", "compare with a value that is not always on one side; ratios are from 0 to 1")
	}
	if l.isAlways(expr.False, r.when) {
		l.add(LintNever, !r.Observe, "when", "it can never hold", "compare with a value that can occur; ratios are from 0 to 1")
	}
	for i := range r.Rungs {
		step := &r.Rungs[i]
		switch {
		case !step.op.onApp, step.unit != "":
		case strings.Contains(step.Do.Target, "*"):
			l.add(LintMatchAll, true, r.fieldPathOfStep(step), fmt.Sprintf("%s names no single target", step), "name the app or the copy; a pattern belongs into scope")
		case step.app == "" && !step.restartsExitedCopy && strings.Trim(r.pattern, "*") == "":
			l.add(LintMatchAll, !r.Observe, "scope", fmt.Sprintf("%s would act on every %s there is", step, r.Scope),
				fmt.Sprintf("name what it is for, as in scope = %q", r.Scope.String()+":"+scopeExamples[r.Scope]))
		}
	}
}

// fieldPathOfStep returns the field path of a step in the reflex's declaration, such as "act[1]".
func (r *Rule) fieldPathOfStep(step *Rung) string {
	return fmt.Sprintf("act[%d]", slices.IndexFunc(r.source.Act, func(a intent.Action) bool { return a.Op == step.Do.Op && a.Target == step.Do.Target }))
}

// checkUnreachable warns about a rule whose recovery condition cannot work, and about actions that a rule can never escalate
// to.
func (l *linter) checkUnreachable() {
	r := l.rule
	if r.clear != nil {
		l.checkClearCondition()
	}
	for i := range r.Rungs[:max(len(r.Rungs)-1, 0)] {
		step := &r.Rungs[i]
		switch {
		case step.Do.Op == "drain_self", step.Do.Op == "evict" && step.app == "", step.Do.Op == "stop" && step.app == "":
			next := &r.Rungs[i+1]
			if next.op.class != ClassTell {
				l.add(LintUnreachable, false, r.fieldPathOfStep(next),
					fmt.Sprintf("after %s there is nothing left for %s to act on", step, next), "make the last resort the last step")
			}
		}
	}
	if n := r.triesPerStep() * (len(r.Rungs) - 1); r.Limit().N > 0 && n >= r.limit.N && len(r.Rungs) > 1 {
		l.add(LintUnreachable, false, "limit", fmt.Sprintf("%s comes after %d actions without effect, and %s allows %d",
			&r.Rungs[len(r.Rungs)-1], n, r.limit, r.limit.N),
			fmt.Sprintf("allow at least %d, or remove a step", n+1))
	}
}

// checkClearCondition finds a "clear" condition that can never hold, or that can hold together with the "when" condition.
func (l *linter) checkClearCondition() {
	r := l.rule
	if r.mutes() && strings.TrimSpace(r.source.Clear) == "false" {
		return // the mute is meant to last until a reset
	}
	if l.isAlways(expr.False, r.clear) {
		l.add(LintUnreachable, false, "clear", "it can never hold: the incident is never over", "compare with a value that can occur, or leave clear out")
		return
	}
	both := false
	decided := l.tryCombinations([]*expr.Condition{r.when, r.clear}, nil, func(t []expr.Truth, _ *varAssignment) bool {
		both = t[0] == expr.True && t[1] == expr.True
		return !both
	})
	if decided && both {
		l.add(LintUnreachable, false, "clear", "it can hold while when holds: the rule is over as soon as it fires, and fires again",
			"keep a gap between the two, as in when = \"x > 0.9\" and clear = \"x < 0.7\"")
	}
}

// checkLimit finds limits that have no effect.
func (l *linter) checkLimit() {
	r := l.rule
	disturbs := slices.ContainsFunc(r.Rungs, func(step Rung) bool {
		return step.op.class != ClassTell && !step.restartsExitedCopy && !step.isReaction
	})
	if disturbs && r.source.Limit != "" && r.limit.N > hostLimit.N && r.limit.Per <= hostLimit.Per {
		l.add(LintCaps, false, "limit", fmt.Sprintf("%s is more than the %s that a host allows all rules together",
			r.limit, hostLimit), "say how often it may act before a person has to look")
	}
}

// varChange is the change that an operation makes to a variable of its target.
type varChange struct {
	op        string
	id        VarID
	value     Value // the variable's new value; the zero Value means "anything higher than before"
	temporary bool  // the variable keeps its new value only until the copy is healthy again
}

var varChangesByAction = []varChange{
	{"restart", AppUptime, Float(0), false},
	{"restart", AppRestarts, Value{}, false},
	{"restart", AppRunning, Bool(false), true},
	{"restart", AppReady, Bool(false), true},
	{"restart", AppReadyRatio, Float(0), true},
	{"stop", AppUptime, Float(0), false},
	{"stop", AppRunning, Bool(false), false},
	{"stop", AppReady, Bool(false), false},
	{"stop", AppReadyRatio, Float(0), false},
	{"throttle", AppPSICPUSome10s, Float(1), false},
	{"restart", UnitUptime, Float(0), false},
	{"stop", UnitUptime, Float(0), false},
	{"stop", UnitState, Text("inactive"), false},
}

// checkSelfTrigger finds rules whose own action can make their condition true.
func (l *linter) checkSelfTrigger() {
	r := l.rule
	if len(r.edgeCounters) > 0 {
		return
	}
	for i := range r.Rungs {
		step := &r.Rungs[i]
		for _, e := range varChangesByAction {
			if e.op != step.Do.Op || e.temporary && r.holdFor > 0 || !slices.Contains(r.reads, e.id) || !r.actsOnWatchedTarget(step) || !l.canMakeTrue(r.when, e) {
				continue
			}
			fix := "read a variable that the action improves"
			if e.temporary {
				fix = "give it for, longer than a start takes, as in for = \"30s\""
			}
			l.add(LintSelfTrigger, false, "when", fmt.Sprintf("%s itself changes %s so that it holds", step, e.id), fix)
		}
	}
}

// actsOnWatchedTarget reports whether a step acts on the rule's own target.
func (r *Rule) actsOnWatchedTarget(step *Rung) bool {
	if step.unit != "" {
		return r.Scope == ScopeUnit && matchesPattern(r.pattern, step.unit)
	}
	return step.app == "" || r.Scope != ScopeHost && matchesPattern(r.pattern, step.app) || r.Scope == ScopeCopy && strings.HasPrefix(step.app+"/", r.pattern+"/")
}

// canMakeTrue reports whether the change e of one variable can by itself turn the condition from false to true.
func (l *linter) canMakeTrue(c *expr.Condition, e varChange) bool {
	found := false
	l.tryCombinations([]*expr.Condition{c}, nil, func(t []expr.Truth, v *varAssignment) bool {
		if t[0] != expr.False {
			return true
		}
		original := v[e.id]
		if !original.Known() {
			return true
		}

		after := []Value{e.value}
		if !e.value.Known() {
			after = slices.DeleteFunc(sampleValues(e.id, c), func(p Value) bool { return p.AsFloat() <= original.AsFloat() })
		}
		for _, p := range after {
			v[e.id], _ = p.Convert(e.id.Info().Type)
			found = found || c.Eval(v).Truth == expr.True
		}
		v[e.id] = original
		return !found
	})
	return found
}

// checkConflictingSteps finds a step that undoes an earlier step of the same rule.
func (l *linter) checkConflictingSteps() {
	r := l.rule
	for i := range r.Rungs {
		for j := range r.Rungs[:i] {
			a, b := &r.Rungs[j], &r.Rungs[i]
			if slices.Contains(a.op.conflictsWith, b.Do.Op) && stepsMayShareTarget(r, a, r, b) && b.Do.Op != "evict" && b.Do.Op != "stop" {
				l.add(LintFight, false, r.fieldPathOfStep(b), fmt.Sprintf("%s undoes %s before it", b, a), "choose one of the two")
			}
		}
	}
}

// checkConflictingRules finds two rules whose actions undo each other.
func (l *linter) checkConflictingRules(a, b *Rule) {
	if a.mutes() || b.mutes() {
		return // one holds the other back
	}
	for i := range a.Rungs {
		for j := range b.Rungs {
			x, y := &a.Rungs[i], &b.Rungs[j]
			if x.op.leased || y.op.leased {
				continue // no conflict: a draining host releases its leases and requests no new ones
			}
			if !slices.Contains(x.op.conflictsWith, y.Do.Op) && !slices.Contains(y.op.conflictsWith, x.Do.Op) || !stepsMayShareTarget(a, x, b, y) {
				continue
			}
			example, possible := l.conditionsCanBothHold(a, b)
			if !possible {
				continue
			}
			l.found = append(l.found, Finding{
				Rule: a.Name, App: a.App, Other: b.Name, Kind: LintFight, Path: "when",
				Why: fmt.Sprintf("%s fights reflex %s: %s and %s act on the same, and both can hold%s", x, b.Name, x, y, example),
				Fix: "make the conditions exclude each other, or make one reflex with both actions as steps",
			})
			return
		}
	}
}

// conditionsCanBothHold reports whether the conditions of two rules can hold at once, and describes example values.
func (l *linter) conditionsCanBothHold(a, b *Rule) (example string, possible bool) {
	independent := map[VarID]bool{} // variables that the two rules read from different targets, so values may differ
	if a.Scope != b.Scope || a.pattern != b.pattern {
		for _, id := range a.reads {
			if id.Info().Scope != ScopeHost {
				independent[id] = true
			}
		}
	}

	decided := l.tryCombinations([]*expr.Condition{a.when, b.when}, independent, func(t []expr.Truth, v *varAssignment) bool {
		possible = t[0] != expr.False && t[1] != expr.False
		if possible && t[0] == expr.True && t[1] == expr.True {
			example = v.formatAsExample(independent, slices.Concat(a.reads, b.reads))
		}
		return !possible
	})
	return example, possible || !decided
}

// stepsMayShareTarget reports whether two steps can act on the same target.
func stepsMayShareTarget(ruleA *Rule, stepA *Rung, ruleB *Rule, stepB *Rung) bool {
	if !stepA.op.onApp || !stepB.op.onApp {
		return !stepA.op.onApp && !stepB.op.onApp
	}
	p, unitX := ruleA.targetPatternOfStep(stepA)
	q, unitY := ruleB.targetPatternOfStep(stepB)
	if unitX != unitY {
		return false
	}
	if !strings.Contains(p, "/") || !strings.Contains(q, "/") {
		p, _, _ = strings.Cut(p, "/")
		q, _, _ = strings.Cut(q, "/")
	}
	return matchesPattern(p, q) || matchesPattern(q, p) || strings.Contains(p, "*") && strings.Contains(q, "*")
}

// targetPatternOfStep returns the name pattern of the targets that a step acts on, and whether they are systemd units.
func (r *Rule) targetPatternOfStep(step *Rung) (pattern string, isSystemdUnit bool) {
	if step.unit != "" {
		return step.unit, true
	}
	if step.app != "" {
		return step.app, false
	}
	return r.pattern, r.Scope == ScopeUnit
}
