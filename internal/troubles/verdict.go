package troubles

import (
	"cmp"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
)

// Verdict holds all troubles of a mesh at one moment.
type Verdict struct {
	// Troubles lists each root cause once, with its effects nested in it. The worst comes first.
	Troubles []Trouble
	// All lists causes and effects alike, each with its own level. The worst comes first.
	All []Trouble

	troubleFinder
	byApp, byHost   map[string][]Trouble
	ingressTroubles []Trouble // the ingress troubles, which affect every app with a route
}

// troubleFinder holds a snapshot of the mesh's state. Each of its find methods checks that snapshot for one class of trouble.
type troubleFinder struct {
	input Input
	now   time.Time
	down  map[string]*topology.AppStatus // the apps that are down or stopped, by name
}

// Diagnose detects all troubles of a mesh, and groups them by root cause.
func Diagnose(input Input, now time.Time) Verdict {
	v := Verdict{troubleFinder: troubleFinder{input, now, downApps(input.Apps)}, byApp: map[string][]Trouble{}, byHost: map[string][]Trouble{}}
	found := v.findAll()
	slices.SortStableFunc(found, func(a, b finding) int { return tableIndex(a.kind) - tableIndex(b.kind) })
	causes := findCauses(found)

	v.All = make([]Trouble, len(found))
	for i, f := range found {
		if v.All[i] = f.renderForUser(now); f.copy != "" && !v.hasCopy(f.app, f.copy) {
			v.All[i].Copy = ""
		}
	}

	// Attach each effect to its root cause.
	effects := map[int][]Trouble{}
	for i, cause := range causes {
		if t := &v.All[i]; cause != i {
			if t.Cause = v.All[cause].Text; found[cause].kind == Maintenance && t.Level == Warning {
				t.Level = Notice // a warning caused by maintenance ends by itself
			}
			effects[cause] = append(effects[cause], *t)
		}
	}

	// A root cause is as urgent as its worst effect.
	v.Troubles = []Trouble{}
	for i, t := range v.All {
		if causes[i] == i {
			t.Effects = sortByLevel(effects[i])
			t.Level = Worst(append([]Trouble{t}, t.Effects...))
			v.Troubles = append(v.Troubles, t)
			for _, host := range t.Hosts {
				v.byHost[host] = append(v.byHost[host], t)
			}
		}
	}

	v.Troubles, v.All = sortByLevel(v.Troubles), sortByLevel(v.All)
	v.buildIndexes()
	return v
}

// hasCopy reports whether a copy exists. A trouble can outlast the copy that has caused it.
func (f troubleFinder) hasCopy(app, id string) bool {
	i := slices.IndexFunc(f.input.Apps, func(st topology.AppStatus) bool { return st.App == app })
	return i >= 0 && slices.ContainsFunc(f.input.Apps[i].Copies, func(c topology.CopyStatus) bool { return c.ID == id })
}

// findAll runs all detectors. Without a leader it runs only those for hosts, because the state of the mesh and its apps
// is unknown.
func (f troubleFinder) findAll() []finding {
	if fault := f.input.Fault; fault != nil && !fault.NoLeader {
		return []finding{{kind: AgentSilent, why: phrase.FormatAsSentence(fault.Error)}}
	}
	all := slices.Concat(f.findMaintenance(), f.findLostHosts(), f.findVoterTroubles(),
		f.findHostWarnings(), f.findCordons(), f.findLowDisks(), f.findPowerCuts(), f.findReflexTroubles())
	if f.input.Fault != nil {
		return all
	}
	all = slices.Concat(all, f.findNoIngress(), f.findUnassignedFloatingIPs(), f.findSuspendedAutomation(), f.findPausedOrBlockedPrograms(),
		f.findLateBackupMaintenance(), f.findUnsavedSecrets(), f.findFailingWebhooks(), f.findExpiringTokens(), f.findUnconfinedTokens(),
		f.findConnectionLimits())
	for _, st := range f.input.Apps {
		all = append(all, slices.Concat(f.findCopyTroubles(st), f.findPortsWithoutBackend(st), f.findFailingRequests(st),
			f.findCertificateTroubles(st), f.findDataTroubles(st), f.findLowSeverityIssues(st), findKeptOpen(st))...)
		all = append(all, slices.Concat(f.findUnreachable(st), f.findEjectedCopies(st), f.findCrashLoops(st),
			f.findQuorumOnOneHost(st), f.findFailingJob(st), f.findStaleAppCertificates(st), f.findUnwritableData(st))...)
	}
	return all
}

