package reflexes

// RuleRolloutState describes the staged rollout of a new or changed rule, as it affects this host. The zero value means that
// the rule is not being rolled out in stages.
type RuleRolloutState struct {
	// ID identifies the staged version; 0 if there is none.
	ID uint64
	// Why is the reason that the rule is not in force on this host, or empty if it is. While
	// it is set, mesh-wide actions are dry runs.
	Why string
	// Whole is set while another version of the rule is still active on this host. The two versions must not both act, so
	// even this version's local actions are dry runs.
	Whole bool
}

// Version identifies one version of a rule, by the rule's name and the rollout that introduced the version.
type Version struct {
	Rule  string
	Stage uint64 // identifies the staged rollout of this version (Staging.ID)
}

// WithRolloutState returns a copy of the rule that records how far its staged rollout across the hosts has come.
func (r *Rule) WithRolloutState(s RuleRolloutState) *Rule {
	next := *r
	next.rollout = s
	return &next
}

// WithName returns a copy of the rule with another name.
func (r *Rule) WithName(name string) *Rule {
	next := *r
	next.Name = name
	return &next
}

// RolloutState returns the state of the rule's staged rollout, such as whether the rule may act on this host yet.
func (r *Rule) RolloutState() RuleRolloutState { return r.rollout }

// updateStage records the progress of a rule's staged rollout. Until the rollout reaches this host, the rule only
// simulates its actions. Once it may really act, its state and its rate limit are reset, so that the simulated actions do
// not count. A reaction that was only simulated then runs.
func (e *Engine) updateStage(now Uptime, s *ruleState, next RuleRolloutState) {
	cameIntoForce := s.rollout.Why != "" && next.Why == ""
	if s.rollout != next {
		for _, inst := range e.rules.instances {
			if inst.shared == s {
				inst.lastDryRun = dryRun{}
			}
		}
	}
	s.rollout = next
	if !cameIntoForce {
		return
	}
	s.spent = rateWindow{}
	for _, inst := range e.rules.instances {
		if inst.shared == s && inst.state != StateActing {
			missedEvent := inst.reaction.awaitsStage
			if e.machine.reset(now, inst); missedEvent {
				inst.pendingEdges = 1
				e.machine.beginIncident(now, inst)
			}
		}
	}
}

// reasonNotYetInForce returns an explanation if the rule's next action must only be simulated, because the rule's staged
// rollout has not reached this host. Otherwise it returns "".
func (inst *ruleInstance) reasonNotYetInForce() string {
	s := inst.shared.rollout
	if s.Why != "" && (s.Whole || inst.currentStep().op.class == ClassB) {
		return s.Why
	}
	return ""
}

// isDryRun reports whether the rule's next action is only reported, not performed.
func (inst *ruleInstance) isDryRun() bool {
	return inst.rule.Observe || inst.reasonNotYetInForce() != ""
}
