package senses

import (
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/reflexes"
)

// unitTable holds the state of systemd's units. It does no I/O. It is kept between calls of Units.Run, so that a unit's
// failure in between is detected.
type unitTable struct {
	units     map[string]*unitState // by real name, and by each alias that a rule names
	realNames map[string]string     // by alias
	listed    bool                  // the first listing is complete, so any unit that appears later is new
}

// maxUnits limits how many systemd units are tracked.
const maxUnits = 2048

func newUnitTable() *unitTable {
	return &unitTable{units: map[string]*unitState{}, realNames: map[string]string{}}
}

// isIgnoredUnit reports whether a systemd unit is not tracked: devices, of which there are hundreds, and the short-lived
// units that are created for each run of a check or a user's command, and each pause of a copy.
func isIgnoredUnit(name string) bool {
	return strings.HasSuffix(name, ".device") || strings.HasPrefix(name, "ganglion.check-") || strings.HasPrefix(name, "ganglion.guard-") ||
		strings.HasPrefix(name, "ganglion.hook-")
}

// markAllUnitsDirty marks all units to be looked up and reported again.
func (t *unitTable) markAllUnitsDirty() {
	for _, u := range t.units {
		u.reported, u.setup, u.activeSince = unitValues{}, nil, 0
	}
}

// forgetSetups makes the next listing look up again which units are in use.
func (t *unitTable) forgetSetups() {
	for _, u := range t.units {
		u.setup = nil
	}
}

// reset forgets the units' states, so that a unit that is later found failed does not count as a new failure.
func (t *unitTable) reset() {
	t.listed = false
	for _, u := range t.units {
		u.latest, u.failure = unitStatus{}, noFailure
	}
}

// trackUnit returns the state of a unit, and adds it if needed. It returns nil if the unit is ignored or the table is full.
func (t *unitTable) trackUnit(name string) *unitState {
	if t.units[name] == nil && !isIgnoredUnit(name) && len(t.units) < maxUnits {
		t.units[name] = &unitState{}
	}
	return t.units[name]
}

// setAlias records the real name of a unit that a rule names. A new alias starts with the history of the real unit.
func (t *unitTable) setAlias(name, realName string) {
	if realName == name {
		delete(t.realNames, name)
		return
	}
	if alias, unit := t.trackUnit(name), t.units[realName]; alias != nil && unit != nil && t.realNames[name] != realName {
		alias.latest, alias.hasRun = unit.latest, unit.hasRun
	}
	t.realNames[name] = realName
}

// realName returns the name under which systemd lists a unit.
func (t *unitTable) realName(name string) string {
	if realName, isAlias := t.realNames[name]; isAlias {
		return realName
	}
	return name
}

// namesOf returns a unit's real name and its aliases.
func (t *unitTable) namesOf(realName string) []string {
	names := []string{realName}
	for alias, target := range t.realNames {
		if target == realName {
			names = append(names, alias)
		}
	}
	return names
}

// isUp reports whether a unit runs or is about to.
func (t *unitTable) isUp(name string) bool {
	return t.units[name] != nil && slices.Contains(upStates, t.units[name].active)
}

// unconfirmedUnits returns the real names of at most n units whose latest status awaits a listing.
func (t *unitTable) unconfirmedUnits(n int) (names []string) {
	for name, u := range t.units {
		if u.unconfirmed && len(names) < n {
			names = append(names, t.realName(name))
		}
	}
	return names
}

// The values of systemd that this release knows. For a unit with any other value, no state is reported.
var (
	runningStates = []string{"active", "reloading", "refreshing"}
	upStates      = append([]string{"activating"}, runningStates...)
	downStates    = []string{"inactive", "failed"}
	activeStates  = slices.Concat(upStates, downStates, []string{"deactivating", "maintenance"})
	loadStates    = []string{"", "loaded", "not-found", "masked", "bad-setting", "error"} // "": not loaded
	enabledStates = []string{"enabled", "enabled-runtime"}
	maskedStates  = []string{"masked", "masked-runtime"}
	fileStates    = slices.Concat(enabledStates, maskedStates, []string{
		"", "disabled", "static", "indirect", "generated", "linked", "linked-runtime", "transient", "alias", // "": no file
	})
)

// unitStatus is what systemd says of a unit at one moment.
type unitStatus struct {
	active, sub string
	hasJob      bool
}

// unitListing is a unit's status in a listing, which says more than a signal does.
type unitListing struct {
	unitStatus
	object      string // its D-Bus path
	load        string // "" if the unit is not loaded
	startQueued bool   // its job starts or restarts the unit
}

// unloadedUnit is the listing of a unit that systemd has not loaded.
var unloadedUnit = unitListing{unitStatus: unitStatus{active: "inactive", sub: "dead"}}