// findCauses returns, for each finding, the index of its root cause. A finding with no other cause gets its own index.
func findCauses(found []finding) []int {
	type key struct {
		Kind
		resourceRef
	}
	index, causes := map[key]int{}, make([]int, len(found))
	for i, f := range slices.Backward(found) {
		causes[i] = i
		for _, s := range f.affectedResources() {
			index[key{f.kind, s}] = i
		}
	}

	root := func(i int) int {
		for causes[i] != i {
			i = causes[i]
		}
		return i
	}

	for i, f := range found {
		suspects := slices.Concat(f.suspects, hostRefs(f.hosts...), []resourceRef{{}})
		for _, kind := range f.definition().Causes {
			for _, s := range suspects {
				if cause, ok := index[key{kind, s}]; ok && causes[i] == i && root(cause) != i { // the root check prevents a cycle, since apps may depend on each other
					causes[i] = cause
				}
			}
		}
	}

	for i := range causes {
		causes[i] = root(i)
	}
	return causes
}

func sortByLevel(list []Trouble) []Trouble {
	slices.SortStableFunc(list, func(a, b Trouble) int { return a.Level.Compare(b.Level) })
	return list
}

func (v *Verdict) buildIndexes() {
	for _, t := range v.All {
		if t.App != "" {
			v.byApp[t.App] = append(v.byApp[t.App], t)
		}
		if t.Kind == NoIngress || t.Kind == AddressUnheld && t.Key == "address/"+v.ingressAddress() {
			v.ingressTroubles = append(v.ingressTroubles, t)
		}
		for _, host := range t.Hosts {
			if t.Cause != "" {
				v.byHost[host] = append(v.byHost[host], t)
			}
		}
	}
}

// Worst returns the highest severity in a list of troubles, or Well if the list is empty.
func Worst(list []Trouble) Level {
	level := Well
	for _, t := range list {
		if t.Level.AtLeast(level) {
			level = t.Level
		}
	}
	return level
}

// TroublesOfApp returns the troubles of an app, with those of its routes and its data. The worst comes first.
func (v Verdict) TroublesOfApp(st topology.AppStatus) []Trouble {
	return v.TroublesOfApps([]topology.AppStatus{st})
}

// TroublesOfApps returns the troubles of some apps, each once. The worst comes first.
func (v Verdict) TroublesOfApps(apps []topology.AppStatus) []Trouble {
	list, routed := []Trouble{}, false
	for _, st := range apps {
		list, routed = append(list, v.byApp[st.App]...), routed || isRouted(st)
	}
	if routed {
		list = append(list, v.ingressTroubles...)
	}
	return sortByLevel(list)
}

func isRouted(st topology.AppStatus) bool {
	return len(st.Routes) > 0 && st.State != topology.AppStopped
}

// WorstSeverityOfApp returns the severity of an app's worst trouble: Critical, Warning or Well. Informational messages do not count.
// If the leader is unreachable, only the state of the app's copies is considered.
func (v Verdict) WorstSeverityOfApp(st topology.AppStatus) Level {
	if v.input.Fault != nil {
		return troubleLevelFromCopies(st)
	}
	return worstActionableSeverity(v.TroublesOfApp(st))
}

// TroublesOfHost returns the troubles of a host, the worst first. Each root cause includes the follow-on troubles that it has
// caused.
func (v Verdict) TroublesOfHost(name string) []Trouble {
	return sortByLevel(slices.Clone(v.byHost[name]))
}

// WorstSeverityOfHost returns the severity of a host's worst trouble: Critical, Warning or Well. Informational messages do not count.
func (v Verdict) WorstSeverityOfHost(name string) Level {
	return worstActionableSeverity(v.byHost[name])
}

func worstActionableSeverity(list []Trouble) Level {
	if level := Worst(list); level.AtLeast(Warning) {
		return level
	}
	return Well
}

// Reason returns the explanation that a list of apps shows beside the state of an app.
func (v Verdict) Reason(st topology.AppStatus) string {
	needs, reason := v.DescribeDownDependencies(st), appStateReason(st)
	if list := v.TroublesOfApp(st); troubleLevelFromCopies(st) == Well && worstActionableSeverity(list) != Well && (reason == "" || list[0].Level == Critical) {
		reason = phrase.JoinSentences(list[0].Text, list[0].Why)
	}
	if needs == "" || reason == "" {
		return needs + reason
	}
	return needs + "; " + reason
}

// appStateReason explains an app's state: why its rollout is halted, or else why its first unready copy is not ready. For a
// healthy job, it says how the last run ended and when the next is due.
func appStateReason(st topology.AppStatus) string {
	switch st.State {
	case topology.AppStopped:
		return st.Why
	case topology.AppSteady, topology.AppHeld:
		return cmp.Or(st.Why, liveProgramStatusText(st.Live))
	}
	for _, c := range st.Copies {
		if !c.Ready && !c.Done && c.Why != "" {
			return state.FormatCopyProblem(c.ID, c.Host, c.Why)
		}
	}
	return st.Why
}
