package reflexes

// muteKey identifies what is muted: a rule, a target, or everything if neither is set. Mutes for a deploy have separate
// keys, so that the end of a deploy does not end an operator's mute.
type muteKey struct {
	rule      string
	target    Target
	deploying bool
}

type actionMute struct {
	until  Uptime
	reason Reason // ReasonMuted or ReasonDeploying
}

// muteTable holds the periods in which rules may not act, because of maintenance or a deploy. Some entries may have expired.
type muteTable map[muteKey]actionMute

// Mute suppresses actions until the given time. Pass a target to mute all actions on it, a rule name to mute that rule, or
// neither to mute everything. Muting an app also mutes its copies, and muting the host mutes everything. A time in the past
// ends the mute.
func (e *Engine) Mute(now Uptime, rule string, t Target, until Uptime, isForDeploy bool) {
	now = e.advanceClock(now)
	if t == Host() {
		t = Target{}
	}
	m := actionMute{until: until, reason: ReasonMuted}
	if isForDeploy {
		m.reason = ReasonDeploying
	}

	e.safeguards.mutes[muteKey{rule, t, isForDeploy}] = m
	for k, m := range e.safeguards.mutes {
		if m.until <= now {
			delete(e.safeguards.mutes, k)
		}
	}

	for _, inst := range e.rules.instances {
		if inst.wantsToAct() && inst.proposalID == 0 {
			inst.retryAt = min(inst.retryAt, now)
			e.agenda.queueEvaluation(inst)
		}
	}
	e.evaluate(now)
}

// findActiveMute checks whether a rule's action on t is muted. It returns the reason for the mute and its end time, or ReasonNone.
func (mt muteTable) findActiveMute(now Uptime, inst *ruleInstance, t Target) (Reason, Uptime) {
	if len(mt) == 0 {
		return ReasonNone, 0
	}
	var found actionMute
	consider := func(rule string, t Target) {
		for _, deploying := range [2]bool{false, true} {
			if deploying && inst.currentStep().stopsExitedCopy {
				continue // a program that refuses its settings exits at its start
			}
			if m, ok := mt[muteKey{rule, t, deploying}]; ok && m.until > now && m.until > found.until {
				found = m
			}
		}
	}

	consider("", Target{})
	consider(inst.rule.Name, Target{})
	for _, x := range [2]Target{t, inst.target} {
		consider("", x)
		switch x.Scope {
		case ScopeCopy:
			consider("", Target{ScopeApp, x.app()})
		case ScopeApp: // an action on an app affects each of its copies
			for k := range mt {
				if k.target.Scope == ScopeCopy && k.target.app() == x.Name {
					consider("", k.target)
				}
			}
		}
	}
	return found.reason, found.until
}

// restore loads the mutes of a snapshot. Adding shift to the snapshot's times puts them on this boot's clock.
func (mt muteTable) restore(mutes []muteSnapshot, shift Uptime) {
	for _, m := range mutes {
		if m.Why != ReasonDeploying {
			m.Why = ReasonMuted
		}
		mt[muteKey{m.Rule, m.Target, m.Why == ReasonDeploying}] = actionMute{m.Until + shift, m.Why}
	}
}
