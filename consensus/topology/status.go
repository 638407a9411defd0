package topology

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// AppState is the state of an app in one word.
type AppState string

// The states of an app.
const (
	AppPending  AppState = "pending"  // its copies have never all been healthy
	AppRolling  AppState = "rolling"  // a change of version or a restart is under way
	AppSteady   AppState = "steady"   // as declared
	AppDegraded AppState = "degraded" // some copies are not healthy
	AppHeld     AppState = "held"     // a change failed and was halted
	AppStopped  AppState = "stopped"  // by a user
)

// AppStatus is the status of an app.
type AppStatus struct {
	App     string       `json:"app"`
	Kind    string       `json:"kind"`
	Version string       `json:"version"` // declared
	State   AppState     `json:"state"`
	Why     string       `json:"why,omitempty"`
	Want    int          `json:"want"`
	Ready   int          `json:"ready"`
	Copies  []CopyStatus `json:"copies"`
	Rollout Rollout      `json:"rollout,omitzero"` // under way, or how the last one ended
	Frozen  bool         `json:"frozen,omitempty"`

	// Service is the app's fixed address; nil for an app without ports.
	Service *ServiceStatus `json:"service,omitempty"`
	// Notes name the limits on how the app reaches others, or is reached.
	Notes []string `json:"notes,omitempty"`

	Next    time.Time  `json:"next,omitzero"`     // when the next run of a schedule is due
	Last    *RunStatus `json:"last,omitempty"`    // how the last run of a job ended
	Began   time.Time  `json:"began,omitzero"`    // of the run that is under way
	Skipped int        `json:"skipped,omitempty"` // due runs that it has kept from beginning; the count ends at 1000

	Data []CopyData `json:"data,omitempty"` // of the copies, of an app with volumes
	// Undeclared lists large data of an app without volumes, which a move leaves behind.
	Undeclared []AppData `json:"undeclared,omitempty"`
}

// ServiceStatus is the service address of an app.
type ServiceStatus struct {
	Name  string         `json:"name"`  // web.main.internal
	Addr  string         `json:"addr"`  // on hosts that advertise an IPv4 address
	Addr6 string         `json:"addr6"` // on hosts that advertise an IPv6 address
	Ports map[string]int `json:"ports"`
}

// CopyStatus is the status of a copy. Its agent has the most current Addr, Pid, Restarts and
// Since.
type CopyStatus struct {
	ID       string         `json:"id"`
	Host     string         `json:"host"`
	Addr     string         `json:"addr"`
	Version  string         `json:"version"`
	State    CopyState      `json:"state"`
	Ready    bool           `json:"ready"`
	Pid      int            `json:"pid"`
	Restarts int            `json:"restarts"`
	Token    uint64         `json:"token"` // of a singleton
	Since    time.Time      `json:"since,omitzero"`
	Ports    map[string]int `json:"ports"`
	Why      string         `json:"why"`
	Role     CopyRole       `json:"role,omitempty"`
	HostNote string         `json:"host_note,omitempty"` // why its host cannot work as it should
	// NoPlace is the reason why no host runs the copy; the app continues without it. WaitsFor
	// is an off or drained host that would run it, if any. HadPlace is true if the copy was
	// placed before, for example on a removed host.
	NoPlace  string `json:"no_place,omitempty"`
	WaitsFor string `json:"waits_for,omitempty"`
	HadPlace bool   `json:"had_place,omitempty"`
	// Stays is why the copy cannot leave its host, which is draining.
	Stays string `json:"stays,omitempty"`
}

// CopyRole is the purpose of a copy beyond the count.
type CopyRole string

// The roles of copies beyond the count.
const (
	RoleSurge   CopyRole = "surge"   // it serves, and makes up for a copy that is being changed
	RoleStandby CopyRole = "standby" // in the idle set of a blue-green update
)

// Status returns the status of every app, by name, with a reason for each unhealthy copy.
func Status(s *State, obs Observations) []AppStatus {
	decision := Decide(s, obs)
	reasons := map[string][]Unplaced{}
	for _, u := range decision.Unplaced {
		reasons[u.Copy.App] = append(reasons[u.Copy.App], u)
	}
	view := newMeshView(s, obs)
	sc := &scheduler{view, newFailureGate(view)}
	sb := statusBuilder{view, sc}
	sc.findPlaceless()
	sb.findStays(decision)
	list := make([]AppStatus, 0, len(view.apps))
	for _, a := range view.apps {
		if a.job() {
			list = append(list, sb.jobStatus(a, reasons[a.Spec.Name], decision.Held))
		} else {
			list = append(list, sb.status(a, reasons[a.Spec.Name], decision.Held))
		}
		st := &list[len(list)-1]
		sb.addData(a, st)
		st.Service, st.Notes = serviceStatus(s, a.Spec), Dangling(s, a.Spec)
	}
	return list
}

