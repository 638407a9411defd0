package decide

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/admit"
)

// removedCount is the pseudo-count for an app that the program wants removed.
const removedCount = -1

// copyCountHistory lists the copy counts that were requested for an app while its scale-down is delayed, oldest first. It is
// cleared when the request to scale down is withdrawn.
type copyCountHistory []wantedCount

type wantedCount struct {
	since time.Time
	count int
}

// withRequestedCount returns the history with a newly requested copy count appended. It drops entries that were superseded before the
// start of the window.
func (h copyCountHistory) withRequestedCount(count int, now time.Time, window time.Duration) copyCountHistory {
	if len(h) == 0 || h[len(h)-1].count != count {
		h = append(slices.Clip(h), wantedCount{now, count})
	}
	for len(h) > 1 && now.Sub(h[1].since) >= window {
		h = h[1:]
	}
	return h
}

func (h copyCountHistory) highest() int {
	return slices.MaxFunc(h, func(a, b wantedCount) int { return cmp.Compare(a.count, b.count) }).count
}

// changePlanner takes the declarations that a user's program has generated, and works out which changes the safety limits allow now.
type changePlanner struct {
	ChangeRequest
	limiter  *ChangeLimiter
	approved bool
	now      time.Time

	removalAllowance    int  // copies that this change may still remove
	exceedsRemovalLimit bool // the apps to be removed or scaled to 0 have more copies than MaxRemoved allows

	before, after intent.Intents // old and new specs of the declarations that may change
	target        intent.Intents // everything that the user's program will manage after this change
	wantedCounts  map[string]copyCountHistory
	holds         []topology.Hold
	awaitedCounts []topology.Hold // apps whose scale-down is delayed; Why holds the wanted count as text
	lowersCount   bool
}

func newChangePlanner(input ChangeRequest, limiter *ChangeLimiter, approved bool, now time.Time) *changePlanner {
	input.Intents = state.SecretsOf(input.State).PinCurrentVersions(state.DisambiguateCronDays(input.Intents))
	return &changePlanner{ChangeRequest: input, limiter: limiter, approved: approved, now: now, wantedCounts: map[string]copyCountHistory{}}
}

func (c *changePlanner) recordBlockedChange(kind topology.HoldKind, app, format string, args ...any) {
	c.holds = append(c.holds, topology.Hold{Kind: kind, App: app, Why: fmt.Sprintf(format, args...)})
}

// copiesStoppedByRemoving returns the number of copies that the removal of an app ends.
func (c *changePlanner) copiesStoppedByRemoving(a state.App) int {
	if a.Spec.PerHost {
		return len(c.State.PlacementsOf(a.Spec.Name))
	}
	return a.Spec.Copies()
}

// planAppChanges decides which of the requested app changes are applied now. One change may remove only a limited share of all
// copies. Apps that are deleted or scaled to zero draw on this limit first, because they cannot be reduced in steps.
func (c *changePlanner) planAppChanges() {
	wanted := map[string]*intent.App{}
	for i, spec := range c.Intents.Apps {
		wanted[spec.Name] = &c.Intents.Apps[i]
	}

	var ending, others []state.App
	var all, ends int
	for _, a := range c.State.Apps() {
		next := wanted[a.Spec.Name]
		if a.Set != c.Program.Set && next == nil {
			continue
		}
		all += c.copiesStoppedByRemoving(a)
		if next == nil && !c.Partial || next != nil && next.Kind() == intent.KindReplicated && next.Copies() == 0 {
			ending, ends = append(ending, a), ends+c.copiesStoppedByRemoving(a)
		} else {
			others = append(others, a)
		}
	}

	c.removalAllowance = all * c.Program.Limits.MaxRemoved / 100
	c.exceedsRemovalLimit, c.removalAllowance = ends > c.removalAllowance, max(c.removalAllowance, 1)
	for _, a := range slices.Concat(ending, others) {
		next := c.nextAllowedSpec(a, wanted[a.Spec.Name])
		if next != nil {
			c.target.Apps = append(c.target.Apps, *next)
		}
		if next == nil || !reflect.DeepEqual(a.Spec, *next) {
			c.before.Apps = append(c.before.Apps, a.Spec)
			if next != nil {
				c.after.Apps = append(c.after.Apps, *next)
			}
		}
	}

	for _, spec := range c.Intents.Apps {
		if _, exists := c.State.App(spec.Name); !exists {
			if why := strings.Join(c.risksOf(intent.App{}, spec), "; "); why != "" && !c.approved {
				c.recordBlockedChange(topology.HoldApproval, spec.Name, "%s", why)
				continue
			}
			c.target.Apps, c.after.Apps = append(c.target.Apps, spec), append(c.after.Apps, spec)
		}
	}
}