// unitSetup decides whether a unit that is down is in use.
type unitSetup struct {
	fileState string // such as "enabled"; "" without a file
	isWanted  bool   // a unit that is up wants or requires this one
}

// pendingFailure is a failure that is not counted yet, because systemd's next step decides how it counts.
type pendingFailure uint8

const (
	noFailure         pendingFailure = iota
	failureDuringJob                 // such as an unclean stop within a restart, which does not count
	failureWithoutJob                // counts, even if somebody starts the unit at once
)

// unitState is the state of one unit.
type unitState struct {
	latest      unitStatus // may be a passing status
	unconfirmed bool       // latest awaits a listing
	failure     pendingFailure

	// The lasting state, which rules see.
	load, active, sub      string
	failures, autoRestarts int64
	hasRun                 bool
	activeSince            time.Duration // on systemd's monotonic clock; 0 if unknown
	setup                  *unitSetup    // nil until it is looked up

	reported unitValues
}

// applySignal takes in the status from a signal. Only a unit that is up is believed at once. systemd also passes through
// "failed" and "inactive" on its way to a restart, and before version 254 nothing in the signal says so.
func (u *unitState) applySignal(s unitStatus, activeSince time.Duration, isNew bool) {
	changed := s != u.latest
	u.noteStatus(s, isNew)
	switch {
	case slices.Contains(upStates, s.active):
		if u.load == "" {
			u.load = "loaded"
		}
		u.activeSince = activeSince
		u.setLastingState(s.active, s.sub)
	case changed:
		u.unconfirmed = true
	}
}

// applyListing takes in the status from a listing. systemd answers calls only between its steps, so that status lasts,
// unless a job will start the unit.
func (u *unitState) applyListing(l unitListing, isNew bool) {
	u.noteStatus(l.unitStatus, isNew)
	u.load = l.load
	if l.startQueued && slices.Contains(downStates, l.active) {
		u.setLastingState("activating", "queued")
		return
	}
	u.setLastingState(l.active, l.sub)
}

// noteStatus records the latest status. A unit that is first seen as failed has just failed only if isNew is set.
func (u *unitState) noteStatus(s unitStatus, isNew bool) {
	if s.active == "failed" && u.latest.active != "failed" && (u.latest.active != "" || isNew) {
		u.failure = max(u.failure, failureDuringJob)
	}
	if s.active == "failed" && u.failure != noFailure && !s.hasJob {
		u.failure = failureWithoutJob
	}
	if !slices.Contains(runningStates, s.active) {
		u.activeSince = 0
	}
	u.latest = s
}

// setLastingState sets the state that rules see, and counts the failure that led to it.
func (u *unitState) setLastingState(active, sub string) {
	switch {
	case u.failure == noFailure:
	case strings.HasPrefix(sub, "auto-restart"):
		u.autoRestarts++
	case active == "failed", u.failure == failureWithoutJob:
		u.failures++
	}
	u.active, u.sub, u.unconfirmed, u.failure = strings.Clone(active), strings.Clone(sub), false, noFailure
	u.hasRun = u.hasRun || active != "inactive" && slices.Contains(activeStates, active)
	if !u.isDown() {
		u.setup = nil // systemd may have loaded a new file to start the unit
	}
}

func (u *unitState) isDown() bool { return slices.Contains(downStates, u.active) }

// hasKnownStates reports whether this release knows each value that systemd has given for the unit.
func (u *unitState) hasKnownStates() bool {
	return slices.Contains(activeStates, u.active) && slices.Contains(loadStates, u.load) && (u.setup == nil || slices.Contains(fileStates, u.setup.fileState))
}

// isMissing reports whether nothing shows that the unit exists.
func (u *unitState) isMissing() bool {
	if u.setup == nil {
		return u.load == "" && !u.hasRun
	}
	return u.load == "" && (u.setup.fileState == "" || u.setup.fileState == "transient")
}

// inUse returns whether a repair may act on the unit. That is unknown for a unit that is down, until its setup is looked up.
func (u *unitState) inUse() reflexes.Value {
	switch {
	case !u.hasKnownStates():
		return reflexes.Bool(false)
	case !u.isDown():
		return reflexes.Bool(true)
	case u.setup == nil:
		return reflexes.Value{}
	case u.isMissing(), u.load == "not-found", u.load == "masked", slices.Contains(maskedStates, u.setup.fileState):
		return reflexes.Bool(false)
	}
	return reflexes.Bool(u.hasRun || u.setup.isWanted || slices.Contains(enabledStates, u.setup.fileState))
}

// uptime returns the seconds since the unit became active, given the time on systemd's monotonic clock.
func (u *unitState) uptime(monotonic time.Duration) reflexes.Value {
	switch {
	case !slices.Contains(runningStates, u.active):
		return reflexes.Float(0)
	case u.activeSince == 0:
		return reflexes.Value{}
	}
	return reflexes.Float(max(monotonic-u.activeSince, 0).Seconds())
}

