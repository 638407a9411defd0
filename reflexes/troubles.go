package reflexes

import (
	"cmp"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
)

// How long a state must last to be a trouble.
const (
	blockedAfter = 5 * time.Minute
	blindAfter   = 2 * time.Minute // twice the longest interval of a sense
)

// TroubleState says why a rule needs a person. The values are part of the API.
type TroubleState string

// The states, from the most urgent.
const (
	TroubleGaveUp      TroubleState = "gave-up"      // its actions brought no improvement
	TroubleCommonCause TroubleState = "common-cause" // it has stopped, because its action has not helped elsewhere
	TroubleBlocked     TroubleState = "blocked"      // it has wanted to act for long
	TroubleEmitted     TroubleState = "emitted"      // it has reached an emit with a severity, and has not cleared
	TroubleBlind       TroubleState = "blind"        // a variable of its condition is unknown
	TroubleUnable      TroubleState = "unable"       // this host lacks its target, or may not take its action
)

// Compare sorts the most urgent state first, and one of a later release last.
func (s TroubleState) Compare(other TroubleState) int {
	rising := []TroubleState{TroubleUnable, TroubleBlind, TroubleEmitted, TroubleBlocked, TroubleCommonCause, TroubleGaveUp}
	return slices.Index(rising, other) - slices.Index(rising, s)
}

// Trouble is a rule that needs a person, for one target. Its texts hold no changing number.
type Trouble struct {
	Rule   string
	Target Target
	State  TroubleState
	Why    string
	// Emit is the most urgent emit that the incident has reached. A rule that is stuck has reached all.
	Emit     string
	Severity intent.Severity
}

// Troubles returns the rules that need a person, by name and with the most urgent target first.
// again reports whether time alone can change the result.
func (e *Engine) Troubles(now Boot) (list []Trouble, again bool) {
	now = max(now, e.now)
	for _, in := range e.rules.instances {
		again = again || in.wantsToAct() || in.unknown != unset && now-in.unknown < blindAfter
		if muted, _ := e.safeguards.mutes.find(now, in, in.target); muted == ReasonMuted {
			again = true
		} else if t, found := e.troubleOf(now, in); found {
			list = append(list, t)
		}
	}

	for _, s := range e.rules.list {
		target, named := s.rule.Only()
		if !named || !isSensed(target.Scope) || s.rule.Observe || e.rules.instances[instanceKey{s.rule.Name, target}] != nil {
			continue
		}
		if now-s.loaded < blindAfter {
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

// isSensed reports whether a sense has to find the targets of a scope. The mesh places the others.
func isSensed(s Scope) bool {
	return s == ScopeLink || s == ScopeDisk || s == ScopeUnit || s == ScopeSense
}

func (e *Engine) troubleOf(now Boot, in *instance) (t Trouble, found bool) {
	if in.dry() {
		return t, false
	}
	t = Trouble{Rule: in.rule.Name, Target: in.target}
	reached := in.rule.Rungs

	stuck := in.blockedSince != unset && (len(in.rule.edges) > 0 || in.conditionHolds()) && in.rung().op.class != ClassTell
	switch {
	case in.state == StateOff:
		t.State, t.Why = TroubleGaveUp, in.rung().text+" brought no improvement"
	case stuck && in.blockedBy == ReasonCorrelated:
		t.State, t.Why = TroubleCommonCause, in.lacks
	case stuck && (in.state == StateExhausted || now-in.blockedSince >= blockedAfter):
		t.State, t.Why = TroubleBlocked, in.rung().text+" is blocked: "+in.blockedBy.String()
	case in.active():
		t.State, t.Why, reached = TroubleEmitted, in.rule.source.When, in.stepsReached()
	default:
		reached = nil
	}
	t.Emit, t.Severity = mostUrgentEmit(reached)
	if t.State != "" && (t.State != TroubleEmitted || t.Severity != "") {
		return t, true
	}

	t.State, t.Why = TroubleBlind, "the condition has no meaning for the present values"
	if in.missing != 0 {
		t.Why = in.missing.String() + " is not known"
	}
	return t, e.isBlind(now, in)
}

// stepsReached returns the steps whose notifications count for the present incident. A step that
// only the rule's own pace holds back counts too: that pace bounds events, and the incident is real.
func (in *instance) stepsReached() []Rung {
	paced := in.refused == ReasonCooldown || in.refused == ReasonLimit
	if in.wantsToAct() && in.tries == 0 && !paced && (len(in.rule.edges) == 0 || in.acted < in.begun) {
		return in.rule.Rungs[:in.step]
	}
	return in.rule.Rungs[:in.step+1]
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

// isBlind reports whether a condition has long lacked a variable that the rule's author expects.
func (e *Engine) isBlind(now Boot, in *instance) bool {
	if len(in.rule.edges) > 0 || in.unknown == unset || now-in.unknown < blindAfter {
		return false
	}
	if in.missing != 0 && (guarded(in.missing) || aboutPeers(in.missing)) {
		return false // self-doubt hides the value on purpose
	}
	switch _, named := in.rule.Only(); in.target.Scope {
	case ScopeHost, ScopeApp:
		return true
	case ScopeCopy:
		return e.cells.running(in.target)
	case ScopePeer:
		return false // a failed host has no vitals
	default:
		return named // a pattern also selects targets that lack the variable
	}
}

// noteBlocked records why an instance may not act. Waits that are part of its normal work end the block.
func (in *instance) noteBlocked(now Boot, why Reason) {
	switch why {
	case ReasonAsking, ReasonListening:
	case ReasonRequested, ReasonDeploying, ReasonOwnAct, ReasonDepth, ReasonMuted, ReasonCooldown, ReasonNeedless, ReasonLease, ReasonOver:
		in.blockedSince = unset
	default:
		if in.blockedBy = why; in.blockedSince == unset {
			in.blockedSince = now
		}
	}
}

// Undecided reports whether a rule's condition has held ever since this engine began, but not yet for as
// long as the rule asks. An earlier engine may have found it a trouble.
func (e *Engine) Undecided() bool {
	for _, in := range e.rules.instances {
		if in.state == StatePending && in.conditionHolds() && !in.everFalse {
			return true
		}
	}
	return false
}
