package state

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
)

// TrustBoundariesOf returns the mesh's restrictions on worker hosts and on app-scoped tokens, with defaults filled in.
func TrustBoundariesOf(s *State) topology.Boundaries {
	return fillUnsetBoundaries(s.boundaries, topology.Boundaries{Workers: topology.BoundaryAny, ConfinedReach: topology.BoundaryAny})
}

func fillUnsetBoundaries(b topology.Boundaries, base topology.Boundaries) topology.Boundaries {
	return topology.Boundaries{Workers: cmp.Or(b.Workers, base.Workers), ConfinedReach: cmp.Or(b.ConfinedReach, base.ConfinedReach)}
}

// ValidateTrustBoundaries validates the fields that are set.
func ValidateTrustBoundaries(b topology.Boundaries) error {
	return cmp.Or(validateBoundary(b.Workers, SettingWorkers, topology.BoundaryOptIn), validateBoundary(b.ConfinedReach, SettingConfinedReach, topology.BoundaryOwn))
}

func validateBoundary(b topology.Boundary, setting string, restrictive topology.Boundary) error {
	if b != "" && b != topology.BoundaryAny && b != restrictive {
		return fmt.Errorf("set %s: %.40q is neither %s nor %s", setting, b, topology.BoundaryAny, restrictive)
	}
	return nil
}

func (ed *settingsEditor) setTrustBoundaries(c topology.Boundaries) *topology.Rejected {
	if err := ValidateTrustBoundaries(c); err != nil {
		return reject(topology.RejectInvalid, "%v", err)
	}
	before := TrustBoundariesOf(ed.state)
	next := fillUnsetBoundaries(c, before)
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
func CheckCanRestrictWorkers(s *State) *topology.Rejected {
	next := *s
	next.boundaries.Workers = topology.BoundaryOptIn
	if apps := appsOnForbiddenWorkers(&next); len(apps) > 0 && s.boundaries != next.boundaries {
		return reject(topology.RejectConflict, "set workers=opt-in: these apps have copies on workers and do not allow that: %s; "+
			"give them place.workers = true, or drain the workers first", strings.Join(apps, ", "))
	}
	return nil
}

// appsOnForbiddenWorkers returns the apps that have a copy on a worker, or are moving one there, although the "workers"
// setting forbids it.
func appsOnForbiddenWorkers(s *State) (apps []string) {
	for p := range radix.Values(s.copies) {
		if RuleAgainstWorker(s, p.App, p.Host) == optInRule {
			apps = append(apps, p.App)
		}
	}
	for x := range radix.Values(s.transfers) {
		if RuleAgainstWorker(s, x.App, x.To) == optInRule {
			apps = append(apps, x.App)
		}
	}
	slices.Sort(apps)
	return slices.Compact(apps)
}
