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

// gone is the count that stands for the removal of an app.
const gone = -1

// wishes are the counts that a program has wanted for an app since it last wanted as many as the
// app has, the oldest first.
type wishes []wish

type wish struct {
	since time.Time
	count int
}

// with returns the wishes with one more, and without those that ended more than span ago.
func (w wishes) with(count int, now time.Time, span time.Duration) wishes {
	if len(w) == 0 || w[len(w)-1].count != count {
		w = append(slices.Clip(w), wish{now, count})
	}
	for len(w) > 1 && now.Sub(w[1].since) >= span {
		w = w[1:]
	}
	return w
}

func (w wishes) highest() int {
	return slices.MaxFunc(w, func(a, b wish) int { return cmp.Compare(a.count, b.count) }).count
}

// draft works out which part of an output may be applied.
type draft struct {
	Input
	governor *Governor
	approved bool
	now      time.Time

	room      int  // copies that this change may still remove
	wholesale bool // the apps that lose all their copies are more than that

	before, after intent.Intents // the intents that may change
	target        intent.Intents // the whole set afterwards
	wishes        map[string]wishes
	holds         []topology.Hold
	asked         []topology.Hold // the count that each app waits for
	lowers        bool
}

func newDraft(in Input, g *Governor, approved bool, now time.Time) *draft {
	in.Intents = topology.SecretsOf(in.State).Bind(in.State.ExplicitDays(in.Intents))
	return &draft{Input: in, governor: g, approved: approved, now: now, wishes: map[string]wishes{}}
}

func (d *draft) hold(kind topology.HoldKind, app, format string, args ...any) {
	d.holds = append(d.holds, topology.Hold{Kind: kind, App: app, Why: fmt.Sprintf(format, args...)})
}

// copies returns the number of copies that the removal of an app ends.
func (d *draft) copies(a topology.App) int {
	if a.Spec.PerHost {
		return len(d.State.PlacementsOf(a.Spec.Name))
	}
	return a.Spec.Copies()
}

