package reflexes

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec"
	"github.com/ganglion-mesh/ganglion/internal/spec/expr"
)

// LintUnworkable finds the parts of a rule that do not fit together: a condition that waits for a value which its target
// never has, or an action that must fail whenever the condition holds. declared has the apps and senses that the rule may
// refer to; of two with one name the first counts.
func LintUnworkable(r *Rule, declared intent.Intents) []Finding {
	l := linter{rule: r}
	l.checkConditionCanHold(declared)
	for i := range r.Rungs {
		for n, part := range r.Rungs[i].Parts() {
			switch part.Do.Op {
			case "signal", "throttle":
				l.checkTargetIsService(part)
				if n == 0 { // an earlier action of a nested list may start the process
					l.checkProcessRuns(part)
				}
			case "restart":
				l.checkCopyMayRunAgain(part, declared)
			case "evict":
				l.checkAppCanMove(part, declared)
			}
		}
	}
	return l.found
}

// restriction excludes values of a variable. If it excludes all, the variable is always unknown.
type restriction struct {
	excludes func(Value) bool // nil: every value can occur
	why, fix string
}

func unrestricted(variableRef) restriction { return restriction{} }

func neverKnown(why, fix string) restriction {
	return restriction{func(Value) bool { return true }, why, fix}
}

func neverOneOf(values ...Value) func(Value) bool {
	return func(v Value) bool { return slices.Contains(values, v) }
}

// checkConditionCanHold finds a condition that no value of the rule's targets makes true.
func (l *linter) checkConditionCanHold(declared intent.Intents) {
	r := l.rule
	restrictionOf := func(ref variableRef) restriction { return r.restrictionOf(ref, declared) }
	if !canHold(r.when, unrestricted) {
		l.add(LintNever, !r.Observe, "when", "it can never hold", "compare with a value that can occur; a count of single events is at least 1")
		return
	}

	holds := canHold(r.when, restrictionOf)
	for _, index := range r.when.Reads() {
		ref := variableAt(r.when, index)
		awaitsEvent := ref.id.Info().Edge || ref.id.Info().With != 0 // without the event, the rest of the condition is not evaluated
		if limit := restrictionOf(ref); limit.excludes != nil && (!holds || awaitsEvent) {
			l.add(LintNever, true, "when", fmt.Sprintf("it can never hold: %s %s", ref, limit.why), limit.fix)
		}
	}
}

// unitTypesWithoutProcesses have no control group, and so no memory or CPU time.
var unitTypesWithoutProcesses = []string{".timer", ".target", ".path", ".automount", ".device"}

// restrictionOf returns the values that a variable never has for the rule's targets.
func (r *Rule) restrictionOf(ref variableRef, declared intent.Intents) restriction {
	if ref.id.Info().Scope == ScopeSense {
		name := ref.targetFor(Target{r.Scope, r.pattern}).Name
		if i := slices.IndexFunc(declared.Senses, func(s intent.Sense) bool { return s.Name == name }); i >= 0 {
			return restrictionOfSense(ref.id, declared.Senses[i])
		}
		return restriction{}
	}

	app, isDeclared := findApp(declared, r.pattern)
	switch ref.id {
	case AppCopies:
		return restriction{neverOneOf(Int(0)), "is at least 1, because a rule about an app runs only beside its copies", "read app.ready_ratio"}
	case AppMemRatio:
		if isDeclared && spec.MaxMemory(app.Resources) == 0 {
			return neverKnown("is unknown, because app "+app.Name+" has no resources.memory", "set that, or read app.mem_bytes")
		}
	case AppCPURatio:
		if isDeclared && spec.MaxCPU(app.Resources) == 0 {
			return neverKnown("is unknown, because app "+app.Name+" has no resources.cpu", "set that, or read app.cpu_cores")
		}
	case RequestsFailed, RequestsFailedRatio:
		if isDeclared && len(app.Routes) == 0 {
			return neverKnown("is unknown, because app "+app.Name+" has no route", "add one, or read check.failures")
		}
	case UnitMemBytes, UnitMemRatio, UnitCPUCores, UnitCPURatio:
		if slices.Contains(unitTypesWithoutProcesses, path.Ext(r.pattern)) {
			return neverKnown("is unknown, because "+r.pattern+" has no processes", "name the service in scope")
		}
	case UnitInUse:
		if r.LocalRepair {
			return restriction{neverOneOf(Bool(false)), "is true, because a local repair ignores a unit that is not in use", "read unit.state"}
		}
	}
	return restriction{}
}

// restrictionOfSense excludes the variables that belong to another kind of sense.
func restrictionOfSense(id VarID, sense intent.Sense) restriction {
	kind, variables := "runs a command", []VarID{SenseOK, SenseValue, SenseText, SenseStatus, SenseError}
	switch {
	case len(sense.Files) > 0:
		kind, variables = "watches files", []VarID{SenseCount, SenseCount1m, SenseSubject, SenseAge, SenseExists, SenseError}
	case len(sense.Events) > 0:
		kind, variables = "receives events", []VarID{SenseCount, SenseCount1m, SenseSubject}
	}
	if slices.Contains(variables, id) {
		return restriction{}
	}

	names := make([]string, len(variables))
	for i, v := range variables {
		names[i] = strings.TrimPrefix(v.String(), "sense.")
	}
	return neverKnown("is unknown, because sense "+sense.Name+" "+kind, "read one of "+strings.Join(names, ", "))
}

