package reflexes

// Staging describes the gradual rollout of a new or changed rule, as it affects this host. The zero value means that
// the rule is not being rolled out in stages.
type Staging struct {
	// ID identifies the staged version; 0 if there is none.
	ID uint64
	// Why is the reason that the rule is not in force on this host, or empty if it is. While
	// it is set, mesh-wide actions are dry runs.
	Why string
	// Whole makes all of the rule's actions dry runs, not only the mesh-wide ones, because another version of the rule is in
	// force on this host.
	Whole bool
}

// Version names a staged version of a rule.
type Version struct {
	Rule  string
	Stage uint64 // identifies the staged rollout of this version (Staging.ID)
}

// Staged returns a copy of the rule with the given staging.
func (r *Rule) Staged(s Staging) *Rule {
	next := *r
	next.stage = s
	return &next
}

// Named returns a copy of the rule with another name.
func (r *Rule) Named(name string) *Rule {
	next := *r
	next.Name = name
	return &next
}

// Staging returns the stage that the rule is in.
func (r *Rule) Staging() Staging { return r.stage }

// updateRuleStaging updates the rollout state of an otherwise unchanged rule. If the rule comes into force, its instances
// and its rate limit are reset, so that earlier dry runs do not count.
func (e *Engine) updateRuleStaging(now Boot, s *ruleState, next Staging) {
	cameIntoForce := s.stage.Why != "" && next.Why == ""
	if s.stage != next {
		for _, inst := range e.rules.instances {
			if inst.shared == s {
				inst.lastDryRun = dryRun{}
			}
		}
	}
	s.stage = next
	if !cameIntoForce {
		return
	}
	s.spent = rateWindow{}
	for _, inst := range e.rules.instances {
		if inst.shared == s && inst.state != StateActing {
			e.machine.reset(now, inst)
		}
	}
}

// reasonNotYetInForce returns why the rule's staged rollout makes the current step a dry run, or "" if it does not.
func (inst *ruleInstance) reasonNotYetInForce() string {
	s := inst.shared.stage
	if s.Why != "" && (s.Whole || inst.currentStep().op.class == ClassB) {
		return s.Why
	}
	return ""
}

// isDryRun reports whether the current step is only reported, not performed.
func (inst *ruleInstance) isDryRun() bool {
	return inst.rule.Observe || inst.reasonNotYetInForce() != ""
}
