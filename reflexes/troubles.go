package reflexes

import (
	"cmp"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec"
	"github.com/ganglion-mesh/ganglion/internal/spec/expr"
)

// How long to wait before telling the operator that a rule's action is blocked, or that its condition cannot be evaluated.
const (
	blockedTroubleAfter    = 5 * time.Minute
	unknownVarTroubleAfter = 2 * time.Minute // twice the longest polling interval of a sense
)

// TroubleState says why a rule needs an operator's attention. The values are part of the API.
type TroubleState string

// The states, from the most urgent.
const (
	TroubleGaveUp      TroubleState = "gave-up"      // the rule's actions brought no improvement
	TroubleCommonCause TroubleState = "common-cause" // the rule has stopped, because its action has not helped on another host
	TroubleFailed      TroubleState = "failed"       // the rule's last action has ended with an error
	TroubleBlocked     TroubleState = "blocked"      // the rule has long been prevented from acting
	TroubleEmitted     TroubleState = "emitted"      // the rule has raised an alert with emit(), and its condition has not cleared yet
	TroubleTakenBack   TroubleState = "taken-back"   // a new version of the rule has failed its trial
	TroubleBlind       TroubleState = "blind"        // a variable of the rule's condition is unknown
	TroubleUnable      TroubleState = "unable"       // this host lacks the rule's target, or may not take its action
)

// Compare orders states with the most urgent first. A state that only a later release knows comes last.
func (s TroubleState) Compare(other TroubleState) int {
	rising := []TroubleState{TroubleUnable, TroubleBlind, TroubleTakenBack, TroubleEmitted, TroubleBlocked, TroubleFailed, TroubleCommonCause, TroubleGaveUp}
	return slices.Index(rising, other) - slices.Index(rising, s)
}

// RuleTrouble describes a rule that needs an operator's attention, for one target. Its texts contain no numbers that change
// while the trouble lasts.
type RuleTrouble struct {
	Rule   string
	Target Target
	State  TroubleState
	Why    string
	// Emit is the name of the most severe alert that the rule has raised with emit() for this trouble. If the rule is
	// blocked or has given up, it is the most severe alert that the rule declares.
	Emit     string
	Severity intent.Severity
}

// RulesNeedingAttention returns the rules that need an operator's attention, sorted by name and then with the most urgent target first.
// The second result is true if the list can change merely because time passes. The caller should then ask again later.
func (e *Engine) RulesNeedingAttention(now Uptime) (list []RuleTrouble, recheckLater bool) {
	now = max(now, e.now)
	for _, inst := range e.rules.instances {
		recheckLater = recheckLater || inst.wantsToAct() || inst.unknownSince != unset && now-inst.unknownSince < unknownVarTroubleAfter
		if muted, _ := e.safeguards.mutes.findActiveMute(now, inst, inst.target); muted == ReasonMuted {
			recheckLater = true
		} else if t, found := e.diagnoseRule(now, inst); found {
			list = append(list, t)
		}
	}

	for _, s := range e.rules.list {
		target, named := s.rule.SingleTarget()
		if !named || !isDiscoveredBySenses(target.Scope) || s.rule.Observe || s.rule.cannotAct != "" || e.rules.instances[instanceKey{s.rule.Name, target}] != nil {
			continue
		}
		if now-s.loadedAt < unknownVarTroubleAfter {
			recheckLater = true
			continue
		}
		list = append(list, RuleTrouble{Rule: s.rule.Name, Target: target, State: TroubleUnable, Why: "nothing is known of " + target.String()})
	}

	slices.SortFunc(list, func(a, b RuleTrouble) int {
		return cmp.Or(cmp.Compare(a.Rule, b.Rule), a.Severity.Compare(b.Severity), a.State.Compare(b.State), cmp.Compare(a.Target.Name, b.Target.Name))
	})
	return list, recheckLater
}

// isDiscoveredBySenses reports whether objects of this kind are discovered by the host's senses, as network links and
// disks are. Other kinds, such as apps and peers, are known from the mesh.
func isDiscoveredBySenses(s Scope) bool {
	return s == ScopeLink || s == ScopeDisk || s == ScopeUnit || s == ScopeSense
}

