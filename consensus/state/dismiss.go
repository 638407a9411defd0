package state

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// DismissAppWarnings is the command by which a user acknowledges an app's warnings about past incidents: possibly lost writes, a failed
// restore, or a rollback. The warnings disappear until such an incident happens again.
type DismissAppWarnings struct {
	App string `json:"app"`
	// MountHome also ends the notice that a writable mount gives the app's copies a home.
	MountHome bool `json:"mount_home,omitempty"`
}

func (ed *rolloutEditor) dismissNotices(c DismissAppWarnings) *topology.Rejected {
	e, ok := ed.state.apps.Get([]byte(c.App))
	if !ok {
		return unknownApp("dismiss notices of", c.App)
	}

	next := e.App
	next.Rollout.Dismissed = next.Rollout.Outcome == topology.OutcomeRolledBack
	next.Homes = slices.Clone(next.Homes)
	for i := range next.Homes {
		next.Homes[i].DismissedLoss, next.Homes[i].RestoreFailed = next.Homes[i].LossAt, false
	}
	next.MountHomeKnown = next.MountHomeKnown || c.MountHome
	if next.Rollout != e.Rollout || next.MountHomeKnown != e.MountHomeKnown ||
		slices.ContainsFunc(e.Homes, func(h Home) bool { return h.DismissedLoss != h.LossAt || h.RestoreFailed }) {
		ed.tx.setApp(next)
	}
	return nil
}

// DataLossAcknowledged reports whether a user has dismissed the notice about the latest loss of writes.
func (h Home) DataLossAcknowledged() bool { return h.DismissedLoss != 0 && h.DismissedLoss == h.LossAt }
