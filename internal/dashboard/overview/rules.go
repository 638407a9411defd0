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

// Rule is a declared reflex, with its outcomes within Past. RuleStates has its present state on each host.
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
	hosts, stuck := hostsByApp(in), stuckRules(in.Hosts)
	for _, declared := range in.Rules {
		name := admit.RuleName(declared.Name, declared.App)
		watchers := watchersOf(declared, hosts, stuck[name])
		r := Rule{
			Name: name, Level: troubles.Well, When: declared.When, Act: strings.Join(declared.Act, ", "),
			Watches: describeWatchers(declared, watchers), Stage: declared.Stage,
		}
		if declared.Declared.For != 0 {
			r.When += " for " + declared.Declared.For.String()
		}

		// A rule outside of any app goes to every host, including those that lack its target.
		r.Outcomes, r.Recent = in.RuleLog.describe(r.Name)
		r.Outcomes = append(stuck[name].lines(declared.App == "" && len(watchers) > 0), r.Outcomes...)
		slices.SortStableFunc(r.Outcomes, func(a, b RuleLine) int { return a.Level.Compare(b.Level) })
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

// watchersOf returns the hosts that have a rule and can work with it.
func watchersOf(r api.Reflex, hostsByApp map[string][]string, stuck stuckRule) []string {
	app := r.App
	if scope, name, _ := strings.Cut(r.Scope, ":"); app == "" && name != "*" && (scope == reflexes.ScopeCopy.String() || scope == reflexes.ScopeApp.String()) {
		app = name
	}
	return slices.DeleteFunc(slices.Clone(hostsByApp[app]), func(host string) bool { return slices.Contains(stuck[RuleCannotWork].names, host) })
}

func describeWatchers(r api.Reflex, hosts []string) string {
	verb := "watches"
	if r.Mode == intent.ModeObserve {
		verb = "only observes"
	}
	switch {
	case len(hosts) == 0:
		return verb + " on no host"
	case len(hosts) > phrase.MaxListed:
		return verb + " on " + phrase.Count(len(hosts), "host", "hosts")
	default:
		return verb + " on " + phrase.List(hosts)
	}
}

// stuckRule is what the hosts report now about a rule that cannot do its work.
type stuckRule map[RuleActivity]stuckHosts

// stuckHosts are the hosts on which a rule is stuck in the same way, with the reason of the last one.
type stuckHosts struct {
	names []string
	why   string
}

var activityOfTrouble = map[reflexes.TroubleState]RuleActivity{
	reflexes.TroubleBlocked: RuleIsBlocked, reflexes.TroubleGaveUp: RuleIsBlocked, reflexes.TroubleCommonCause: RuleIsBlocked,
	reflexes.TroubleUnable: RuleCannotWork, reflexes.TroubleBlind: RuleCannotDecide,
}

// stuckRules returns the stuck rules by name.
func stuckRules(hosts []api.Host) map[string]stuckRule {
	out := map[string]stuckRule{}
	for _, h := range hosts {
		for _, t := range h.Reflexes {
			rule := admit.RuleName(t.Reflex, t.App)
			activity, isStuck := activityOfTrouble[t.State]
			names := out[rule][activity].names
			if !isStuck || h.Status == hostFailed || slices.Contains(names, h.Name) {
				continue
			}
			if out[rule] == nil {
				out[rule] = stuckRule{}
			}
			out[rule][activity] = stuckHosts{append(names, h.Name), t.Why}
		}
	}
	return out
}

// lines returns one line for each way in which the rule is stuck. mayLackTarget says that it is normal if some hosts have
// nothing for the rule to watch.
func (s stuckRule) lines(mayLackTarget bool) (out []RuleLine) {
	for _, activity := range ruleActivities {
		if hosts, ok := s[activity]; ok {
			line := RuleLine{Level: troubles.Warning, Text: string(activity) + " on " + phrase.List(hosts.names), Detail: hosts.why}
			if activity == RuleCannotWork && mayLackTarget {
				line.Level = troubles.Notice
			}
			out = append(out, line)
		}
	}
	return out
}
