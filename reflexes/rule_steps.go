package reflexes

import (
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/hostconfig"
)

// SystemdUnitOfStep returns the systemd unit that a step acts on, or "": the one that the action names, or else
// the one that the rule is about, which may be a pattern.
func (r *Rule) SystemdUnitOfStep(step *Rung) string {
	if step.unit == "" && r.Scope == ScopeUnit && step.op.onApp && step.Do.Op != "evict" && step.Do.Target == "" {
		return r.pattern
	}
	return step.unit
}

// actsOnApp reports whether a step acts on copies.
func (r *Rule) actsOnApp(step *Rung) bool { return step.op.onApp && r.SystemdUnitOfStep(step) == "" }

// resolveSteps works out what each of the rule's actions acts on, and whether the action is local or mesh-wide.
func (b *ruleBuilder) resolveSteps() {
	r := b.rule
	for i := range r.Rungs {
		step := &r.Rungs[i]
		for _, part := range step.Parts() {
			b.resolveReach(part)
			b.checkMeshWideAction(part)
			b.resolveApp(part)
		}
		if step.parts != nil {
			step.takeProperties(r.actsOnApp)
			b.checkNestedList(step)
		}
		r.class = max(r.class, step.op.class)
	}
}

// resolveReach makes an action mesh-wide if it acts on a systemd unit, or runs a command as a named user.
func (b *ruleBuilder) resolveReach(step *Rung) {
	r := b.rule
	step.unit, _ = step.Do.Unit()
	if unit := r.SystemdUnitOfStep(step); unit != "" {
		// The mesh does not know what depends on the unit.
		step.op.class, step.op.durable = ClassB, true
		if step.unit == "" && strings.Contains(unit, "*") {
			b.checkUnitPattern(step)
			return
		}
		if step.unit != "" {
			if err := hostconfig.CheckUnits([]string{unit}); err != nil {
				b.fail(r.fieldPathOfStep(step)+".target", "%v", err)
			}
		}
		if !slices.Contains(r.units, unit) {
			r.units = append(r.units, unit)
		}
	}
	if step.Do.Op == "run" && step.Do.Args["user"] != "" {
		step.op.class = ClassB // another user, perhaps root, could reboot the host
	}
}

// checkUnitPattern refuses an action on the units that the rule's pattern matches, if the pattern is too wide or matches
// none that a rule may act on.
func (b *ruleBuilder) checkUnitPattern(step *Rung) {
	r, path := b.rule, b.rule.fieldPathOfStep(step)
	for _, suffix := range unitSuffixes {
		if matchesPattern(r.pattern, " "+suffix) { // no name has a space, so only a star can match it
			b.fail(path, "%s() of a unit needs its name, or a part of it, as in scope = \"unit:site-*.service\"; %q matches every %s",
				step.Do.Op, r.pattern, suffix[1:])
			return
		}
	}

	// Try the name in which each star is a letter, and that name as a service.
	example := strings.ReplaceAll(r.pattern, "*", "x")
	if !mayActOnMatchedUnit(example) && (!strings.HasSuffix(r.pattern, "*") || !mayActOnMatchedUnit(example+".service")) {
		b.fail(path, "%s() cannot act on what %q matches; want services, sockets, timers, mounts or paths that are not ganglion's own, "+
			"as in scope = \"unit:site-*.service\"", step.Do.Op, r.pattern)
	}
}

// mayActOnMatchedUnit reports whether an action may be aimed at a unit that a pattern matches. That excludes templates, and
// the units that no consent can name, such as ganglion's own.
func mayActOnMatchedUnit(name string) bool {
	return !strings.Contains(name, "@.") && hostconfig.CheckUnits([]string{name}) == nil
}

// resolveApp finds the app or copy that an action is aimed at.
func (b *ruleBuilder) resolveApp(step *Rung) {
	r := b.rule
	if !step.op.onApp || step.unit != "" {
		return
	}

	path := r.fieldPathOfStep(step) + ".target"
	step.app = step.Do.Target
	scopeIsTarget := r.Scope == ScopeCopy || r.Scope == ScopeApp || r.Scope == ScopeUnit
	switch {
	case step.app == "" && !scopeIsTarget:
		if step.app = r.App; step.app == "" {
			b.fail(path, "%s needs an app here, as in %s(\"web\")", step.Do.Op, step.Do.Op)
		}
	case step.Do.Op == "evict" && step.app == "" && r.Scope == ScopeUnit:
		b.fail(path, "a unit is on its host alone; evict needs an app, as in evict(\"web\")")
	case step.app != "" && r.App != "" && step.app != r.App && !strings.HasPrefix(step.app, r.App+"/"):
		b.fail(path, "a reflex of app %s cannot act on %.60s; declare it outside of the app", r.App, step.app)
	}
	onExitedCopy := slices.Equal(r.edgeCounters, []VarID{ExitCount}) && (step.app == "" || r.Scope == ScopeCopy && step.app == r.pattern)
	step.restartsExitedCopy, step.stopsExitedCopy = onExitedCopy && step.Do.Op == "restart", onExitedCopy && step.Do.Op == "stop"
}

