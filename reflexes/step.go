package reflexes

import (
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
)

// Rung is one step in a rule's escalation: the action that changes something, and the notifications that go with it.
type Rung struct {
	Tell []intent.Action
	// Do is the action that changes something; its Op is "" if the step only notifies. If a nested list has several such
	// actions, Do is the one whose target the safeguards protect.
	Do   intent.Action
	op   actionProperties
	text string
	// restartsExitedCopy is set if the step restarts a copy that has exited; see Revives.
	restartsExitedCopy bool
	// isReaction is set if the step only runs commands or notifies, in a rule that fires on single events.
	isReaction bool
	// stopsExitedCopy is set if the step stops a copy because of its exit. That takes nothing down, and no improvement is
	// expected of it.
	stopsExitedCopy bool
	// once is set if the step's rule has once = true.
	once bool
	// app is the app or copy to act on, if that is not the rule's own target.
	app string
	// unit is the systemd unit that the action names, as in restart("unit:nginx.service").
	unit string
	// parts has the actions of a nested list that change something, in order; nil unless there are several.
	parts []*Rung
}

// Class returns how far this escalation step reaches: it only notifies, acts on this host, or acts mesh-wide.
func (r *Rung) Class() ActionClass { return r.op.class }

// Leased reports whether this escalation step holds a resource under a lease, as claiming an IP address does. The resource
// is held until the rule's condition clears or the lease is lost.
func (r *Rung) Leased() bool { return r.op.leased }

// Parts returns the actions of a nested list as steps of their own, or else the step itself.
func (r *Rung) Parts() []*Rung {
	if r.parts == nil {
		return []*Rung{r}
	}
	return r.parts
}

// locksTarget reports whether no other action may run on the same target during this escalation step. That is true
// of all disruptive steps except reactions.
func (r *Rung) locksTarget() bool { return r.isDisruptive() && !r.isReaction }

// isDisruptive reports whether the step does more than notify or claim an address.
func (r *Rung) isDisruptive() bool { return r.op.class != ClassTell && !r.op.leased }

// isEmpty reports whether the step has no action at all. See Rule.WithoutStepsAbove.
func (r *Rung) isEmpty() bool { return r.Do.Op == "" && len(r.Tell) == 0 }

// String returns the actions of this escalation step as users write them, such as restart("web").
func (r *Rung) String() string { return r.text }

// groupIntoEscalationSteps splits a rule's actions into escalation steps. Each action that is more than a notification ends a
// step, unless its nested list goes on. For example, [emit, restart, evict, webhook] gives three steps: emit with restart, then
// evict, then webhook.
func groupIntoEscalationSteps(actions []intent.Action) []Rung {
	var steps []Rung
	step := Rung{op: operations["emit"]}
	for i, a := range actions {
		if op := operations[a.Op]; op.class == ClassTell {
			step.Tell = append(step.Tell, a)
		} else {
			step.Do, step.op = a, op
			step.parts = append(step.parts, &Rung{Do: a, op: op, text: actionText(a)})
		}

		last := i == len(actions)-1
		if !last && (step.parts == nil || actions[i+1].WithPrevious) {
			continue
		}
		if len(step.parts) == 1 {
			step.parts = nil
		}
		step.text = step.formatActions()
		steps, step = append(steps, step), Rung{op: operations["emit"]}
	}
	return steps
}

// takeProperties gives a step with several parts the target of its leading part, and the widest reach of all of them.
// An action on an app leads, because the app has a disruption budget. Otherwise the most disruptive action does.
func (r *Rung) takeProperties(actsOnApp func(*Rung) bool) {
	weight := func(part *Rung) int {
		return int(part.op.rank) + 16*boolToInt(part.op.onApp) + 32*boolToInt(actsOnApp(part))
	}
	lead := slices.MaxFunc(r.parts, func(a, b *Rung) int { return weight(a) - weight(b) })
	r.Do, r.op, r.app, r.unit = lead.Do, lead.op, lead.app, lead.unit
	for _, part := range r.parts {
		r.op.class, r.op.durable = max(r.op.class, part.op.class), r.op.durable || part.op.durable
	}
}

func (r *Rung) formatActions() string {
	var words []string
	for _, a := range r.Tell {
		words = append(words, actionText(a))
	}
	for _, part := range r.Parts() {
		if part.Do.Op != "" {
			words = append(words, actionText(part.Do))
		}
	}
	return strings.Join(words, " + ")
}

func actionText(a intent.Action) string {
	s := a.Op + "("
	if a.Target != "" {
		s += `"` + a.Target + `"`
	}
	return s + ")"
}

// resolveActionTarget returns the target of the step's action when the rule fires for ruleTarget.
func (r *Rung) resolveActionTarget(ruleTarget Target) Target {
	switch {
	case r.op.onHost:
		return Host()
	case r.unit != "":
		return Target{ScopeUnit, r.unit}
	case !r.op.onApp || r.app == "":
		return ruleTarget
	case strings.Contains(r.app, "/"):
		return Target{ScopeCopy, r.app}
	case ruleTarget.app() == r.app:
		return ruleTarget
	}
	return Target{ScopeApp, r.app}
}

// StepAction is one action of a step, with its target.
type StepAction struct {
	Do intent.Action
	On Target
}

// Actions returns the actions of the step that change something, in order, when the rule fires for ruleTarget.
func (r *Rung) Actions(ruleTarget Target) (actions []StepAction) {
	for _, part := range r.Parts() {
		actions = append(actions, StepAction{part.Do, part.resolveActionTarget(ruleTarget)})
	}
	return actions
}
