package state

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
)

// RuleFilter finds the reflexes and senses that an agent of a lower level would misread. Such an agent ignores the keys that
// it does not know, and so might act on a healthy host.
type RuleFilter struct {
	newer          featureIndex
	knownSenses    []intent.Sense
	featureOfSense map[string]string // of each other sense, by name
}

// NewRuleFilter returns the filter for an agent of the given level, in a mesh with the given senses.
func NewRuleFilter(level uint, senses []intent.Sense) RuleFilter {
	filter := RuleFilter{newer: indexFeatures(features, func(f Feature) bool { return f.Level > level }), featureOfSense: map[string]string{}}
	for _, sense := range senses {
		if f, _, used := filter.newer.firstUsedBy(sense); used {
			filter.featureOfSense[sense.Name] = f.Name
		} else {
			filter.knownSenses = append(filter.knownSenses, sense)
		}
	}
	return filter
}

// KnownSenses returns the senses that the agent understands.
func (filter RuleFilter) KnownSenses() []intent.Sense { return filter.knownSenses }

// UnknownFeature returns the name of a feature that the agent lacks, and that a rule or one of its senses uses, or "".
func (filter RuleFilter) UnknownFeature(rule intent.Reflex) string {
	if f, _, used := filter.newer.firstUsedBy(rule); used {
		return f.Name
	}
	if len(filter.featureOfSense) == 0 {
		return ""
	}
	for _, sense := range SensesOfRule(rule) {
		if feature := filter.featureOfSense[sense]; feature != "" {
			return feature
		}
	}
	return ""
}

func (filter RuleFilter) knownRules(rules []intent.Reflex) []intent.Reflex {
	return slices.DeleteFunc(slices.Clone(rules), func(r intent.Reflex) bool { return filter.UnknownFeature(r) != "" })
}

// NewerRules holds the complete rules of assignments, in a field that agents below Level do not read.
type NewerRules struct {
	Level    uint              `json:"level"`
	Senses   []intent.Sense    `json:"senses,omitempty"`
	Reflexes []intent.Reflex   `json:"reflexes,omitempty"`
	Stages   []RuleStage       `json:"stages,omitempty"`
	OfCopies [][]intent.Reflex `json:"of_copies,omitempty"` // for each of HostAssignments.Assignments
}

// HideNewerRules returns the assignments as they are sent and stored. An agent at the floor finds only the reflexes and senses
// in them that it understands. So no sender needs to know the host's release, which may change while the assignments are on
// its disk.
func (h HostAssignments) HideNewerRules() HostAssignments {
	count := h.CountRulesAndSenses()
	if count == 0 {
		return h
	}

	filter := NewRuleFilter(MinLevel, h.Senses)
	out := h
	out.NewerRules = &NewerRules{Level: Level, Senses: h.Senses, Reflexes: h.Reflexes, Stages: h.Stages}
	out.Senses, out.Reflexes = filter.KnownSenses(), filter.knownRules(h.Reflexes)
	out.Assignments, out.Stages = slices.Clone(h.Assignments), slices.Clone(h.Stages)
	for i, a := range h.Assignments {
		out.NewerRules.OfCopies = append(out.NewerRules.OfCopies, a.Spec.Reflexes)
		out.Assignments[i].Spec.Reflexes = filter.knownRules(a.Spec.Reflexes)
	}
	for i, stage := range h.Stages {
		if stage.Former != nil && filter.UnknownFeature(*stage.Former) != "" {
			out.Stages[i].Former = nil
		}
	}

	if out.CountRulesAndSenses() == count {
		return h
	}
	return out
}

// RevealNewerRules undoes HideNewerRules, unless a later release has hidden the rules.
func (h HostAssignments) RevealNewerRules() HostAssignments {
	all := h.NewerRules
	if h.NewerRules = nil; all == nil || all.Level > Level || len(all.OfCopies) != len(h.Assignments) {
		return h
	}
	h.Senses, h.Reflexes, h.Stages, h.Assignments = all.Senses, all.Reflexes, all.Stages, slices.Clone(h.Assignments)
	for i, rules := range all.OfCopies {
		h.Assignments[i].Spec.Reflexes = rules
	}
	return h
}

// CountRulesAndSenses returns the number of senses and reflexes, with those of each copy and the former versions in stages.
func (h HostAssignments) CountRulesAndSenses() int {
	count := len(h.Senses) + len(h.Reflexes)
	for _, a := range h.Assignments {
		count += len(a.Spec.Reflexes)
	}
	for _, stage := range h.Stages {
		if stage.Former != nil {
			count++
		}
	}
	return count
}
