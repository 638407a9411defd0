package state

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
	"github.com/ganglion-mesh/ganglion/internal/spec"
)

// CheckDependencies validates new declarations against the rest of the mesh. Every app and port that they refer to, or list
// in "after", must exist once they are applied. Service names must be unique too, and no volume may arise on a worker
// that its app does not allow. The check runs before the command enters the Raft log, and the state machine does not repeat it.
func CheckDependencies(s *State, put PutIntents) *topology.Rejected {
	if r := cmp.Or(checkServiceNamesUnique(s, put), checkFirstVolumes(s, put.Intents.Apps)); r != nil {
		return r
	}
	if len(s.groups) == 0 && !slices.ContainsFunc(put.Intents.Apps, func(spec intent.App) bool { return dependsOnOthers(spec) || spec.Grouped() }) {
		return nil
	}

	declared := map[string]intent.App{}
	for e := range radix.Values(s.apps) {
		if !put.MayPruneApp(e.Set, e.Spec.Name) {
			declared[e.Spec.Name] = e.Spec
		}
	}

	for _, spec := range put.Intents.Apps {
		declared[spec.Name] = spec
	}
	if err := intent.CheckDependencies(put.Intents.Apps, declared); err != nil {
		return reject(topology.RejectInvalid, "%v", err)
	}
	return nil
}

// dependsOnOthers reports whether an app refers to other apps or starts after them.
func dependsOnOthers(spec intent.App) bool { return len(spec.After) > 0 || len(spec.References()) > 0 }

// MissingDependencyWarnings returns a warning for each app or port that spec depends on and that is no longer declared.
func MissingDependencyWarnings(s *State, app intent.App) (out []string) {
	for _, ref := range app.References() {
		other, _ := s.App(ref.App)
		if !other.Spec.Provides(ref) {
			out = append(out, fmt.Sprintf("%s refers to %v, which is no longer declared; connections to it are refused", app.Name, ref))
		}
	}
	for _, name := range app.After {
		if _, ok := s.App(name); !ok {
			out = append(out, fmt.Sprintf("%s starts after %s, which is no longer declared; new copies wait %v for it", app.Name, name, spec.AfterLimit(app)))
		}
	}
	return out
}

// runningAppsUsingServiceIPs returns the running apps that have another app's service address in their configuration, through
// a placeholder such as ${app.db.port}.
func runningAppsUsingServiceIPs(s *State) []string {
	refers := map[string]bool{}
	for e := range radix.Values(s.apps) {
		if !e.Stopped && len(e.Spec.References()) > 0 {
			refers[e.Spec.Name] = true
		}
	}
	for p := range radix.Values(s.copies) {
		if e, _ := s.apps.Get([]byte(p.App)); !p.Stopped && p.Version != e.Version && len(e.Versions[p.Version].References()) > 0 {
			refers[p.App] = true
		}
	}
	return slices.Sorted(maps.Keys(refers))
}

// IsIdleBlueGreenCopy reports whether a copy belongs to the idle set of a blue-green update, which gets no
// requests.
func (a App) IsIdleBlueGreenCopy(p Placement) bool {
	secondServes := a.Rollout.Phase == topology.PhaseServing && a.Rollout.Outcome == ""
	return p.Surge != secondServes && p.Relief == nil && a.BlueGreen()
}