// nextAllowedSpec returns the spec that an existing app gets now, or nil if the app is deleted now. The requested spec is nil if
// the user's program no longer declares the app.
func (c *changePlanner) nextAllowedSpec(a state.App, requested *intent.App) *intent.App {
	name, keep := a.Spec.Name, &a.Spec
	if requested == nil && c.Partial {
		return keep
	}
	var next intent.App
	if requested != nil {
		if next = withStoredSecretVersions(*requested, a.Spec); reflect.DeepEqual(next, a.Spec) || len(intent.Diff(intentsOf(a.Spec), intentsOf(next))) == 0 {
			return keep
		}
	}

	switch {
	case c.Obs.Freeze.Covers(name):
		c.recordBlockedChange(topology.HoldFrozen, name, "app %s is frozen", name)
		return keep
	case requested == nil && c.limitScaleDown(a, removedCount) == removedCount:
		return nil
	case requested == nil:
		return keep
	}

	version := c.State.VersionOf(next)
	if why, ok := wasRolledBack(a, version, c.Program.Applied); ok && !c.Rehearsal {
		c.recordBlockedChange(topology.HoldRolledBack, name,
			"version %s of %s was rolled back (%s), and is not tried again until the program is applied again", version, name, why)
		count := next.Count
		if next, version = a.Spec, a.Version; next.Kind() == requested.Kind() {
			next.Count = count
		}
	}
	if version == a.Version && a.TriesAgain() {
		c.recordBlockedChange(topology.HoldRolledBack, name,
			"version %s of %s has failed, and a change would try it again; declare another version, or roll it back", version, name)
		return keep
	}

	if why := describeDestructiveChange(a, next, c.risksOf(a.Spec, next)); why != "" && !c.approved {
		c.recordBlockedChange(topology.HoldApproval, name, "%s", why)
		return keep
	}
	if next.Kind() == a.Spec.Kind() && next.Copies() < a.Spec.Copies() {
		next.Count = new(c.limitScaleDown(a, next.Copies()))
	}
	return &next
}

// risksOf describes the risks for which an apply would refuse an app's next declaration, apart from those to the files of its
// volumes. present is zero for a new app. An approval is bound to these texts, so they have no size or age.
func (c *changePlanner) risksOf(present, next intent.App) (texts []string) {
	for _, k := range planner.KeptDataOfNewApps(c.State, c.Obs, []intent.App{next}) {
		texts = append(texts, fmt.Sprintf("%s would begin empty, and %s keeps earlier data of that name (ganglion volume list)", k.Copy, k.Host))
	}
	for _, r := range api.RefusedRisks(admit.ProtectionRisks(present, next)) {
		texts = append(texts, OneLine(r.Text))
	}
	return texts
}

func intentsOf(a intent.App) intent.Intents { return intent.Intents{Apps: []intent.App{a}} }

// describeDestructiveChange describes how a new spec could stop an app's copies or lose their data. It returns "" for a safe
// change, including a plain scale-down. A user approves the change based on this text, so a scale-down that comes with a
// destructive change is listed too.
func describeDestructiveChange(a state.App, next intent.App, risks []string) string {
	parts := risks
	if oldKind, newKind := a.Spec.Kind(), next.Kind(); oldKind != newKind {
		parts = append(parts, fmt.Sprintf("it would change app %s from %s to %s", next.Name, oldKind, newKind))
	}
	for _, p := range planner.VolumesDetachedBySpec(a, next) {
		if p.MovedTo == "" {
			parts = append(parts, OneLine(p.DescribeHiddenFiles()))
		}
	}
	if len(parts) > 0 && !next.PerHost && next.Copies() < a.Spec.Copies() {
		parts = append(parts, fmt.Sprintf("its count would go from %d to %d", a.Spec.Copies(), next.Copies()))
	}
	return strings.Join(parts, "; ")
}

