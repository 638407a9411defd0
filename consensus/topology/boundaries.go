package topology

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
)

// Boundary says how strictly the mesh limits a less trusted party. It is the value of two settings: "workers" limits which
// apps run on worker hosts, and "confined_reach" limits app-scoped operator tokens.
type Boundary string

// Values of Boundary.
const (
	BoundaryAny   Boundary = "any"    // no restriction; the default
	BoundaryOptIn Boundary = "opt-in" // a worker gets only apps that allow it
	BoundaryOwn   Boundary = "own"    // an operator limited to some apps cannot make them depend on other apps
)

// Boundaries holds two security settings of the mesh. One limits which apps may run on worker hosts. The other limits what
// operators with app-scoped tokens may refer to. In a command, an empty field leaves its setting unchanged.
type Boundaries struct {
	Workers       Boundary `json:"workers,omitempty"`
	ConfinedReach Boundary `json:"confined_reach,omitempty"`
}

// TrustBoundariesOf returns the mesh's restrictions on worker hosts and on app-scoped tokens, with defaults filled in.
func TrustBoundariesOf(s *State) Boundaries {
	return s.boundaries.fillUnsetFrom(Boundaries{Workers: BoundaryAny, ConfinedReach: BoundaryAny})
}

func (b Boundaries) fillUnsetFrom(base Boundaries) Boundaries {
	return Boundaries{Workers: cmp.Or(b.Workers, base.Workers), ConfinedReach: cmp.Or(b.ConfinedReach, base.ConfinedReach)}
}

// ValidateTrustBoundaries validates the fields that are set.
func ValidateTrustBoundaries(b Boundaries) error {
	return cmp.Or(b.Workers.validateSettingValue(SettingWorkers, BoundaryOptIn), b.ConfinedReach.validateSettingValue(SettingConfinedReach, BoundaryOwn))
}

func (b Boundary) validateSettingValue(setting string, restrictive Boundary) error {
	if b != "" && b != BoundaryAny && b != restrictive {
		return fmt.Errorf("set %s: %.40q is neither %s nor %s", setting, b, BoundaryAny, restrictive)
	}
	return nil
}

func (ed *settingsEditor) setTrustBoundaries(c Boundaries) *Rejected {
	if err := ValidateTrustBoundaries(c); err != nil {
		return reject(RejectInvalid, "%v", err)
	}
	before := TrustBoundariesOf(ed.state)
	next := c.fillUnsetFrom(before)
	if next == before {
		return nil
	}
	ed.state.boundaries, ed.tx.changed = next, true
	ed.tx.queueSettingChangeEvent(SettingWorkers, string(before.Workers), string(next.Workers))
	ed.tx.queueSettingChangeEvent(SettingConfinedReach, string(before.ConfinedReach), string(next.ConfinedReach))
	return nil
}

// CheckCanRestrictWorkers checks that the mesh can switch to workers=opt-in. It fails if an app that has not opted in has a copy on a
// worker host. After the switch, such a copy would be stuck there with its data, or be moved or stopped without warning.
// Call it before proposing the command: Apply cannot, because it does not compile placement expressions.
func CheckCanRestrictWorkers(s *State) *Rejected {
	next := *s
	next.boundaries.Workers = BoundaryOptIn
	if apps := appsOnForbiddenWorkers(&next); len(apps) > 0 && s.boundaries != next.boundaries {
		return reject(RejectConflict, "set workers=opt-in: these apps have copies on workers and do not allow that: %s; "+
			"give them place.workers = true, or drain the workers first", strings.Join(apps, ", "))
	}
	return nil
}

// appsOnForbiddenWorkers returns the apps that have a copy on a worker, or are moving one there, although the "workers"
// setting forbids it.
func appsOnForbiddenWorkers(s *State) (apps []string) {
	for p := range radix.Values(s.copies) {
		if BlockedByWorkerPolicy(s, p.App, p.Host) {
			apps = append(apps, p.App)
		}
	}
	for x := range radix.Values(s.transfers) {
		if BlockedByWorkerPolicy(s, x.App, x.To) {
			apps = append(apps, x.App)
		}
	}
	slices.Sort(apps)
	return slices.Compact(apps)
}