// statusBuilder builds the status of apps from a view that no decision has changed.
type statusBuilder struct {
	view      *meshView
	scheduler *scheduler
}

func (sb *statusBuilder) status(a *appPlan, reasons []Unplaced, held string) AppStatus {
	st := AppStatus{App: a.Spec.Name, Kind: a.Spec.Kind(), Version: a.Version, Want: a.want, Copies: []CopyStatus{}, Rollout: a.Rollout}
	why := map[int]string{}
	for _, u := range reasons {
		why[u.Copy.N] = u.Reason
	}
	for _, c := range a.all() {
		cs := a.copyStatus(c, why[c.N])
		if cs.Why == "" && held != "" && !c.host.obs.Alive {
			cs.Why = held
		}
		if a.showLease(&cs); cs.Ready && cs.Role != RoleStandby {
			st.Ready++
		}
		st.Copies = append(st.Copies, cs)
	}
	if a.Spec.PerHost {
		st.Want = len(a.copies)
	}
	for _, c := range a.copies {
		if c.idle() {
			st.Want-- // a user stopped it
		}
	}
	for _, key := range unplacedKeys(a, reasons) {
		if a.Spec.PerHost {
			st.Want++
		}
		cs := CopyStatus{
			ID: key.String(), Version: a.Version, State: CopyPending,
			Ports: map[string]int{}, Why: orText(why[key.N], orText(held, "waiting to be placed")), NoPlace: a.unplaceableWhy,
		}
		if a.unplaceable > 0 && a.keepsData() {
			cs.NoPlace = sb.scheduler.unplacedReason(a, key.N)
		}
		if cs.NoPlace != "" {
			cs.HadPlace = a.Placed >= a.want
			cs.WaitsFor = sb.scheduler.awaitedHost(a.need(key, a.provedVersion(), nil))
		}
		a.showLease(&cs)
		st.Copies = append(st.Copies, cs)
	}
	slices.SortStableFunc(st.Copies, func(x, y CopyStatus) int {
		return cmp.Or(cmp.Compare(len(x.ID), len(y.ID)), cmp.Compare(x.ID, y.ID)) // by number
	})
	st.State, st.Why = appState(a, st)
	st.freeze(a)
	for _, u := range reasons {
		if st.State == AppRolling && a.usesSecondSet() && !a.has(u.Copy.N) {
			st.Why += "; " + u.Copy.String() + ": " + u.Reason
			break
		}
	}
	return st
}

// unplacedKeys names the copies that have no placement.
func unplacedKeys(a *appPlan, reasons []Unplaced) (keys []CopyKey) {
	if a.Stopped {
		return nil
	}
	if a.Spec.PerHost {
		for _, u := range reasons {
			if !a.has(u.Copy.N) {
				keys = append(keys, u.Copy)
			}
		}
		return keys
	}
	for n := 0; len(keys) < a.want-len(a.copies); n++ {
		if !a.has(n) {
			keys = append(keys, CopyKey{a.Spec.Name, n})
		}
	}
	return keys
}

func (a *appPlan) copyStatus(c *copyPlan, why string) CopyStatus {
	cs := CopyStatus{
		ID: c.Key().String(), Host: c.Host, Version: c.Version, State: CopyPending,
		Ports: c.Ports, Why: why, NoPlace: c.noPlace, Stays: c.stays,
	}
	if c.noPlace != "" {
		cs.WaitsFor, cs.HadPlace = c.Host, true
	}
	switch {
	case c.Relief != nil:
		cs.Role = RoleSurge
		cs.Why = orText(cs.Why, fmt.Sprintf("takes over from %s/%d on %s once it is well: %s", c.App, c.Relief.N, c.Relief.From, c.Relief.Why))
	case a.Standby(c.Placement):
		cs.Role = RoleStandby
	case c.Surge:
		cs.Role = RoleSurge
	}
	if cs.Ports == nil {
		cs.Ports = map[string]int{}
	}
	if c.known {
		o := c.obs
		cs.State, cs.Pid, cs.Restarts, cs.Since = o.State, o.Pid, o.Restarts, o.Since
		if o.Version != "" {
			cs.Version = o.Version // the running version, not the assigned one
		}
		cs.Ready = o.Ready && c.host.fresh
		cs.Why = orText(cs.Why, o.Why)
	}
	switch {
	case !c.host.obs.Alive:
		cs.State = CopyLost
		cs.Why = orText(cs.Why, a.awayWhy(c.host))
	case !c.host.fresh:
		cs.Why = orText(cs.Why, "host "+c.Host+" has not reported lately")
	case c.Leaving != "":
		cs.Why = orText(cs.Why, "moves away: "+c.Leaving)
	case c.idle() && !c.known:
		cs.State = CopyStopped
	case !c.known:
		cs.Why = orText(cs.Why, "waiting for host "+c.Host+" to take it up")
	}
	return cs
}

