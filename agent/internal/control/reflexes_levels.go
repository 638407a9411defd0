package control

import (
	"fmt"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

// olderAgentWarnings warns of the declared rules that hosts of the last release will not get.
func olderAgentWarnings(intents intent.Intents, st *state.State, obs state.Observations) (warnings []string) {
	var older []string
	for h := range st.EachHost() {
		if !obs.Hosts[h.Name].SupportsLevel(state.Level) {
			older = append(older, h.Name)
		}
	}
	if len(older) == 0 {
		return nil
	}

	filter := state.NewRuleFilter(state.MinLevel, withStoredSenses(st, intents.Senses))
	for _, rule := range admit.TrialOf(intents).Rules {
		if feature := filter.UnknownFeature(rule.Reflex); feature != "" {
			warnings = append(warnings, fmt.Sprintf("reflex %s has no effect on %s, where the agent is too old for %s; run ganglion upgrade",
				admit.RuleName(rule.Reflex.Name, rule.App), phrase.List(older), feature))
		}
	}
	return warnings
}

// splitTrialByLevel returns the part of a trial that an agent of the given level understands, and the results of the other
// rules.
func splitTrialByLevel(req peerapi.HostTrialRequest, level uint) (known peerapi.HostTrialRequest, withheld []api.RuleTrial) {
	filter := state.NewRuleFilter(level, req.Senses)
	known = req
	known.Senses = filter.KnownSenses()
	known.Rules = slices.DeleteFunc(slices.Clone(req.Rules), func(rule api.TrialRule) bool {
		feature := filter.UnknownFeature(rule.Reflex)
		if feature != "" {
			why := "the agent is too old for " + feature
			withheld = append(withheld, api.RuleTrial{
				Rule: admit.RuleName(rule.Reflex.Name, rule.App), Unable: why,
				Targets: []api.TargetTrial{{Target: "host", Verdict: api.VerdictNoTarget, Why: why}},
			})
		}
		return feature != ""
	})
	return known, withheld
}
