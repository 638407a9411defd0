package overview

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

// maxRuleEvents is how many of its last events a rule shows.
const maxRuleEvents = 8

// ruleOutcome is what a rule has done about a condition that held.
type ruleOutcome string

// The outcomes, as they stand before "on HOST".
const (
	outcomeActed    ruleOutcome = "acted"
	outcomeFailed   ruleOutcome = "failed"
	outcomeBlocked  ruleOutcome = "was blocked"
	outcomeObserved ruleOutcome = "would have acted"
	outcomeCleared  ruleOutcome = "cleared"
)

// RuleLog holds what the rules have done within Past. Events may arrive in any order, and more than once.
type RuleLog struct {
	byRule map[string]*ruleRecord
}

type ruleRecord struct {
	last   map[outcomeAt]ruleEvent // the last event of each outcome at each place
	recent []ruleEvent             // the newest first
}

// outcomeAt is an outcome for one target on one host.
type outcomeAt struct {
	outcome      ruleOutcome
	host, target string
}

type ruleEvent struct {
	outcomeAt
	id     string
	time   time.Time
	detail string // the action, the reason and the values
}

// NewRuleLog returns an empty RuleLog.
func NewRuleLog() *RuleLog { return &RuleLog{byRule: map[string]*ruleRecord{}} }

// Add records an event. It ignores those that are no outcome of a rule.
func (l *RuleLog) Add(e events.Event) {
	if !strings.HasPrefix(e.Kind(), "reflex.") {
		return
	}
	var rule string
	added := ruleEvent{id: e.ID, time: e.Time}
	set := func(name, app, target string, outcome ruleOutcome, detail string) {
		rule, added.outcomeAt, added.detail = admit.RuleName(name, app), outcomeAt{outcome, e.Host(), target}, detail
	}
	payload, _ := e.Payload() // nil after an error
	switch p := payload.(type) {
	case *events.ReflexFired:
		if p.Result == "ok" {
			set(p.Rule, p.App, p.Target, outcomeActed, describeAction(p.Action, p.Target, "", p.Facts))
		} else {
			set(p.Rule, p.App, p.Target, outcomeFailed, describeAction(p.Action, p.Target, p.Result, p.Facts))
		}
	case *events.ReflexSuppressed:
		set(p.Rule, p.App, p.Target, outcomeBlocked, describeAction(p.Action, p.Target, p.Reason, p.Facts))
	case *events.ReflexObserved:
		set(p.Rule, p.App, p.Target, outcomeObserved, describeAction(p.Action, p.Target, p.Reason, p.Facts))
	case *events.ReflexCleared:
		set(p.Rule, p.App, p.Target, outcomeCleared, "the condition has ended"+forTarget(p.Target))
	default:
		return
	}

	r := l.byRule[rule]
	if r == nil {
		r = &ruleRecord{last: map[outcomeAt]ruleEvent{}}
		l.byRule[rule] = r
	}
	if !added.time.Before(r.last[added.outcomeAt].time) {
		r.last[added.outcomeAt] = added
	}
	if !slices.ContainsFunc(r.recent, func(known ruleEvent) bool { return known.id == added.id }) {
		r.recent = append(r.recent, added)
		slices.SortFunc(r.recent, newestFirst)
		r.recent = r.recent[:min(len(r.recent), maxRuleEvents)]
	}
}

func newestFirst(a, b ruleEvent) int { return cmp.Or(b.time.Compare(a.time), cmp.Compare(b.id, a.id)) }

// Forget drops the events that are older than Past.
func (l *RuleLog) Forget(now time.Time) {
	isOld := func(e ruleEvent) bool { return now.Sub(e.time) > Past }
	for rule, r := range l.byRule {
		maps.DeleteFunc(r.last, func(_ outcomeAt, e ruleEvent) bool { return isOld(e) })
		if r.recent = slices.DeleteFunc(r.recent, isOld); len(r.last) == 0 {
			delete(l.byRule, rule)
		}
	}
}

// describe returns one line for each outcome of a rule with all its hosts, and the rule's last events. The log may be nil.
func (l *RuleLog) describe(rule string) (outcomes, recent []RuleLine) {
	if l == nil || l.byRule[rule] == nil {
		return nil, nil
	}
	r := l.byRule[rule]
	for _, outcome := range []ruleOutcome{outcomeFailed, outcomeBlocked, outcomeActed, outcomeObserved} {
		var found []ruleEvent
		for at, e := range r.last {
			if at.outcome == outcome && !r.isOver(e) {
				found = append(found, e)
			}
		}
		if len(found) > 0 {
			outcomes = append(outcomes, newRuleLine(found))
		}
	}
	for _, e := range r.recent {
		recent = append(recent, newRuleLine([]ruleEvent{e}))
	}
	return outcomes, recent
}

// isOver reports whether a failure or a block has ended, because the rule has acted since or its condition has ended.
func (r *ruleRecord) isOver(e ruleEvent) bool {
	followedBy := func(outcome ruleOutcome) bool { return r.last[outcomeAt{outcome, e.host, e.target}].time.After(e.time) }
	return (e.outcome == outcomeFailed || e.outcome == outcomeBlocked) && (followedBy(outcomeActed) || followedBy(outcomeCleared))
}

// newRuleLine names the hosts of events with the same outcome, and gives the details of the newest.
func newRuleLine(list []ruleEvent) RuleLine {
	var hosts []string
	for _, e := range list {
		hosts = append(hosts, e.host)
	}
	slices.SortFunc(hosts, phrase.CompareNames)
	hosts = slices.Compact(hosts)

	last := slices.MinFunc(list, newestFirst)
	line := RuleLine{Time: last.time, Level: troubles.Notice, Text: string(last.outcome) + " on " + phrase.List(hosts), Detail: last.detail}
	if len(hosts) > 1 {
		line.Detail = "last on " + last.host + ": " + line.Detail
	}
	switch last.outcome {
	case outcomeFailed, outcomeBlocked:
		line.Level = troubles.Warning
	case outcomeCleared:
		line.Level = troubles.Well
	}
	return line
}

// describeAction returns a text such as `restart() for copy:web/1: frozen (app.mem_bytes = 2.1 GiB)`.
func describeAction(action, target, reason string, facts map[string]json.RawMessage) string {
	text := cmp.Or(action, "its action") + forTarget(target)
	if reason != "" {
		text += ": " + reason
	}

	var values []string
	for _, name := range slices.Sorted(maps.Keys(facts)) {
		fact := api.ReflexFact{Var: name}
		_ = json.Unmarshal(facts[name], &fact.Value) // after an error, the value is unknown
		values = append(values, describeFact(fact))
	}
	if len(values) > 0 {
		text += " (" + strings.Join(values, ", ") + ")"
	}
	return text
}

func forTarget(target string) string {
	if isWholeHost(target) {
		return ""
	}
	return " for " + target
}
