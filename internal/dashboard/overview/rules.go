package overview

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// Rule is a declared reflex, with what it has done within Past. No host is asked for it; see RuleStates.
type Rule struct {
	Name     string         `json:"name"` // NAME or APP/NAME
	Level    troubles.Level `json:"level"`
	When     string         `json:"when"`
	Act      string         `json:"act"`
	Watches  string         `json:"watches"`            // such as "watches on h1 and h2"
	Stage    string         `json:"stage,omitempty"`    // where a new version of the rule is in force
	Outcomes []RuleLine     `json:"outcomes,omitempty"` // one for each outcome, the most urgent first
	Recent   []RuleLine     `json:"recent,omitempty"`   // the last events, the newest first
}

// RuleLine says what a rule has done on some hosts.
type RuleLine struct {
	Time   time.Time      `json:"time,omitzero"` // zero for a trouble that hosts report now
	Level  troubles.Level `json:"level"`
	Text   string         `json:"text"` // such as "acted on h2"
	Detail string         `json:"detail"`
}

func buildRules(in Input) (out []Rule) {
	if len(in.Rules) == 0 {
		return nil
	}
	watchers, stuck := hostsByApp(in), stuckRules(in.Hosts)
	for _, declared := range in.Rules {
		r := Rule{
			Name: admit.RuleName(declared.Name, declared.App), Level: troubles.Well, When: declared.When, Act: strings.Join(declared.Act, ", "),
			Watches: describeWatchers(declared, watchers), Stage: declared.Stage,
		}
		if declared.Declared.For != 0 {
			r.When += " for " + declared.Declared.For.String()
		}

		// A block may last for longer than the events reach back. The hosts then still report it.
		r.Outcomes, r.Recent = in.RuleLog.describe(r.Name)
		if line, ok := stuck[r.Name]; ok && (len(r.Outcomes) == 0 || r.Outcomes[0].Level != troubles.Warning) {
			r.Outcomes = slices.Insert(r.Outcomes, 0, line)
		}
		if len(r.Outcomes) > 0 {
			r.Level = r.Outcomes[0].Level
		}
		out = append(out, r)
	}
	slices.SortFunc(out, func(a, b Rule) int { return cmp.Or(a.Level.Compare(b.Level), phrase.CompareNames(a.Name, b.Name)) })
	return out
}

// hostsByApp returns the running hosts that have a copy of each app. The key "" has all running hosts.
func hostsByApp(in Input) map[string][]string {
	byApp, runs := map[string][]string{}, map[string]bool{}
	for _, h := range in.Hosts {
		if h.Status == hostAlive || h.Status == hostSuspect {
			byApp[""], runs[h.Name] = append(byApp[""], h.Name), true
		}
	}
	for _, st := range in.Apps {
		for _, c := range st.Copies {
			if runs[c.Host] {
				byApp[st.App] = append(byApp[st.App], c.Host)
			}
		}
	}
	for app, hosts := range byApp {
		slices.SortFunc(hosts, phrase.CompareNames)
		byApp[app] = slices.Compact(hosts)
	}
	return byApp
}

func describeWatchers(r api.Reflex, hostsByApp map[string][]string) string {
	app, verb := r.App, "watches"
	if scope, name, _ := strings.Cut(r.Scope, ":"); app == "" && name != "*" && (scope == reflexes.ScopeCopy.String() || scope == reflexes.ScopeApp.String()) {
		app = name
	}
	if r.Mode == intent.ModeObserve {
		verb = "only observes"
	}
	switch hosts := hostsByApp[app]; {
	case len(hosts) == 0:
		return verb + " on no host"
	case len(hosts) > phrase.MaxListed:
		return verb + " on " + phrase.Count(len(hosts), "host", "hosts")
	default:
		return verb + " on " + phrase.List(hosts)
	}
}

// stuckRules returns a line for each rule that hosts report as blocked, or as having given up.
func stuckRules(hosts []api.Host) map[string]RuleLine {
	where, lines := map[string][]string{}, map[string]RuleLine{}
	for _, h := range hosts {
		for _, t := range h.Reflexes {
			rule := admit.RuleName(t.Reflex, t.App)
			isStuck := t.State == reflexes.TroubleBlocked || t.State == reflexes.TroubleGaveUp || t.State == reflexes.TroubleCommonCause
			if isStuck && h.Status != hostFailed && !slices.Contains(where[rule], h.Name) {
				where[rule] = append(where[rule], h.Name)
				lines[rule] = RuleLine{Level: troubles.Warning, Text: "is blocked on " + phrase.List(where[rule]), Detail: t.Why}
			}
		}
	}
	return lines
}
