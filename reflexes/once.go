package reflexes

import (
	"time"

	"github.com/ganglion-mesh/ganglion/internal/spec/expr"
)

// A rule with once = true acts one time in the whole mesh for each incident of a peer. Each host evaluates it, so that a new
// leader continues the time of "for". The engine's owner decides who acts (SafeguardInputs.NotHere), and stores which
// incidents are handled.

// checkOnce refuses once = true where one host cannot act for all.
func (b *ruleBuilder) checkOnce() {
	r := b.rule
	switch {
	case !r.Once:
		return
	case r.Scope != ScopePeer:
		b.fail("once", `once belongs to a rule about other hosts; write scope = "peer:*", or remove once`)
		return
	case r.App != "":
		b.fail("once", "the leader acts, and it may have no copy of app %s; declare the reflex outside of the app", r.App)
	case len(r.edgeCounters) > 0:
		b.fail("once", "%s is an instant, and hosts cannot agree on it; write a condition that lasts, such as peer.state == 'failed'", r.edgeCounters[0])
	}

	for _, action := range r.source.Act {
		if action.Op != "run" && action.Op != "emit" && action.Op != "webhook" {
			b.fail("once", "%s() would act only on the leader's own host; once allows run, emit and webhook", action.Op)
		}
	}
	for i := range r.Rungs {
		r.Rungs[i].once = true
	}
}

// leaveToLeader postpones the action of a rule with once = true. It reports nothing, because all hosts but one wait in this
// way for the whole incident.
func (m *stateMachine) leaveToLeader(now Uptime, inst *ruleInstance, reason Reason) {
	inst.withdrawProposal()
	inst.enterState(now, StateFiring)
	inst.refusal, inst.retryAt, inst.blockedSince = reason, now+time.Second, unset
	m.queue.queueEvaluation(inst)
}

// isLeftToLeader reports whether the rule has once = true, and this host has not acted on the present incident.
func (inst *ruleInstance) isLeftToLeader() bool {
	return inst.rule.Once && inst.lastAction < inst.incidentStart
}

// PeerIncident names an incident of a rule with once = true.
type PeerIncident struct{ Rule, Peer string }

// ReviewPeerIncidents compares this host's incidents with those that the mesh has stored as handled, and returns the handled
// ones that are over. Call it on the leader. If this host has acted and the mesh has no mark, the host has missed the end of
// that incident, and the rule fires again.
func (e *Engine) ReviewPeerIncidents(now Uptime, isHandled func(PeerIncident) bool) (over []PeerIncident) {
	now = e.advanceClock(now)
	for _, inst := range e.rules.instances {
		if !inst.rule.Once || inst.shared.rollout.Whole {
			continue
		}
		incident := PeerIncident{inst.rule.Name, inst.target.Name}
		switch handled := isHandled(incident); {
		case handled && inst.hasNoIncident(now):
			over = append(over, incident)
		case !handled && inst.actionLastsWholeIncident() && !inst.currentStep().isEmpty():
			e.machine.reset(now, inst)
		}
	}
	e.evaluate(now)
	return over
}

// hasNoIncident reports whether the rule is known to be clear. An instance that has never fired, as after a restart, must meet
// "clear" and "clear_for" too, because the incident may have begun on another host.
func (inst *ruleInstance) hasNoIncident(now Uptime) bool {
	switch {
	case inst.isActive() || inst.truth != expr.False:
		return false
	case inst.incidentStart > 0:
		return true
	}
	return now-inst.falseSince >= inst.rule.clearFor && (inst.rule.clear == nil || inst.input.eval(inst.rule.clear, now).Truth == expr.True)
}
