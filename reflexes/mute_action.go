package reflexes

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
)

// The action mute() keeps the other rules from acting on a unit until the incident of its own rule ends. The mute is not
// stored: it follows from that incident, as a cordon does.

func isMute(a intent.Action) bool { return a.Op == "mute" }

func stepHasMute(step Rung) bool { return slices.ContainsFunc(step.Tell, isMute) }

// mutes reports whether one of the rule's steps has the action mute().
func (r *Rule) mutes() bool { return slices.ContainsFunc(r.Rungs, stepHasMute) }

// isMuting reports whether the instance has an incident, and has escalated as far as mute().
func (inst *ruleInstance) isMuting() bool {
	return inst.isActive() && !inst.isDryRun() && slices.ContainsFunc(inst.rule.Rungs[:inst.step+1], stepHasMute)
}

// holdsBack reports whether the instance's mute applies to another instance. Of two that mute, only the earlier one holds the
// other back, or neither could act.
func (inst *ruleInstance) holdsBack(other *ruleInstance) bool {
	isEarlier := cmp.Or(cmp.Compare(inst.incidentStart, other.incidentStart), cmp.Compare(inst.rule.Name, other.rule.Name)) < 0
	return inst.isMuting() && (isEarlier || !other.isMuting())
}

// findMutingRule returns the name of a rule that mutes the next step of an instance, or "". Notifications are never muted.
func (sg *safeguards) findMutingRule(now Uptime, inst *ruleInstance) string {
	step := inst.currentStep()
	if !inst.concernsUnits() || step.op.class == ClassTell {
		return ""
	}

	for _, other := range sg.rules.list {
		if !other.rule.mutes() {
			continue
		}
		for _, action := range append(step.Actions(inst.target), StepAction{On: inst.target}) {
			muting := sg.rules.instances[instanceKey{other.rule.Name, action.On}]
			if muting == nil || !muting.holdsBack(inst) {
				continue
			}
			if reason, _ := sg.mutes.findActiveMute(now, muting, muting.target); reason != ReasonMuted {
				return other.rule.Name
			}
		}
	}
	return ""
}

// checkMute allows mute() only in a rule about a unit that has a lasting condition. The rule needs the consent of the repairs that
// it holds back.
func (b *ruleBuilder) checkMute(source intent.Reflex) {
	index := slices.IndexFunc(source.Act, isMute)
	if index < 0 {
		return
	}

	switch r, path := b.rule, fmt.Sprintf("act[%d].op", index); {
	case r.Scope != ScopeUnit:
		b.fail(path, "mute holds back the rules about a systemd unit; name one, as in scope = \"unit:nginx.service\"")
	case len(r.edgeCounters) > 0:
		b.fail(path, "mute lasts until the incident ends, and %s is an instant; write a condition that holds for as long", r.edgeCounters[0])
	case !r.LocalRepair:
		b.fail(path, "mute holds back repairs, so it needs an administrator's consent; write local_repair = true")
	}
}