// unitVars has the counters last, so that a rule evaluates a failure with the state that followed it.
var unitVars = [...]reflexes.VarID{
	reflexes.UnitInUse, reflexes.UnitState, reflexes.UnitSub, reflexes.UnitUptime, reflexes.UnitFailures, reflexes.UnitAutoRestarts,
}

// unitValues has a value for each of unitVars.
type unitValues [len(unitVars)]reflexes.Value

// values returns the unit's variables. Its use and uptime are known only if they are needed.
func (u *unitState) values(needsUse, needsUptime bool, monotonic time.Duration) unitValues {
	var inUse, state, sub, uptime reflexes.Value
	if needsUse {
		inUse = u.inUse()
	}
	if !u.isMissing() {
		sub = reflexes.Text(u.sub)
	}
	if !u.isMissing() && u.hasKnownStates() {
		state = reflexes.Text(u.active)
	}
	if needsUptime && state.Known() {
		uptime = u.uptime(monotonic)
	}
	return unitValues{inUse, state, sub, uptime, reflexes.Int(u.failures), reflexes.Int(u.autoRestarts)}
}

// appendChanges appends a reading for each value that has changed. An uptime expires, so it is repeated.
func (u *unitState) appendChanges(dst []reflexes.Reading, name string, values unitValues, at reflexes.Uptime) []reflexes.Reading {
	for i, id := range unitVars {
		if values[i] != u.reported[i] || id == reflexes.UnitUptime && values[i].Known() {
			dst = append(dst, newReading(id, unitTarget(name), values[i], at))
		}
	}
	u.reported = values
	return dst
}

func unitTarget(name string) reflexes.Target {
	return reflexes.Target{Scope: reflexes.ScopeUnit, Name: name}
}

// unitNeeds says for which units the rules need more than the state. It is immutable.
type unitNeeds struct {
	rules    []*reflexes.Rule
	names    []string // the units that rules name
	patterns []string // the patterns of the rules that need to know which of their units are in use
	others   bool     // something other than a rule reads the variables
}

func newUnitNeeds(rules []*reflexes.Rule, others bool) *unitNeeds {
	n := &unitNeeds{rules: rules, others: others}
	for _, r := range rules {
		n.names = append(n.names, r.Units()...)
		if pattern := r.PatternOfUnitsInUse(); pattern != "" {
			n.patterns = append(n.patterns, pattern)
		}
	}
	slices.Sort(n.names)
	n.names = slices.Compact(n.names)
	return n
}

// wantsUse reports whether a rule needs to know if the unit is in use.
func (n *unitNeeds) wantsUse(name string) bool {
	return slices.Contains(n.names, name) ||
		slices.ContainsFunc(n.rules, func(r *reflexes.Rule) bool { return r.PatternOfUnitsInUse() != "" && r.AppliesTo(unitTarget(name)) })
}

// wantsUptime reports whether the unit's uptime is read.
func (n *unitNeeds) wantsUptime(name string) bool {
	return n.others || slices.ContainsFunc(n.rules, func(r *reflexes.Rule) bool { return readsUnitUptime(r) && r.AppliesTo(unitTarget(name)) })
}

// wantsAnyUptime reports whether the uptime of some unit is read.
func (n *unitNeeds) wantsAnyUptime() bool {
	return n.others || slices.ContainsFunc(n.rules, readsUnitUptime)
}

func readsUnitUptime(r *reflexes.Rule) bool { return slices.Contains(r.Reads(), reflexes.UnitUptime) }

// unitPath is the D-Bus path prefix of systemd's unit objects.
const unitPath = "/org/freedesktop/systemd1/unit/"

// unitName returns the name of the unit at a D-Bus object path. In such a path, each byte other than a letter or digit
// is escaped as _ and two hexadecimal digits.
func unitName(path string) (string, bool) {
	escaped, ok := strings.CutPrefix(path, unitPath)
	if !ok || escaped == "" || len(escaped) > 1024 {
		return "", false
	}

	var b strings.Builder
	for i := 0; i < len(escaped); i++ {
		if escaped[i] != '_' {
			b.WriteByte(escaped[i])
			continue
		}
		if i+2 >= len(escaped) {
			return "", false
		}
		hi, ok1 := hexDigit(escaped[i+1])
		lo, ok2 := hexDigit(escaped[i+2])
		if !ok1 || !ok2 {
			return "", false
		}
		b.WriteByte(hi<<4 | lo)
		i += 2
	}
	return b.String(), true
}

func hexDigit(c byte) (byte, bool) {
	switch {
	case c >= '0' && c <= '9':
		return c - '0', true
	case c >= 'a' && c <= 'f':
		return c - 'a' + 10, true
	}
	return 0, false
}
