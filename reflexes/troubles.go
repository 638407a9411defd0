package reflexes

import (
	"cmp"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
)

// How long a rule must be blocked, or lack a variable, before that is reported as a trouble.
const (
	blockedTroubleAfter    = 5 * time.Minute
	unknownVarTroubleAfter = 2 * time.Minute // twice the longest interval of a sense
)

// TroubleState says why a rule needs an operator's attention. The values are part of the API.
type TroubleState string

// The states, from the most urgent.
const (
	TroubleGaveUp      TroubleState = "gave-up"      // the rule's actions brought no improvement
	TroubleCommonCause TroubleState = "common-cause" // the rule has stopped, because its action has not helped on another host
	TroubleBlocked     TroubleState = "blocked"      // the rule has long been prevented from acting
	TroubleEmitted     TroubleState = "emitted"      // the rule has reached an emit action with a severity, and the incident goes on
	TroubleBlind       TroubleState = "blind"        // a variable of the rule's condition is unknown
	TroubleUnable      TroubleState = "unable"       // this host lacks the rule's target, or may not take its action
)

// Compare orders states with the most urgent first. A state that only a later release knows comes last.
func (s TroubleState) Compare(other TroubleState) int {
	rising := []TroubleState{TroubleUnable, TroubleBlind, TroubleEmitted, TroubleBlocked, TroubleCommonCause, TroubleGaveUp}
	return slices.Index(rising, other) - slices.Index(rising, s)
}

// Trouble describes a rule that needs an operator's attention, for one target. Its texts contain no numbers that change
// while the trouble lasts.
type Trouble struct {
	Rule   string
	Target Target
	State  TroubleState
	Why    string
	// Emit names the most urgent emit action that the incident has reached. For a rule that is blocked or has given
	// up, all its emit actions count.
	Emit     string
	Severity intent.Severity
}

// Troubles returns the rules that need an operator's attention, sorted by name and then with the most urgent target first.
// The second result is true if the list can change without new facts, so that the caller should ask again later.
func (e *Engine) Troubles(now Boot) (list []Trouble, again bool) {
	now = max(now, e.now)
	for _, inst := range e.rules.instances {
		again = again || inst.wantsToAct() || inst.unknownSince != unset && now-inst.unknownSince < unknownVarTroubleAfter
		if muted, _ := e.safeguards.mutes.find(now, inst, inst.target); muted == ReasonMuted {
			again = true
		} else if t, found := e.troubleOf(now, inst); found {
			list = append(list, t)
		}
	}

	for _, s := range e.rules.list {
		target, named := s.rule.Only()
		if !named || !targetsComeFromSenses(target.Scope) || s.rule.Observe || e.rules.instances[instanceKey{s.rule.Name, target}] != nil {
			continue
		}
		if now-s.loadedAt < unknownVarTroubleAfter {
			again = true
			continue
		}
		list = append(list, Trouble{Rule: s.rule.Name, Target: target, State: TroubleUnable, Why: "nothing is known of " + target.String()})
	}

	slices.SortFunc(list, func(a, b Trouble) int {
		return cmp.Or(cmp.Compare(a.Rule, b.Rule), a.Severity.Compare(b.Severity), a.State.Compare(b.State), cmp.Compare(a.Target.Name, b.Target.Name))
	})
	return list, again
}

// targetsComeFromSenses reports whether the targets of a scope, such as links or disks, have to be discovered on the host by
// a sense. The other targets are known from the mesh.
func targetsComeFromSenses(s Scope) bool {
	return s == ScopeLink || s == ScopeDisk || s == ScopeUnit || s == ScopeSense
}