// apps decides on each app. Those that lose all their copies come first, because they cannot go in steps.
func (d *draft) apps() {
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
		all += d.copies(a)
		if next == nil && !d.Partial || next != nil && next.Kind() == intent.KindReplicated && next.Copies() == 0 {
			ending, ends = append(ending, a), ends+d.copies(a)
		} else {
			others = append(others, a)
		}
	}
	d.room = all * d.Program.Limits.MaxRemoved / 100
	d.wholesale, d.room = ends > d.room, max(d.room, 1)
	for _, a := range slices.Concat(ending, others) {
		next := d.app(a, wanted[a.Spec.Name])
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

// app returns the next specification of an existing app, or nil if the app is removed now. wanted
// is nil if the output lacks the app.
func (d *draft) app(a topology.App, wanted *intent.App) *intent.App {
	name, keep := a.Spec.Name, &a.Spec
	if wanted == nil && d.Partial {
		return keep
	}
	var next intent.App
	if wanted != nil {
		if next = withStoredSecrets(*wanted, a.Spec); reflect.DeepEqual(next, a.Spec) || len(intent.Diff(only(a.Spec), only(next))) == 0 {
			return keep
		}
	}
	switch {
	case d.Obs.Freeze.Covers(name):
		d.hold(topology.HoldFrozen, name, "app %s is frozen", name)
		return keep
	case wanted == nil && d.lower(a, gone) == gone:
		return nil
	case wanted == nil:
		return keep
	}
	version := d.State.VersionOf(next)
	if why, ok := givenUp(a, version, d.Program.Applied); ok && !d.Rehearsal {
		d.hold(topology.HoldRolledBack, name, "version %s of %s was rolled back (%s), and is not tried again until the program is applied again", version, name, why)
		count := next.Count
		if next, version = a.Spec, a.Version; next.Kind() == wanted.Kind() {
			next.Count = count
		}
	}
	if version == a.Version && a.TriesAgain() {
		d.hold(topology.HoldRolledBack, name, "version %s of %s has failed, and a change would try it again; declare another version, or roll it back", version, name)
		return keep
	}
	if why := loss(a, next); why != "" && !d.approved {
		d.hold(topology.HoldApproval, name, "%s", why)
		return keep
	}
	if next.Kind() == a.Spec.Kind() && next.Copies() < a.Spec.Copies() {
		next.Count = new(d.lower(a, next.Copies()))
	}
	return &next
}

func only(a intent.App) intent.Intents { return intent.Intents{Apps: []intent.App{a}} }

// loss describes a change of an app that can end its copies or lose their data, with all that an
// approval would allow. A lower count alone is none.
func loss(a topology.App, next intent.App) string {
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

// givenUp reports whether the mesh or a user has rolled a version of an app back since an index.
func givenUp(a topology.App, version string, since uint64) (why string, ok bool) {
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

// lower returns the count that an app gets now, if the program wants fewer copies or none.
func (d *draft) lower(a topology.App, wanted int) (count int) {
	name, have, span := a.Spec.Name, a.Spec.Copies(), d.Program.Limits.LowerAfter.Std()
	what := fmt.Sprintf("lower the count of %s from %d to %d", name, have, wanted)
	if wanted == gone {
		what = "remove app " + name
	}
	if h, ok := d.doubt(a, wanted); ok && !(d.approved && h.Approvable()) { // the wait restarts afterwards
		if d.hold(h.Kind, name, "it does not %s while %s", what, OneLine(h.Why)); h.Approvable() {
			d.asked = append(d.asked, topology.Hold{App: name, Why: strconv.Itoa(wanted)})
		}
		return have
	}
	w := d.governor.wishes[name].with(wanted, d.now, span)
	d.wishes[name] = w
	defer func() {
		if count != wanted {
			d.asked = append(d.asked, topology.Hold{App: name, Why: strconv.Itoa(wanted)})
		}
	}()
	// Lowerings have half the span between them, so that they leave changes for raising a count.
	left := max(span-d.now.Sub(w[0].since), span/2-d.now.Sub(d.governor.lowered))
	switch to := w.highest(); {
	case d.approved:
		d.lowers = true
		return wanted
	case wanted == gone && (a.KeepsData() || d.HasData(name)):
		d.hold(topology.HoldApproval, name, "it would %s, which has data", what)
	case a.KeepsData() && !d.Program.Limits.LowerWithVolumes:
		limits := "LowerWithVolumes: true"
		if wanted == 0 && d.wholesale {
			limits += ", MaxRemoved: 100"
		}
		d.hold(topology.HoldApproval, name, "it would %s, which has data; the data would stay, and m.Limits allows that with %s", what, limits)
	case wanted <= 0 && d.wholesale:
		d.hold(topology.HoldApproval, name, "it would %s, and end more than %d %% of its copies at once; m.Limits allows that with MaxRemoved: 100", what, d.Program.Limits.MaxRemoved)
	case d.Rehearsal:
		d.hold(topology.HoldLowering, name, "it will %s once the reason has held for %s", what, roughly(span))
		return wanted
	case left > 0 || wanted == gone && to != gone || wanted != gone && to >= have:
		d.hold(topology.HoldLowering, name, "it will %s if the reason holds for another %s", what, roughly(cmp.Or(max(left, 0), span)))
	case to <= 0:
		d.room, d.lowers = d.room-d.copies(a), true
		return to
	default:
		step := min(have-to, max(d.room, 0))
		if d.room, d.lowers = d.room-step, d.lowers || step > 0; have-step > wanted {
			d.hold(topology.HoldLowering, name, "it will lower the count of %s from %d to %d if the reason holds for another %s", name, have-step, wanted, roughly(span/2))
		}
		return have - step
	}
	return have
}

// doubt returns the reason why a wish for fewer copies or none may come from a fault: a lost host,
// or a load that was not measured.
func (d *draft) doubt(a topology.App, wanted int) (topology.Hold, bool) {
	name := a.Spec.Name
	if wanted != gone {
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

// rules decides on the reflexes and senses outside of apps. They change at once.
func (d *draft) rules() {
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
