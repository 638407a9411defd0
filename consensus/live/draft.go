package live

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// removedCount is the pseudo-count for an app that the program wants removed.
const removedCount = -1

// countHistory lists the copy counts that were requested for an app while its scale-down is delayed, oldest first. It is
// cleared when the request to scale down is withdrawn.
type countHistory []wantedCount

type wantedCount struct {
	since time.Time
	count int
}

// withCount returns the history with a newly requested copy count appended. It drops entries that were superseded before the
// start of the window.
func (w countHistory) withCount(count int, now time.Time, span time.Duration) countHistory {
	if len(w) == 0 || w[len(w)-1].count != count {
		w = append(slices.Clip(w), wantedCount{now, count})
	}
	for len(w) > 1 && now.Sub(w[1].since) >= span {
		w = w[1:]
	}
	return w
}

func (w countHistory) highest() int {
	return slices.MaxFunc(w, func(a, b wantedCount) int { return cmp.Compare(a.count, b.count) }).count
}

// draft takes the declarations that a user's program has generated, and works out which changes the safety limits allow now.
type draft struct {
	Input
	governor *Governor
	approved bool
	now      time.Time

	removalAllowance int  // copies that this change may still remove
	endsTooMany      bool // the apps to be removed or scaled to 0 have more copies than MaxRemoved allows

	before, after intent.Intents // old and new specs of the declarations that may change
	target        intent.Intents // everything that the user's program will manage after this change
	wantedCounts  map[string]countHistory
	holds         []topology.Hold
	awaitedCounts []topology.Hold // apps whose scale-down is delayed; Why holds the wanted count as text
	lowersCount   bool
}

func newDraft(in Input, g *Governor, approved bool, now time.Time) *draft {
	in.Intents = topology.SecretsOf(in.State).Bind(in.State.ExplicitDays(in.Intents))
	return &draft{Input: in, governor: g, approved: approved, now: now, wantedCounts: map[string]countHistory{}}
}

func (d *draft) addHold(kind topology.HoldKind, app, format string, args ...any) {
	d.holds = append(d.holds, topology.Hold{Kind: kind, App: app, Why: fmt.Sprintf(format, args...)})
}

// copiesStoppedByRemoving returns the number of copies that the removal of an app ends.
func (d *draft) copiesStoppedByRemoving(a topology.App) int {
	if a.Spec.PerHost {
		return len(d.State.PlacementsOf(a.Spec.Name))
	}
	return a.Spec.Copies()
}

// decideApps decides which of the requested app changes are applied now. One change may remove only a limited share of all
// copies. Apps that are deleted or scaled to zero draw on this limit first, because they cannot be reduced in steps.
func (d *draft) decideApps() {
	wanted := map[string]*intent.App{}
	for i, spec := range d.Intents.Apps {
		wanted[spec.Name] = &d.Intents.Apps[i]
	}

	var ending, others []topology.App
	var all, ends int
	for _, a := range d.State.Apps() {
		next := wanted[a.Spec.Name]
		if a.Set != d.Program.Set && next == nil {
			continue
		}
		all += d.copiesStoppedByRemoving(a)
		if next == nil && !d.Partial || next != nil && next.Kind() == intent.KindReplicated && next.Copies() == 0 {
			ending, ends = append(ending, a), ends+d.copiesStoppedByRemoving(a)
		} else {
			others = append(others, a)
		}
	}

	d.removalAllowance = all * d.Program.Limits.MaxRemoved / 100
	d.endsTooMany, d.removalAllowance = ends > d.removalAllowance, max(d.removalAllowance, 1)
	for _, a := range slices.Concat(ending, others) {
		next := d.decideApp(a, wanted[a.Spec.Name])
		if next != nil {
			d.target.Apps = append(d.target.Apps, *next)
		}
		if next == nil || !reflect.DeepEqual(a.Spec, *next) {
			d.before.Apps = append(d.before.Apps, a.Spec)
			if next != nil {
				d.after.Apps = append(d.after.Apps, *next)
			}
		}
	}

	for _, spec := range d.Intents.Apps {
		if _, exists := d.State.App(spec.Name); !exists {
			d.target.Apps, d.after.Apps = append(d.target.Apps, spec), append(d.after.Apps, spec)
		}
	}
}

