package overview

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

// Rollback returns the action that takes an app back to the last good version before its current one, and reports whether
// there is such a version. history has the newest entry first. A second rollback goes further back, and never returns to a
// version that the first one has left.
func Rollback(app string, history []api.AppVersion) (troubles.Action, bool) {
	i := slices.IndexFunc(history, func(v api.AppVersion) bool { return v.Current })
	if i < 0 {
		return troubles.Action{}, false
	}

	current, returnedTo := history[i].Version, ""
	for _, v := range history[i:] {
		switch {
		case returnedTo != "" && v.Version != returnedTo: // a rollback has left this version
		case v.Version != current && v.Outcome == string(topology.OutcomeDone):
			return troubles.Action{
				Label: "Roll back", Question: "Roll all of " + app + " back to version " + v.Version + "?",
				Path: troubles.AppActionURLPath(app, "rollback"), Body: api.RollbackRequest{To: v.Version},
			}, true
		case v.Back:
			returnedTo = v.Version
		default:
			returnedTo = ""
		}
	}
	return troubles.Action{}, false
}