// findApp returns the declaration of an app, given its name or that of a copy.
func findApp(declared intent.Intents, name string) (intent.App, bool) {
	name, _, _ = strings.Cut(name, "/")
	if i := slices.IndexFunc(declared.Apps, func(a intent.App) bool { return a.Name == name }); i >= 0 {
		return declared.Apps[i], true
	}
	return intent.App{}, false
}

// checkTargetIsService finds a signal or a throttle for a unit of another type.
func (l *linter) checkTargetIsService(step *Rung) {
	unit := l.rule.SystemdUnitOfStep(step)
	if suffix := path.Ext(unit); suffix != ".service" && slices.Contains(unitSuffixes, suffix) {
		l.add(LintNever, true, l.rule.fieldPathOfStep(step), fmt.Sprintf("%s needs a service, and %s is none", step.Do.Op, unit),
			"name the service, or restart() the unit")
	}
}

// valuesWithoutProcess has the values that mean that a copy or unit does not run.
var valuesWithoutProcess = map[VarID][]Value{
	AppRunning: {Bool(false)},
	UnitState:  {Text("failed"), Text("inactive")},
	UnitSub:    {Text("failed"), Text("dead"), Text("exited")},
}

// actsOnEndedProcess reports whether a step acts on the rule's own target, and the condition holds only when the process of
// that target has ended.
func (r *Rule) actsOnEndedProcess(step *Rung) bool {
	if own := (Target{r.Scope, r.pattern}); step.resolveActionTarget(own) != own {
		return false
	}
	if r.FiresOnEvents() && slices.Contains([]VarID{ExitCount, UnitFailures, UnitAutoRestarts}, r.edgeCounters[0]) {
		return true
	}
	whileRunning := func(ref variableRef) restriction {
		return restriction{excludes: neverOneOf(valuesWithoutProcess[ref.id]...)}
	}
	return canHold(r.when, unrestricted) && !canHold(r.when, whileRunning)
}

// checkProcessRuns finds a signal or a throttle for a process that has ended.
func (l *linter) checkProcessRuns(step *Rung) {
	if r := l.rule; r.actsOnEndedProcess(step) {
		l.add(LintNever, true, r.fieldPathOfStep(step), fmt.Sprintf("%s needs a process, and the condition holds only when the %s has none", step.Do.Op, r.Scope),
			"restart() it, or write a condition that holds while it runs")
	}
}

// checkCopyMayRunAgain finds the restart of an ended copy whose app runs each copy only once.
func (l *linter) checkCopyMayRunAgain(step *Rung, declared intent.Intents) {
	r := l.rule
	if app, isDeclared := findApp(declared, r.pattern); isDeclared && app.RunsOnce() && r.actsOnEndedProcess(step) {
		l.add(LintNever, true, r.fieldPathOfStep(step), "a copy of app "+app.Name+" that has ended never runs again, because its restart.limit is 0",
			"remove that limit, and stop() the copy after the exits that are final")
	}
}

// checkAppCanMove finds an eviction of a job, or of an app that is on each host.
func (l *linter) checkAppCanMove(step *Rung, declared intent.Intents) {
	name, _ := l.rule.targetPatternOfStep(step)
	app, isDeclared := findApp(declared, name)
	if kind := app.Kind(); isDeclared && kind != intent.KindReplicated && kind != intent.KindSingleton {
		l.add(LintNever, true, l.rule.fieldPathOfStep(step), "a copy of app "+app.Name+" ("+kind+") has no other host to go to", "restart it instead")
	}
}

// valuesByIndex assigns values to the variables of one condition, including those of the senses that it names.
type valuesByIndex map[int]Value

// Value implements expr.VariableValues.
func (v valuesByIndex) Value(index int) Value { return v[index] }

// canHold reports whether values that the restrictions allow can make a condition true. If sample values cannot decide that,
// it returns true.
func canHold(c *expr.Condition, restrictionOf func(variableRef) restriction) bool {
	samples, total, isExact := make([][]Value, len(c.Reads())), 1, true
	for i, index := range c.Reads() {
		ref := variableAt(c, index)
		samples[i] = sampleValuesAt(ref.id, index, c)
		if excludes := restrictionOf(ref).excludes; excludes != nil {
			samples[i] = slices.DeleteFunc(samples[i], excludes)
		}
		if len(samples[i]) == 0 {
			samples[i] = []Value{{}}
		} else if !samples[i][0].Known() {
			isExact = false
		}
		if total *= len(samples[i]); total > maxCombinations {
			return true
		}
	}

	values := valuesByIndex{}
	for n := range total {
		for i, index := range c.Reads() {
			values[index] = samples[i][n%len(samples[i])]
			n /= len(samples[i])
		}
		if truth := c.Eval(values).Truth; truth == expr.True || truth == expr.Unknown && !isExact {
			return true
		}
	}
	return false
}