// StopsExitedCopies reports whether the rule may stop a copy because of its exit.
func (r *Rule) StopsExitedCopies() bool {
	return !r.Observe && slices.ContainsFunc(r.Rungs, func(step Rung) bool { return step.stopsExitedCopy })
}

// IsAboutCopiesOf reports whether the rule's scope selects a copy of the app.
func (r *Rule) IsAboutCopiesOf(app string) bool {
	pattern, _, _ := strings.Cut(r.pattern, "/")
	return r.Scope == ScopeCopy && matchesPattern(pattern, app)
}

// checkMeshWideAction checks that a mesh-wide action fits the rule's scope and condition.
func (b *ruleBuilder) checkMeshWideAction(step *Rung) {
	r, path := b.rule, b.rule.fieldPathOfStep(step)+".op"
	if step.op.leased && len(r.edgeCounters) > 0 {
		b.fail(path, "%s lasts until the incident ends, and %s is an instant; write a condition that holds for as long", step.Do.Op, r.edgeCounters[0])
	}
	if r.Scope == ScopePeer && step.op.class == ClassB && !step.op.leased && !r.Once {
		what, remedy := step.Do.Op, "only claim() is allowed, because the mesh must grant its lease"
		if what == "run" {
			what, remedy = "run as user "+step.Do.Args["user"], "write once = true, so that the leader runs it one time for the mesh"
		}
		b.fail(path, "%s is not done for what one host sees of another, because there is no second witness; %s", what, remedy)
	}
	if step.Do.Op == "drain_self" && r.App != "" {
		b.fail(path, "drain_self empties the whole host, not only of app %s; declare the reflex outside of the app, or evict()", r.App)
	}
	if r.LocalRepair && isDoneByLeader(step) {
		b.fail(path, "%s needs the leader, so it is no local repair; put it into a reflex without local_repair", step.Do.Op)
	}
}

// isDoneByLeader reports whether an action is a request to the leader, such as evict.
func isDoneByLeader(step *Rung) bool { return operations[step.Do.Op].class == ClassB }

// checkNestedList refuses the actions that cannot share a step, because the safeguards judge a step as one action.
func (b *ruleBuilder) checkNestedList(step *Rung) {
	r := b.rule
	appOf := func(part *Rung) string {
		pattern, _ := r.targetPatternOfStep(part)
		return pattern
	}
	for _, part := range step.parts {
		switch path := r.fieldPathOfStep(part); {
		case isDoneByLeader(part):
			b.fail(path, "%s is a request to the leader; make it a step of its own", part.Do.Op)
		case r.actsOnApp(part) && appOf(part) != appOf(step):
			b.fail(path, "%s and %s act on different apps; write one reflex for each", part, actionText(step.Do))
		}
	}
}

// WithoutStepsAbove returns the rule as it runs on a host where its actions of a wider reach than keep are not allowed, for
// the given reason. The rule still watches its condition, and its notifications move to the next step that remains.
func (r *Rule) WithoutStepsAbove(keep ActionClass, why string) *Rule {
	reduced := *r
	reduced.Rungs, reduced.class, reduced.cannotAct = nil, ClassTell, why
	reduced.Hash += "-" + keep.String() // the stored position in the list of steps does not carry over

	alerts := Rung{op: operations["emit"]}
	for _, step := range r.Rungs {
		alerts.Tell = append(alerts.Tell, slices.DeleteFunc(slices.Clone(step.Tell), func(a intent.Action) bool { return isCordon(a) || isMute(a) })...)
		if step.op.class == ClassTell || step.op.class > keep {
			continue
		}
		step.Tell, alerts.Tell = alerts.Tell, nil
		step.text = step.formatActions()
		reduced.Rungs, reduced.class = append(reduced.Rungs, step), step.op.class
	}
	if alerts.text = alerts.formatActions(); alerts.Tell != nil || reduced.Rungs == nil {
		reduced.Rungs = append(reduced.Rungs, alerts)
	}

	reduced.markReactions()

	if reduced.class == ClassTell {
		reduced.limit, reduced.cooldown = notifyLimit, min(r.cooldown, defaultCooldown)
	}
	return &reduced
}
