package planner

import (
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
)

// updateDowntimeWarnings returns a warning for each app that users reach from outside, and whose update stops its only copy
// before the next one starts. An app that declares update.order gets no warning, because its user has chosen the
// order. Only a plan shows it, because such an update is an ordinary one.
func updateDowntimeWarnings(s *state.State, decls intent.Intents) (warnings []string) {
	for _, spec := range decls.Apps {
		app, exists := s.App(spec.Name)
		exposed := len(spec.Routes) > 0 || slices.ContainsFunc(slices.Collect(maps.Values(spec.Ports)), func(p intent.Port) bool { return p.Publish != "" })
		if !exists || !exposed || app.Stopped || spec.Copies() != 1 || spec.Singleton ||
			spec.Update.Order != "" || !hasWritableVolume(spec) && !spec.KeepsData() || s.VersionOf(spec) == app.Version {
			continue
		}
		warnings = append(warnings, spec.Name+" does not answer during this update, because its only copy has volumes and stops first; "+
			"if two copies may use them at once, share them and set update.order to start-first, or else set stop-first to end this warning")
	}
	return warnings
}
