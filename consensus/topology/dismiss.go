package topology

import "slices"

// Dismiss ends an app's troubles about past events: that a copy may have lost writes, that a restore has failed, and that
// a version was rolled back. A later event of such a kind gives a new trouble.
type Dismiss struct {
	App string `json:"app"`
}

func (ed *rolloutEditor) dismissNotices(c Dismiss) *Rejected {
	e, ok := ed.state.apps.Get([]byte(c.App))
	if !ok {
		return unknownApp("dismiss notices of", c.App)
	}

	next := e.App
	next.Rollout.Dismissed = next.Rollout.Outcome == OutcomeRolledBack
	next.Homes = slices.Clone(next.Homes)
	for i := range next.Homes {
		next.Homes[i].DismissedLoss, next.Homes[i].RestoreFailed = next.Homes[i].LossAt, false
	}
	if next.Rollout != e.Rollout || slices.ContainsFunc(e.Homes, func(h Home) bool { return h.DismissedLoss != h.LossAt || h.RestoreFailed }) {
		ed.tx.setApp(next)
	}
	return nil
}

// LossIsDismissed reports whether a user has dismissed the notice about the latest loss of writes.
func (h Home) LossIsDismissed() bool { return h.DismissedLoss != 0 && h.DismissedLoss == h.LossAt }
