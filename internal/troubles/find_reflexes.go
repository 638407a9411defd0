package troubles

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// reflexTroubleOnHost is a trouble reported by an automation rule, together with the host on which it occurred.
type reflexTroubleOnHost struct {
	api.ReflexTrouble
	host string
}

// ReflexTroubles returns the troubles that the given hosts report for their automation rules, the worst first.
func ReflexTroubles(hosts []api.Host, now time.Time) (troubles []Trouble) {
	for _, found := range (troubleFinder{input: Input{Hosts: hosts}, now: now}).findReflexTroubles() {
		// Skip "the rule cannot work" findings. Deciding that takes the reports of all hosts, and the caller may have passed
		// only some.
		if found.kind != ReflexUnable {
			troubles = append(troubles, found.renderForUser(now))
		}
	}
	return sortByLevel(troubles)
}

// findReflexTroubles finds the reflexes that need a person's attention, one finding for each rule across all hosts.
func (f troubleFinder) findReflexTroubles() (out []finding) {
	byRule, up := map[string][]reflexTroubleOnHost{}, 0
	for _, h := range f.input.Hosts {
		if isFailedAndSilent(h) {
			continue
		}
		up++
		for _, t := range h.Reflexes {
			rule := admit.RuleName(t.Reflex, t.App)
			byRule[rule] = append(byRule[rule], reflexTroubleOnHost{t, h.Name})
		}
	}

	for _, rule := range slices.Sorted(maps.Keys(byRule)) {
		list := byRule[rule]
		// A rule outside of any app is sent to every host, including hosts for which it makes no sense. Those hosts report
		// the rule as unusable. Ignore such reports unless every host sends one.
		able := slices.DeleteFunc(slices.Clone(list), func(t reflexTroubleOnHost) bool { return t.State == reflexes.TroubleUnable })
		if list[0].App == "" && (len(able) > 0 || len(list) < up) {
			list = able
		}
		if len(list) > 0 {
			out = append(out, mergeRuleTroubles(rule, list))
		}
	}
	return out
}

// mergeRuleTroubles merges the troubles that several hosts report for one automation rule into one finding. The most severe
// trouble determines the finding's kind. Its text lists each reason with the affected hosts.
func mergeRuleTroubles(rule string, list []reflexTroubleOnHost) finding {
	slices.SortStableFunc(list, func(a, b reflexTroubleOnHost) int {
		return tableIndex(classifyRuleTrouble(a.ReflexTrouble)) - tableIndex(classifyRuleTrouble(b.ReflexTrouble))
	})
	found := finding{kind: classifyRuleTrouble(list[0].ReflexTrouble), detail: rule, app: appAffectedByRule(list[0].ReflexTrouble)}

	var texts []string
	subjects := map[string][]string{} // maps each message to the places it applies to, such as "copy:web/2 on h1"
	for _, t := range list {
		found.hosts = append(found.hosts, t.host)
		text := describeRuleTrouble(t.ReflexTrouble)
		if subjects[text] == nil {
			texts = append(texts, text)
		}
		subjects[text] = append(subjects[text], describeTargetAndHost(t))
	}
	for _, text := range texts[:min(len(texts), phrase.MaxListed)] {
		found.why = phrase.JoinSentences(found.why, phrase.List(subjects[text])+": "+text+".")
	}

	slices.Sort(found.hosts)
	found.hosts = slices.Compact(found.hosts)
	return found
}

// classifyRuleTrouble classifies a trouble reported by an automation rule, which determines how severe it is. The rule's author can
// set the severity in emit(). A rule that is stuck counts as at least a warning.
func classifyRuleTrouble(t api.ReflexTrouble) Kind {
	switch {
	case t.State == reflexes.TroubleGaveUp && t.Severity != intent.SeverityWarning:
		return ReflexGaveUp
	case t.State == reflexes.TroubleCommonCause && t.Severity != intent.SeverityWarning:
		return ReflexCommonCause
	case t.Severity == intent.SeverityCritical:
		return ReflexCritical
	case t.Severity == intent.SeverityWarning:
		return ReflexWarning
	case t.State == reflexes.TroubleEmitted:
		return ReflexNotice
	case t.State == reflexes.TroubleFailed:
		return ReflexFailed
	case t.State == reflexes.TroubleTakenBack:
		return ReflexTakenBack
	case t.State == reflexes.TroubleBlind:
		return ReflexBlind
	case t.State == reflexes.TroubleUnable:
		return ReflexUnable
	}
	return ReflexBlocked
}

func describeRuleTrouble(t api.ReflexTrouble) string {
	switch t.State {
	case reflexes.TroubleEmitted:
		return t.Emit + " (" + t.Why + ")"
	case reflexes.TroubleCommonCause:
		return "stopped, because " + t.Why
	}
	return t.Why
}

// describeTargetAndHost names a target and its host, as in "copy:web/2 on h1".
func describeTargetAndHost(t reflexTroubleOnHost) string {
	if t.Target == "" || t.Target == reflexes.Host().String() || t.State == reflexes.TroubleUnable {
		return t.host
	}
	return t.Target + " on " + t.host
}

// appAffectedByRule returns the app to which a rule's trouble is attributed. That is the app that declares the rule, or else the
// app that the rule watches. It returns "" if there is neither.
func appAffectedByRule(t api.ReflexTrouble) string {
	target, _ := reflexes.ParseTarget(t.Target) // an invalid target gets an empty scope, so t.App is returned
	if t.App != "" || target.Scope != reflexes.ScopeCopy && target.Scope != reflexes.ScopeApp {
		return t.App
	}
	app, _, _ := strings.Cut(target.Name, "/")
	return app
}
