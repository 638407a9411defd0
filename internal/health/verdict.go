package health

import (
	"cmp"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/phrase"
)

// Verdict is all that is wrong with a mesh at one moment.
type Verdict struct {
	// Troubles has each cause once, with its effects. The worst comes first.
	Troubles []Trouble
	// All has causes and effects alike, each with its own level. The worst comes first.
	All []Trouble

	finder
	byApp, byHost map[string][]Trouble
	unreachable   []Trouble // keep users from every app with a route
}

// finder holds the input of the detectors.
type finder struct {
	in   Input
	now  time.Time
	down map[string]*topology.AppStatus // the apps that serve nothing
}

// Find returns the verdict on a mesh.
func Find(in Input, now time.Time) Verdict {
	v := Verdict{finder: finder{in, now, downApps(in.Apps)}, byApp: map[string][]Trouble{}, byHost: map[string][]Trouble{}}
	found := v.findings()
	slices.SortStableFunc(found, func(a, b finding) int { return rank(a.kind) - rank(b.kind) })
	causes := findCauses(found)
	v.All = make([]Trouble, len(found))
	for i, f := range found {
		v.All[i] = f.trouble(now)
	}
	effects := map[int][]Trouble{}
	for i, cause := range causes {
		if t := &v.All[i]; cause != i {
			if t.Cause = v.All[cause].Text; found[cause].kind == Maintenance && t.Level == Warning {
				t.Level = Notice // it ends by itself
			}
			effects[cause] = append(effects[cause], *t)
		}
	}
	v.Troubles = []Trouble{}
	for i, t := range v.All {
		if causes[i] == i {
			t.Effects = sorted(effects[i])
			t.Level = Worst(append([]Trouble{t}, t.Effects...))
			v.Troubles = append(v.Troubles, t)
			for _, host := range t.Hosts {
				v.byHost[host] = append(v.byHost[host], t)
			}
		}
	}
	v.Troubles, v.All = sorted(v.Troubles), sorted(v.All)
	v.index()
	return v
}

// findings runs all detectors. Without a leader, the mesh and its apps are not known.
func (f finder) findings() []finding {
	if fault := f.in.Fault; fault != nil && !fault.NoLeader {
		return []finding{{kind: AgentSilent, why: phrase.Sentence(fault.Error)}}
	}
	all := slices.Concat(f.maintenance(), f.lostHosts(), f.voters(), f.hostNotes(), f.cordons(), f.lowDisks(), f.powerCuts(), f.reflexes())
	if f.in.Fault != nil {
		return all
	}
	all = slices.Concat(all, f.noIngress(), f.unheldAddresses(), f.holds(), f.livePrograms(), f.chores(), f.notifies(), f.tokens(), f.connections())
	for _, st := range f.in.Apps {
		all = append(all, slices.Concat(f.copies(st), f.unselected(st), f.requests(st), f.certificates(st), f.lateData(st), f.notices(st))...)
		all = append(all, slices.Concat(f.unreached(st), f.outliers(st), f.crashes(st), f.failingJob(st), f.oldCertificates(st), f.dataDisks(st))...)
	}
	return all
}

// findCauses returns the index of the root cause of each finding, which may be its own.
func findCauses(found []finding) []int {
	type key struct {
		Kind
		subject
	}
	index, causes := map[key]int{}, make([]int, len(found))
	for i, f := range slices.Backward(found) {
		causes[i] = i
		for _, s := range f.subjects() {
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
		suspects := slices.Concat(f.suspects, hostSubjects(f.hosts...), []subject{{}})
		for _, kind := range f.row().Causes {
			for _, s := range suspects {
				if cause, ok := index[key{kind, s}]; ok && causes[i] == i && root(cause) != i { // apps may need each other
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

func sorted(list []Trouble) []Trouble {
	slices.SortStableFunc(list, func(a, b Trouble) int { return a.Level.Compare(b.Level) })
	return list
}

func (v *Verdict) index() {
	for _, t := range v.All {
		if t.App != "" {
			v.byApp[t.App] = append(v.byApp[t.App], t)
		}
		if t.Kind == NoIngress || t.Kind == AddressUnheld && t.Key == "address/"+v.ingressAddress() {
			v.unreachable = append(v.unreachable, t)
		}
		for _, host := range t.Hosts {
			if t.Cause != "" {
				v.byHost[host] = append(v.byHost[host], t)
			}
		}
	}
}

// Worst returns the most urgent level of some troubles.
func Worst(list []Trouble) Level {
	level := Well
	for _, t := range list {
		if t.Level.AtLeast(level) {
			level = t.Level
		}
	}
	return level
}

// OfApp returns the troubles of an app, with those of its routes and its data. The worst comes first.
func (v Verdict) OfApp(st topology.AppStatus) []Trouble { return v.OfApps([]topology.AppStatus{st}) }

// OfApps returns the troubles of some apps, each once. The worst comes first.
func (v Verdict) OfApps(apps []topology.AppStatus) []Trouble {
	list, routed := []Trouble{}, false
	for _, st := range apps {
		list, routed = append(list, v.byApp[st.App]...), routed || isRouted(st)
	}
	if routed {
		list = append(list, v.unreachable...)
	}
	return sorted(list)
}

func isRouted(st topology.AppStatus) bool {
	return len(st.Routes) > 0 && st.State != topology.AppStopped
}

// AppLevel returns how urgently an app needs a person. Notices leave it Well. Without a leader, it is
// the level of the app's copies.
func (v Verdict) AppLevel(st topology.AppStatus) Level {
	if v.in.Fault != nil {
		return copiesLevel(st)
	}
	return urgency(v.OfApp(st))
}

// OfHost returns the troubles of a host, with their effects. The worst comes first.
func (v Verdict) OfHost(name string) []Trouble { return sorted(slices.Clone(v.byHost[name])) }

// HostLevel is AppLevel for a host.
func (v Verdict) HostLevel(name string) Level { return urgency(v.byHost[name]) }

func urgency(list []Trouble) Level {
	if level := Worst(list); level.AtLeast(Warning) {
		return level
	}
	return Well
}

// Reason returns the line that lists of apps show beside the state of an app.
func (v Verdict) Reason(st topology.AppStatus) string {
	needs, own := v.Needs(st), ownReason(st)
	if list := v.OfApp(st); copiesLevel(st) == Well && urgency(list) != Well && (own == "" || list[0].Level == Critical) {
		own = phrase.Sentences(list[0].Text, list[0].Why)
	}
	if needs == "" || own == "" {
		return needs + own
	}
	return needs + "; " + own
}

// ownReason returns the reason of a halted rollout, or else that of the first unready copy. For a
// steady job it says how the last run ended, and when the next is due.
func ownReason(st topology.AppStatus) string {
	switch st.State {
	case topology.AppStopped:
		return ""
	case topology.AppSteady, topology.AppHeld:
		return cmp.Or(st.Why, liveReason(st.Live))
	}
	for _, c := range st.Copies {
		if !c.Ready && !c.Done && c.Why != "" {
			return topology.CopyReason(c.ID, c.Host, c.Why)
		}
	}
	return st.Why
}