// appState returns an app's state and reason. An app is steady only if the declared version is
// proved and all wanted copies are healthy at it.
func appState(a *appPlan, st AppStatus) (AppState, string) {
	short := ""
	if st.Ready < st.Want {
		short = fmt.Sprintf("%d of %d copies are ready%s", st.Ready, st.Want, st.waits())
	}
	outdated, unready := 0, 0
	for _, c := range a.copies {
		if c.outdated() && c.noPlace == "" {
			outdated++
		}
		if !c.ready && !c.idle() {
			unready++
		}
	}
	switch {
	case a.Stopped:
		return AppStopped, ""
	case a.Rollout.Outcome == OutcomeHeld:
		return AppHeld, a.Rollout.Reason
	case a.changing() && a.Rollout.Reason != "" && !a.rollingBack():
		return AppHeld, a.Rollout.Reason + "; it goes on when that is mended (on_failure forward)"
	case a.Stable == "":
		return AppPending, short
	case a.rollingBack() && slices.ContainsFunc(a.copies, (*copyPlan).failsVersion):
		return AppDegraded, a.rollingWhy(outdated, short) + "; copies of version " + a.Version + " fail too"
	case a.changing() && (outdated > 0 || len(a.surge) > 0 || a.Stable != a.Version):
		return AppRolling, a.rollingWhy(outdated, short)
	case unready > 0 || len(a.copies) < a.want || len(st.Copies) > len(a.all()) || outdated > 0:
		return AppDegraded, short
	case a.changing():
		return AppRolling, short // every copy is ready, but not for healthy_for yet
	case a.Rollout.Outcome == OutcomeRolledBack:
		return AppSteady, "version " + a.Rollout.Failed + " was rolled back: " + a.Rollout.Reason
	default:
		return AppSteady, ""
	}
}

// rollingWhy describes the progress of a rollout.
func (a *appPlan) rollingWhy(outdated int, short string) string {
	left := short
	if outdated > 0 {
		left = fmt.Sprintf("%d of %d copies are still to be changed", outdated, len(a.copies))
	}
	if a.rollingBack() && a.Rollout.Failed != "" {
		return fmt.Sprintf("version %s is rolled back: %s; %s", a.Rollout.Failed, a.Rollout.Reason, orText(left, "nearly done"))
	}
	switch a.Rollout.Phase {
	case PhaseCanary:
		return fmt.Sprintf("%s prove the version; %s", copiesText(a.canaries(), "canary", "canaries"), left)
	case PhaseBeside:
		return fmt.Sprintf("a second set of %s proves the version", copiesText(len(a.surge), "copy", "copies"))
	case PhaseSmoke:
		return "the smoke checks run"
	case PhaseRemoving:
		return "the second set has taken over; the first one is stopped"
	}
	return left
}

func copiesText(n int, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return fmt.Sprintf("%d %s", n, many)
}

// findStays marks the copies that a decision found unable to leave their hosts.
func (sb *statusBuilder) findStays(d Decision) {
	why := map[CopyKey]string{}
	for _, u := range d.Stays {
		why[u.Copy] = u.Reason
	}
	for _, a := range sb.view.apps {
		for _, c := range a.copies {
			c.stays = why[c.Key()]
		}
	}
}

// waits returns a suffix that names the first copy waiting for a host, or "".
func (st AppStatus) waits() string {
	for _, cp := range st.Copies {
		if cp.WaitsFor != "" {
			return "; " + cp.ID + " waits for host " + cp.WaitsFor
		}
	}
	return ""
}