func (e *Engine) troubleOf(now Boot, inst *ruleInstance) (t Trouble, found bool) {
	if inst.isDryRun() {
		return t, false
	}
	t = Trouble{Rule: inst.rule.Name, Target: inst.target}
	reached := inst.rule.Rungs

	stuck := inst.blockedSince != unset && (len(inst.rule.edgeCounters) > 0 || inst.conditionHolds()) && inst.currentStep().op.class != ClassTell
	switch {
	case inst.state == StateOff:
		t.State, t.Why = TroubleGaveUp, inst.currentStep().text+" brought no improvement"
	case stuck && inst.blockedBy == ReasonCorrelated:
		t.State, t.Why = TroubleCommonCause, inst.refusalDetail
	case stuck && (inst.state == StateExhausted || now-inst.blockedSince >= blockedTroubleAfter):
		t.State, t.Why = TroubleBlocked, inst.currentStep().text+" is blocked: "+inst.blockedBy.String()
	case inst.isActive():
		t.State, t.Why, reached = TroubleEmitted, inst.rule.source.When, inst.stepsReached()
	default:
		reached = nil
	}

	t.Emit, t.Severity = mostUrgentEmit(reached)
	if t.State != "" && (t.State != TroubleEmitted || t.Severity != "") {
		return t, true
	}

	t.State, t.Why = TroubleBlind, "the condition has no meaning for the present values"
	if inst.missingVar != 0 {
		t.Why = inst.missingVar.String() + " is not known"
	}
	return t, e.isVariableMissingTooLong(now, inst)
}

// stepsReached returns the steps that the current incident has reached, whose emit actions decide its severity. A step that
// waits only for the rule's own cooldown or rate limit counts as reached, because those delay its event but do not make the
// incident less real.
func (inst *ruleInstance) stepsReached() []Rung {
	paced := inst.refusal == ReasonCooldown || inst.refusal == ReasonLimit
	if inst.wantsToAct() && inst.tries == 0 && !paced && (len(inst.rule.edgeCounters) == 0 || inst.lastAction < inst.incidentStart) {
		return inst.rule.Rungs[:inst.step]
	}
	return inst.rule.Rungs[:inst.step+1]
}

func mostUrgentEmit(steps []Rung) (name string, severity intent.Severity) {
	for i := range steps {
		for _, tell := range steps[i].Tell {
			if tell.Severity().Compare(severity) < 0 {
				name, severity = tell.Target, tell.Severity()
			}
		}
	}
	return name, severity
}

// isVariableMissingTooLong reports whether the condition has been unknown for a long time, because a variable is missing that
// the target should have.
func (e *Engine) isVariableMissingTooLong(now Boot, inst *ruleInstance) bool {
	if len(inst.rule.edgeCounters) > 0 || inst.unknownSince == unset || now-inst.unknownSince < unknownVarTroubleAfter {
		return false
	}
	if inst.missingVar != 0 && (isUnreliableUnderHostLoad(inst.missingVar) || isAboutOtherHosts(inst.missingVar)) {
		return false // selfDoubtGuard may be hiding this variable on purpose
	}
	switch _, named := inst.rule.Only(); inst.target.Scope {
	case ScopeHost, ScopeApp:
		return true
	case ScopeCopy:
		return e.cells.isRunning(inst.target)
	case ScopePeer:
		return false // it is normal for a failed host to report no values
	default:
		return named // a wildcard scope also selects targets that never have the variable
	}
}

// noteBlocked records why, and since when, an instance may not act. A routine reason, such as a cooldown or a mute, clears
// that record instead.
func (inst *ruleInstance) noteBlocked(now Boot, why Reason) {
	switch why {
	case ReasonAsking, ReasonListening:
	case ReasonRequested, ReasonDeploying, ReasonOwnAct, ReasonDepth, ReasonMuted, ReasonCooldown, ReasonNeedless, ReasonLease, ReasonOver:
		inst.blockedSince = unset
	default:
		if inst.blockedBy = why; inst.blockedSince == unset {
			inst.blockedSince = now
		}
	}
}

// Undecided reports whether some rule's condition has held ever since this engine started, but not yet for the
// required duration. The previous run of the agent may have reported that rule as a trouble.
func (e *Engine) Undecided() bool {
	for _, inst := range e.rules.instances {
		if inst.state == StatePending && inst.conditionHolds() && !inst.everFalse {
			return true
		}
	}
	return false
}
