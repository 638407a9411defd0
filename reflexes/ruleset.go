package reflexes

import "slices"

// ruleSet holds the current rules and their instances.
type ruleSet struct {
	list      []*ruleState
	instances map[instanceKey]*ruleInstance
}

// ruleState is a rule and the state that its instances share.
type ruleState struct {
	rule           *Rule
	spent          rateWindow
	wantedAt       Uptime // when the rule last tried to take a disruptive action on any target; unset if never
	wantedSince    Uptime // when the rule began trying to take a disruptive action; reset after a quiet minute
	announcedAt    Uptime // when other hosts were last told that the rule wants to act; unset if never
	loadedAt       Uptime // when this engine got the rule
	turn           crossHostActionQueue
	pace           *reactionPace // shared with the rule's earlier versions
	gone           bool
	disabledReason string // why this host cannot run the rule; "" if it can
	rollout        RuleRolloutState
}

type instanceKey struct {
	rule   string
	target Target
}

// stagingIDOfRule returns the ID of the named rule's staged rollout, or 0 if it has none.
func (rs *ruleSet) stagingIDOfRule(rule string) uint64 {
	for _, s := range rs.list {
		if s.rollout.ID != 0 && s.rule.Name == rule {
			return s.rollout.ID
		}
	}
	return 0
}

// stagingIDOfRecord returns the ID of the staged rollout of the rule that took a recorded action. It returns 0 if the rule
// has no such rollout, or has been changed or removed since.
func (rs *ruleSet) stagingIDOfRecord(r *JournalRecord) uint64 {
	i := slices.IndexFunc(rs.list, func(s *ruleState) bool { return s.rule.Name == r.Rule && s.rule.Hash == r.Hash })
	if i < 0 {
		return 0
	}
	return rs.list[i].rollout.ID
}
