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
	wantedAt       Boot // when an instance last wanted a disruptive action; unset if never
	wantedSince    Boot // since when the rule has wanted a disruptive action, ignoring breaks under a minute
	announcedAt    Boot // when the wish to act was last announced to other hosts; unset if never
	loadedAt       Boot // when this engine got the rule
	turn           turnState
	gone           bool
	disabledReason string // why this host cannot run the rule; "" if it can
	stage          Staging
}

type instanceKey struct {
	rule   string
	target Target
}

// stageOf returns the stage ID of the named rule.
func (rs *ruleSet) stageOf(rule string) uint64 {
	for _, s := range rs.list {
		if s.stage.ID != 0 && s.rule.Name == rule {
			return s.stage.ID
		}
	}
	return 0
}

// stageOfRecord returns the stage ID of the rule that made a record, or 0 if that version is
// gone or not staged.
func (rs *ruleSet) stageOfRecord(r *Record) uint64 {
	i := slices.IndexFunc(rs.list, func(s *ruleState) bool { return s.rule.Name == r.Rule && s.rule.Hash == r.Hash })
	if i < 0 {
		return 0
	}
	return rs.list[i].stage.ID
}
