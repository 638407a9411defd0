package senses

import (
	"strings"

	"github.com/ganglion-mesh/ganglion/reflexes"
)

// unitTable holds the state of systemd's units, and turns changes into readings. It does no I/O. It is kept between
// calls of Units.Run, so that a unit's failure in between is detected.
type unitTable struct {
	units  map[string]*unitState
	listed bool // the first listing is complete, so any unit that appears later is new
}

type unitState struct {
	active, sub string
	failures    int64
	reported    bool           // the unit's state has been reported since the sense last started
	seen        bool           // the unit is in the current listing
	hasRun      bool           // the unit has been seen in a state other than inactive
	inUse       reflexes.Value // the last reading of unit.in_use; unknown unless a rule names the unit
}

// maxUnits limits how many systemd units are tracked.
const maxUnits = 2048

func newUnitTable() *unitTable { return &unitTable{units: map[string]*unitState{}} }

// markAllUnitsDirty marks all units to be reported again.
func (t *unitTable) markAllUnitsDirty() {
	for _, u := range t.units {
		u.reported, u.inUse = false, reflexes.Value{}
	}
}

// isIgnoredUnit reports whether a systemd unit is not tracked: devices, of which there are hundreds, and the short-lived
// units that are created for each run of a check or a user's command, and each pause of a copy.
func isIgnoredUnit(name string) bool {
	return strings.HasSuffix(name, ".device") || strings.HasPrefix(name, "ganglion.check-") || strings.HasPrefix(name, "ganglion.guard-") ||
		strings.HasPrefix(name, "ganglion.hook-")
}

// reset forgets the units' states, so that a unit that is later found failed does not count as a new failure.
func (t *unitTable) reset() {
	t.listed = false
	for _, u := range t.units {
		u.active, u.sub = "", ""
	}
}

// updateUnit updates a systemd unit's ActiveState and SubState. It appends a reading to dst for each value that changed. An
// empty state leaves the old one in place.
func (t *unitTable) updateUnit(name, active, sub string, at reflexes.Uptime, dst []reflexes.Reading) []reflexes.Reading {
	if isIgnoredUnit(name) {
		return dst
	}
	u := t.units[name]
	if u == nil {
		if len(t.units) >= maxUnits {
			return dst
		}
		u = &unitState{}
		t.units[name] = u
	}

	u.seen = true
	if active == "" {
		active = u.active
	}
	if sub == "" {
		sub = u.sub
	}

	target := reflexes.Target{Scope: reflexes.ScopeUnit, Name: name}
	failed := active == "failed" && u.active != "failed" && (u.active != "" || t.listed)
	if failed {
		u.failures++
	}

	if u.active != active || !u.reported {
		dst = append(dst, newReading(reflexes.UnitState, target, reflexes.Text(strings.Clone(active)), at))
	}
	if u.sub != sub || !u.reported {
		dst = append(dst, newReading(reflexes.UnitSub, target, reflexes.Text(strings.Clone(sub)), at))
	}
	if failed || !u.reported {
		dst = append(dst, newReading(reflexes.UnitFailures, target, reflexes.Int(u.failures), at))
	}
	u.active, u.sub, u.reported = active, sub, true
	if u.hasRun = u.hasRun || active != "inactive"; active != "inactive" && u.inUse.Known() {
		dst = t.setInUse(name, true, at, dst)
	}
	return dst
}

// setInUse appends a reading of unit.in_use to dst if the value has changed. The unit need not be installed.
func (t *unitTable) setInUse(name string, inUse bool, at reflexes.Uptime, dst []reflexes.Reading) []reflexes.Reading {
	target := reflexes.Target{Scope: reflexes.ScopeUnit, Name: name}
	u := t.units[name]
	if wasRemoved := u != nil && !u.seen && u.active != ""; wasRemoved {
		u, dst = nil, appendEmptyReadings(dst, target, at, reflexes.UnitState, reflexes.UnitSub, reflexes.UnitFailures)
	}
	if u == nil {
		u = &unitState{}
		t.units[name] = u
	}

	u.seen = true
	if value := reflexes.Bool(inUse); u.inUse != value {
		u.inUse, dst = value, append(dst, newReading(reflexes.UnitInUse, target, value, at))
	}
	return dst
}

// hasRun reports whether the unit has been seen in a state other than inactive.
func (t *unitTable) hasRun(name string) bool { return t.units[name] != nil && t.units[name].hasRun }

// beginListing begins a full listing of units. removeUnlistedUnits then removes the units that were not set in between.
func (t *unitTable) beginListing() {
	for _, u := range t.units {
		u.seen = false
	}
}

// isUnlisted reports whether a unit has not appeared in the current listing, which began with beginListing.
func (t *unitTable) isUnlisted(name string) bool {
	u := t.units[name]
	return u == nil || !u.seen
}

// state returns the state of a unit, which must be in the table.
func (t *unitTable) state(name string) (active, sub string) {
	u := t.units[name]
	return u.active, u.sub
}

func (t *unitTable) removeUnlistedUnits(at reflexes.Uptime, dst []reflexes.Reading) []reflexes.Reading {
	t.listed = true
	for name, u := range t.units {
		if u.seen {
			continue
		}
		delete(t.units, name)
		dst = appendEmptyReadings(dst, reflexes.Target{Scope: reflexes.ScopeUnit, Name: name}, at, unitVars...)
	}
	return dst
}

var unitVars = []reflexes.VarID{reflexes.UnitState, reflexes.UnitSub, reflexes.UnitInUse, reflexes.UnitFailures}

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