// wasRolledBack reports whether the mesh or a user has rolled back the given version of an app, and why. It ignores
// rollbacks up to the log index given in since.
func wasRolledBack(a state.App, version string, since uint64) (why string, ok bool) {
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

// limitScaleDown applies the safety limits to a requested scale-down or deletion, and returns the copy count that the app
// gets now. If part of the request must wait, it records the reason.
func (c *changePlanner) limitScaleDown(a state.App, requestedCount int) (allowedCount int) {
	name, currentCount, delay := a.Spec.Name, a.Spec.Copies(), c.Program.Limits.LowerAfter.Std()
	action := fmt.Sprintf("lower the count of %s from %d to %d", name, currentCount, requestedCount)
	if requestedCount == removedCount {
		action = "remove app " + name
	}

	if h, ok := c.faultBlockingScaleDown(a, requestedCount); ok && !(c.approved && h.Approvable()) { // the scale-down delay starts over once the fault has cleared
		if c.recordBlockedChange(h.Kind, name, "it does not %s while %s", action, OneLine(h.Why)); h.Approvable() {
			c.awaitedCounts = append(c.awaitedCounts, topology.Hold{App: name, Why: strconv.Itoa(requestedCount)})
		}
		return currentCount
	}

	history := c.limiter.wantedCounts[name].withRequestedCount(requestedCount, c.now, delay)
	c.wantedCounts[name] = history
	defer func() {
		if allowedCount != requestedCount {
			c.awaitedCounts = append(c.awaitedCounts, topology.Hold{App: name, Why: strconv.Itoa(requestedCount)})
		}
	}()

	// Besides the scale-down delay itself, wait half as long between two scale-downs. This keeps scale-downs from using up
	// the rate limit that they share with scale-ups.
	left := max(delay-c.now.Sub(history[0].since), delay/2-c.now.Sub(c.limiter.lastLowering))
	switch to := history.highest(); {
	case c.approved:
		c.lowersCount = true
		return requestedCount
	case requestedCount == removedCount && (a.KeepsData() || c.HasData(name)):
		c.recordBlockedChange(topology.HoldApproval, name, "it would %s, which has data", action)
	case a.KeepsData() && !c.Program.Limits.LowerWithVolumes:
		limits := "LowerWithVolumes: true"
		if requestedCount == 0 && c.exceedsRemovalLimit {
			limits += ", MaxRemoved: 100"
		}
		c.recordBlockedChange(topology.HoldApproval, name, "it would %s, which has data; the data would stay, and m.Limits allows that with %s", action, limits)
	case requestedCount <= 0 && c.exceedsRemovalLimit:
		c.recordBlockedChange(topology.HoldApproval, name, "it would %s, and end more than %d %% of its copies at once; m.Limits allows that with MaxRemoved: 100",
			action, c.Program.Limits.MaxRemoved)
	case c.Rehearsal:
		c.recordBlockedChange(topology.HoldLowering, name, "it will %s once the reason has held for %s", action, formatWait(delay))
		return requestedCount
	case left > 0 || requestedCount == removedCount && to != removedCount || requestedCount != removedCount && to >= currentCount:
		c.recordBlockedChange(topology.HoldLowering, name, "it will %s if the reason holds for another %s", action, formatWait(cmp.Or(max(left, 0), delay)))
	case to <= 0:
		c.removalAllowance, c.lowersCount = c.removalAllowance-c.copiesStoppedByRemoving(a), true
		return to
	default:
		step := min(currentCount-to, max(c.removalAllowance, 0))
		if c.removalAllowance, c.lowersCount = c.removalAllowance-step, c.lowersCount || step > 0; currentCount-step > requestedCount {
			c.recordBlockedChange(topology.HoldLowering, name, "it will lower the count of %s from %d to %d if the reason holds for another %s",
				name, currentCount-step, requestedCount, formatWait(delay/2))
		}
		return currentCount - step
	}
	return currentCount
}

// faultBlockingScaleDown checks whether a fault may have caused the request to scale down or delete an app. If so, it returns
// the reason to wait. For a scale-down, the fault is missing load measurements. For a deletion, it is a lost host that may
// have the app's data.
func (c *changePlanner) faultBlockingScaleDown(a state.App, requestedCount int) (topology.Hold, bool) {
	name := a.Spec.Name
	if requestedCount != removedCount {
		if c.Understated == nil {
			return topology.Hold{}, false
		}
		return c.Understated(name, c.State, c.Obs)
	}

	placed := c.State.PlacementsOf(name)
	for h := range c.State.EachHost() {
		if planner.IsHostUp(c.Obs.Hosts[h.Name]) {
			continue
		}
		if slices.ContainsFunc(a.Homes, func(home state.Home) bool { return home.IsOn(*h) }) ||
			slices.ContainsFunc(placed, func(p state.Placement) bool { return p.Host == h.Name }) && c.HasData(name) {
			why := fmt.Sprintf("the lost host %s may have its data; if the host is gone for good, run ganglion remove --force %[1]s", h.Name)
			return topology.Hold{Kind: topology.HoldLostHost, Why: why}, true
		}
	}
	return topology.Hold{}, false
}

// planRuleAndSenseChanges adds the requested top-level reflex rules and their senses to the plan. Unlike a scale-down,
// changes to them have no waiting period.
func (c *changePlanner) planRuleAndSenseChanges() {
	present := c.State.DeclarationsInSet(c.Program.Set)
	c.before.Reflexes, c.before.Senses = present.Reflexes, present.Senses
	c.after.Reflexes, c.after.Senses = slices.Clone(c.Intents.Reflexes), slices.Clone(c.Intents.Senses)
	if keys := state.KeysOf(c.Intents); c.Partial {
		for _, r := range present.Reflexes {
			if !slices.Contains(keys, state.ReflexKey(r.Name)) {
				c.after.Reflexes = append(c.after.Reflexes, r)
			}
		}
		for _, x := range present.Senses {
			if !slices.Contains(keys, state.SenseKey(x.Name)) {
				c.after.Senses = append(c.after.Senses, x)
			}
		}
	}
	c.target.Reflexes, c.target.Senses = slices.Clone(c.after.Reflexes), slices.Clone(c.after.Senses)
}