// decideApp returns the spec that an existing app gets now, or nil if the app is deleted now. The requested spec is nil if
// the user's program no longer declares the app.
func (d *draft) decideApp(a topology.App, wanted *intent.App) *intent.App {
	name, keep := a.Spec.Name, &a.Spec
	if wanted == nil && d.Partial {
		return keep
	}
	var next intent.App
	if wanted != nil {
		if next = withStoredSecretVersions(*wanted, a.Spec); reflect.DeepEqual(next, a.Spec) || len(intent.Diff(intentsOf(a.Spec), intentsOf(next))) == 0 {
			return keep
		}
	}

	switch {
	case d.Obs.Freeze.Covers(name):
		d.addHold(topology.HoldFrozen, name, "app %s is frozen", name)
		return keep
	case wanted == nil && d.decideLowerCount(a, removedCount) == removedCount:
		return nil
	case wanted == nil:
		return keep
	}

	version := d.State.VersionOf(next)
	if why, ok := wasRolledBack(a, version, d.Program.Applied); ok && !d.Rehearsal {
		d.addHold(topology.HoldRolledBack, name, "version %s of %s was rolled back (%s), and is not tried again until the program is applied again", version, name, why)
		count := next.Count
		if next, version = a.Spec, a.Version; next.Kind() == wanted.Kind() {
			next.Count = count
		}
	}
	if version == a.Version && a.TriesAgain() {
		d.addHold(topology.HoldRolledBack, name, "version %s of %s has failed, and a change would try it again; declare another version, or roll it back", version, name)
		return keep
	}

	if why := describeDestructiveChange(a, next); why != "" && !d.approved {
		d.addHold(topology.HoldApproval, name, "%s", why)
		return keep
	}
	if next.Kind() == a.Spec.Kind() && next.Copies() < a.Spec.Copies() {
		next.Count = new(d.decideLowerCount(a, next.Copies()))
	}
	return &next
}

func intentsOf(a intent.App) intent.Intents { return intent.Intents{Apps: []intent.App{a}} }

// describeDestructiveChange describes how a new spec could stop an app's copies or lose their data. It returns "" for a safe
// change, including a plain scale-down. A user approves the change based on this text, so a scale-down that comes with a
// destructive change is listed too.
func describeDestructiveChange(a topology.App, next intent.App) string {
	var parts []string
	if was, is := a.Spec.Kind(), next.Kind(); was != is {
		parts = append(parts, fmt.Sprintf("it would change app %s from %s to %s", next.Name, was, is))
	}
	for _, p := range planner.PartedBy(a, next) {
		if p.MovedTo == "" {
			parts = append(parts, OneLine(p.Loss()))
		}
	}
	if len(parts) > 0 && !next.PerHost && next.Copies() < a.Spec.Copies() {
		parts = append(parts, fmt.Sprintf("its count would go from %d to %d", a.Spec.Copies(), next.Copies()))
	}
	return strings.Join(parts, "; ")
}

// wasRolledBack reports whether the mesh or a user has rolled back the given version of an app, and why. It ignores
// rollbacks up to the log index given in since.
func wasRolledBack(a topology.App, version string, since uint64) (why string, ok bool) {
	for i, h := range a.History {
		switch {
		case h.Version != version || version == a.Version:
		case h.Outcome == topology.OutcomeRolledBack && h.Index > since:
			return OneLine(h.Reason), true
		case i+1 < len(a.History) && a.History[i+1].Back && a.History[i+1].Index > since:
			return "a user asked for it", true
		}
	}
	return "", false
}