func (e *Engine) diagnoseRule(now Uptime, inst *ruleInstance) (t RuleTrouble, found bool) {
	if inst.isDryRun() {
		return t, false
	}
	t = RuleTrouble{Rule: inst.rule.Name, Target: inst.target}
	if inst.input.lacksTarget() == expr.True {
		_, named := inst.rule.SingleTarget()
		t.State, t.Why = TroubleUnable, inst.input.describeLack()
		return t, named
	}
	reached := inst.rule.Rungs

	stuck := inst.blockedSince != unset && (len(inst.rule.edgeCounters) > 0 || inst.conditionHolds()) && inst.currentStep().op.class != ClassTell
	switch {
	case inst.state == StateOff:
		t.State, t.Why = TroubleGaveUp, cmp.Or(inst.failure, inst.currentStep().text+" brought no improvement")
	case stuck && inst.blockedBy == ReasonCorrelated:
		t.State, t.Why = TroubleCommonCause, inst.refusalDetail
	case stuck && (inst.state == StateExhausted || now-inst.blockedSince >= blockedTroubleAfter):
		t.State, t.Why = TroubleBlocked, inst.currentStep().text+" is blocked: "+inst.blockedBy.String()
	case inst.isActive() && inst.failure != "":
		t.State, t.Why = TroubleFailed, inst.failure
	case inst.isActive() && inst.rule.cannotAct != "":
		t.State, t.Why = TroubleBlocked, inst.rule.cannotAct
	case inst.isActive():
		t.State, t.Why, reached = TroubleEmitted, inst.rule.source.When, inst.escalationStepsReached()
	default:
		reached = nil
	}

	t.Emit, t.Severity = mostSevereAlert(reached)
	if t.State != "" && (t.State != TroubleEmitted || t.Severity != "") {
		t.Why += inst.input.describeSenses()
		return t, true
	}
	if t.State, t.Why = inst.input.diagnoseSenses(inst.unknownSince != unset); t.State != "" {
		t.Why += inst.input.describeSenses()
		return t, true
	}

	t.State, t.Why = TroubleBlind, "the condition has no meaning for the present values"
	if inst.missingVar.id != 0 {
		t.Why = inst.missingVar.String() + " is not known" + inst.input.describeSenses()
	}
	return t, e.isVariableMissingTooLong(now, inst)
}

// escalationStepsReached returns the escalation steps that the rule has reached for the current trouble. The alerts in those steps
// determine the trouble's severity. A step that is delayed only by the rule's cooldown or rate limit is included, so that
// throttling does not hide its alert.
func (inst *ruleInstance) escalationStepsReached() []Rung {
	paced := inst.refusal == ReasonCooldown || inst.refusal == ReasonLimit
	if inst.wantsToAct() && inst.tries == 0 && !paced && (len(inst.rule.edgeCounters) == 0 || inst.lastAction < inst.incidentStart) {
		return inst.rule.Rungs[:inst.step]
	}
	return inst.rule.Rungs[:inst.step+1]
}

func mostSevereAlert(steps []Rung) (name string, severity intent.Severity) {
	for i := range steps {
		for _, notification := range steps[i].Tell {
			if spec.SeverityOf(notification).Compare(severity) < 0 {
				name, severity = notification.Target, spec.SeverityOf(notification)
			}
		}
	}
	return name, severity
}

// isVariableMissingTooLong reports whether a missing value has prevented the rule's evaluation for too long. It ignores
// values that are expected to be missing, such as those of a stopped copy or unit.
func (e *Engine) isVariableMissingTooLong(now Uptime, inst *ruleInstance) bool {
	if len(inst.rule.edgeCounters) > 0 || inst.unknownSince == unset || now-inst.unknownSince < unknownVarTroubleAfter {
		return false
	}
	if isUnreliableUnderHostLoad(inst.missingVar.id) || isAboutOtherHosts(inst.missingVar.id) {
		return false // the engine hides these variables on purpose after a stall or under heavy load
	}
	switch _, named := inst.rule.SingleTarget(); inst.target.Scope {
	case ScopeHost, ScopeApp:
		return true
	case ScopeCopy:
		return e.variables.isRunning(inst.target)
	case ScopeUnit:
		state := inst.input.storedValue(UnitState, inst.target)
		return named && (!state.Known() || state == Text("active"))
	case ScopePeer:
		return false // it is normal for a failed host to report no values
	default:
		// Complain only if the rule names this exact target. A wildcard may also match targets that never have the variable.
		return named
	}
}

// noteBlocked records why and since when a rule's action is blocked, so that a long block can be reported. A routine reason,
// such as a cooldown or maintenance, ends the block instead.
func (inst *ruleInstance) noteBlocked(now Uptime, reason Reason) {
	switch reason {
	case ReasonAsking, ReasonListening, ReasonPaced:
	case ReasonRequested, ReasonDeploying, ReasonOwnAct, ReasonDepth, ReasonMuted, ReasonMutedByRule, ReasonCooldown, ReasonNeedless, ReasonLease, ReasonOver:
		inst.blockedSince = unset
	default:
		if inst.blockedBy = reason; inst.blockedSince == unset {
			inst.blockedSince = now
		}
	}
}

// HasRulePendingSinceStart reports whether it is too early after a restart to tell that earlier troubles are gone. That is so while some
// rule's condition has been true ever since the engine started, but not yet long enough for the rule to fire.
func (e *Engine) HasRulePendingSinceStart() bool {
	for _, inst := range e.rules.instances {
		if inst.state == StatePending && inst.conditionHolds() && !inst.everFalse {
			return true
		}
	}
	return false
}