// decideLowerCount applies the safety limits to a requested scale-down or deletion, and returns the copy count that the app
// gets now. If part of the request must wait, it records the reason.
func (d *draft) decideLowerCount(a topology.App, wanted int) (count int) {
	name, have, span := a.Spec.Name, a.Spec.Copies(), d.Program.Limits.LowerAfter.Std()
	what := fmt.Sprintf("lower the count of %s from %d to %d", name, have, wanted)
	if wanted == removedCount {
		what = "remove app " + name
	}

	if h, ok := d.holdSuspectScaleDown(a, wanted); ok && !(d.approved && h.Approvable()) { // the scale-down delay starts over once the fault has cleared
		if d.addHold(h.Kind, name, "it does not %s while %s", what, OneLine(h.Why)); h.Approvable() {
			d.awaitedCounts = append(d.awaitedCounts, topology.Hold{App: name, Why: strconv.Itoa(wanted)})
		}
		return have
	}

	w := d.governor.wantedCounts[name].withCount(wanted, d.now, span)
	d.wantedCounts[name] = w
	defer func() {
		if count != wanted {
			d.awaitedCounts = append(d.awaitedCounts, topology.Hold{App: name, Why: strconv.Itoa(wanted)})
		}
	}()

	// Besides the scale-down delay itself, wait half as long between two scale-downs. This keeps scale-downs from using up
	// the rate limit that they share with scale-ups.
	left := max(span-d.now.Sub(w[0].since), span/2-d.now.Sub(d.governor.lastLowering))
	switch to := w.highest(); {
	case d.approved:
		d.lowersCount = true
		return wanted
	case wanted == removedCount && (a.KeepsData() || d.HasData(name)):
		d.addHold(topology.HoldApproval, name, "it would %s, which has data", what)
	case a.KeepsData() && !d.Program.Limits.LowerWithVolumes:
		limits := "LowerWithVolumes: true"
		if wanted == 0 && d.endsTooMany {
			limits += ", MaxRemoved: 100"
		}
		d.addHold(topology.HoldApproval, name, "it would %s, which has data; the data would stay, and m.Limits allows that with %s", what, limits)
	case wanted <= 0 && d.endsTooMany:
		d.addHold(topology.HoldApproval, name, "it would %s, and end more than %d %% of its copies at once; m.Limits allows that with MaxRemoved: 100", what, d.Program.Limits.MaxRemoved)
	case d.Rehearsal:
		d.addHold(topology.HoldLowering, name, "it will %s once the reason has held for %s", what, formatWait(span))
		return wanted
	case left > 0 || wanted == removedCount && to != removedCount || wanted != removedCount && to >= have:
		d.addHold(topology.HoldLowering, name, "it will %s if the reason holds for another %s", what, formatWait(cmp.Or(max(left, 0), span)))
	case to <= 0:
		d.removalAllowance, d.lowersCount = d.removalAllowance-d.copiesStoppedByRemoving(a), true
		return to
	default:
		step := min(have-to, max(d.removalAllowance, 0))
		if d.removalAllowance, d.lowersCount = d.removalAllowance-step, d.lowersCount || step > 0; have-step > wanted {
			d.addHold(topology.HoldLowering, name, "it will lower the count of %s from %d to %d if the reason holds for another %s", name, have-step, wanted, formatWait(span/2))
		}
		return have - step
	}
	return have
}

// holdSuspectScaleDown checks whether a fault may have caused the request to scale down or delete an app. If so, it returns
// the reason to wait. For a scale-down, the fault is missing load measurements. For a deletion, it is a lost host that may
// have the app's data.
func (d *draft) holdSuspectScaleDown(a topology.App, wanted int) (topology.Hold, bool) {
	name := a.Spec.Name
	if wanted != removedCount {
		if d.Understated == nil {
			return topology.Hold{}, false
		}
		return d.Understated(name, d.State, d.Obs)
	}

	placed := d.State.PlacementsOf(name)
	for h := range d.State.EachHost() {
		if planner.Present(d.Obs.Hosts[h.Name]) {
			continue
		}
		if slices.ContainsFunc(a.Homes, func(home topology.Home) bool { return home.IsOn(*h) }) ||
			slices.ContainsFunc(placed, func(p topology.Placement) bool { return p.Host == h.Name }) && d.HasData(name) {
			why := fmt.Sprintf("the lost host %s may have its data; if the host is gone for good, run ganglion remove --force %[1]s", h.Name)
			return topology.Hold{Kind: topology.HoldLostHost, Why: why}, true
		}
	}
	return topology.Hold{}, false
}

// decideReflexesAndSenses adds the requested top-level reflex rules and their sensors to the plan. Unlike a scale-down,
// changes to them have no waiting period.
func (d *draft) decideReflexesAndSenses() {
	present := d.State.Declared(d.Program.Set)
	d.before.Reflexes, d.before.Senses = present.Reflexes, present.Senses
	d.after.Reflexes, d.after.Senses = slices.Clone(d.Intents.Reflexes), slices.Clone(d.Intents.Senses)
	if keys := topology.KeysOf(d.Intents); d.Partial {
		for _, r := range present.Reflexes {
			if !slices.Contains(keys, topology.ReflexKey(r.Name)) {
				d.after.Reflexes = append(d.after.Reflexes, r)
			}
		}
		for _, x := range present.Senses {
			if !slices.Contains(keys, topology.SenseKey(x.Name)) {
				d.after.Senses = append(d.after.Senses, x)
			}
		}
	}
	d.target.Reflexes, d.target.Senses = slices.Clone(d.after.Reflexes), slices.Clone(d.after.Senses)
}
