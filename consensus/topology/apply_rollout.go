package topology

import (
	"maps"
	"slices"
)

// MaxReason is the most bytes of a stored reason.
const MaxReason = 1024

// rolloutEditor records the progress of rollouts and applies rollbacks.
type rolloutEditor struct {
	state *State
	tx    *txn
	homes *homeEditor
}

func (ed *rolloutEditor) set(c SetRollout) *Rejected {
	e, ok := ed.state.apps.Get([]byte(c.App))
	if !ok {
		return unknownApp("record rollout of", c.App)
	}
	switch {
	case c.Rollout.Version != e.Version:
		return reject(RejectConflict, "record rollout of app %s: its version is %s, not %s", c.App, e.Version, c.Rollout.Version)
	case c.Rollout.Started != e.Rollout.Started:
		return reject(RejectConflict, "record rollout of app %s: the rollout of index %d is over, another began at %d", c.App, c.Rollout.Started, e.Rollout.Started)
	case len(c.Rollout.Reason) > MaxReason:
		return reject(RejectInvalid, "record rollout of app %s: its reason is longer than %d bytes", c.App, MaxReason)
	case c.Revert && !e.OnTrial():
		return reject(RejectConflict, "revert app %s: it has no other version that was proved", c.App)
	case c.Rollout == e.Rollout && !c.Flip && !c.Revert && !c.Wait && (c.Rollout.Outcome != OutcomeDone || e.Stable == e.Version):
		return nil
	}
	next := e.App
	if next.Rollout = c.Rollout; c.Wait {
		next.Rollout.Waits = ed.tx.index
	}
	switch {
	case c.Revert:
		next = next.reverted(ed.tx.index, c.Rollout.Reason)
		next.History = withOutcome(e.History, e.Version, OutcomeRolledBack, c.Rollout.Reason)
		ed.homes.followSpec(&next, e.App)
	case c.Flip:
		next.Stable = e.Version
		ed.flip(c.App)
	case c.Rollout.Outcome == OutcomeRolledBack:
		next.History = withOutcome(e.History, e.Version, OutcomeDone, "")
	case c.Rollout.Outcome != "":
		next.History = withOutcome(e.History, e.Version, c.Rollout.Outcome, c.Rollout.Reason)
	}
	if c.Rollout.Outcome == OutcomeDone {
		next.Stable = e.Version
	}
	ed.tx.setApp(next)
	ed.wakeForSmoke(e.App, next)
	return nil
}

// flip swaps the regular and the surge copies. No copy restarts.
func (ed *rolloutEditor) flip(app string) {
	for _, p := range collect(prefixed(ed.state.copies, app)) {
		if p.Relief == nil {
			ed.tx.toggleSurge(p)
		}
	}
}

// wakeForSmoke notifies the hosts whose smoke checks begin or end.
func (ed *rolloutEditor) wakeForSmoke(before, after App) {
	for p := range prefixed(ed.state.copies, after.Spec.Name) {
		if before.assignment(*p).Smoke != after.assignment(*p).Smoke {
			ed.tx.touched[p.Host] = true
		}
	}
}

// reverted returns the app with a rollback to its stable version under way.
func (a App) reverted(index uint64, reason string) App {
	failed := a.Version
	a = a.withVersion(a.Stable, index)
	a.Rollout = Rollout{Version: a.Version, From: a.Version, Started: index, Phase: PhaseRolling, Back: true, Failed: failed, Reason: reason}
	return a
}

// withVersion returns the app with the versioned fields of its specification taken from
// version.
func (a App) withVersion(version string, index uint64) App {
	a.Spec = a.specAt(version)
	a.Version, a.Modified = version, index
	a.Versions = maps.Clone(a.Versions)
	a.Versions[version] = a.Spec
	return a
}

func (ed *rolloutEditor) rollback(c Rollback) *Rejected {
	e, ok := ed.state.apps.Get([]byte(c.App))
	if !ok {
		return unknownApp("roll back", c.App)
	}
	to := c.To
	if to == "" {
		to = e.Earlier()
	}
	switch _, kept := e.Versions[to]; {
	case to == "":
		return reject(RejectConflict, "roll back app %s: it has no earlier version that was proved; see its history", c.App)
	case to == e.Version && e.Rollout.Back && e.Rollout.Outcome == "":
		return nil // that rollback is under way
	case to == e.Version:
		return reject(RejectConflict, "roll back app %s: version %s is the present one; see its history for others", c.App, to)
	case !kept:
		return reject(RejectUnknown, "roll back app %s: version %q is not kept; see its history for those that are", c.App, to)
	}
	next, to, r := ed.state.secrets.revive(e.App, to, c.As)
	if r != nil {
		return r
	}
	// Abandoning a trial needs no signature, because the old version still runs.
	if r := mayRun(ed.state, "roll back app "+c.App+" to version "+to, next.Versions[to]); r != nil && !(e.OnTrial() && to == e.Stable) {
		return r
	}
	next.Signed = ed.state.keyring.signedVersions(next, to)
	if e.OnTrial() && to == e.Stable {
		const reason = "a user asked for it"
		next = next.reverted(ed.tx.index, reason)
		next.History = withOutcome(e.History, e.Version, OutcomeRolledBack, reason)
	} else {
		next = next.withVersion(to, ed.tx.index)
		if r := checkPairRoutes("roll back", next.Spec); r != nil {
			return r
		}
		next.Rollout = Rollout{Version: to, Started: ed.tx.index, Back: true}
	}
	next.History = withEntry(next.History, Applied{Version: to, Index: ed.tx.index, At: c.At, By: ed.tx.historyBy(), Back: true})
	ed.homes.followSpec(&next, e.App)
	ed.tx.setApp(next)
	return nil
}

// Earlier returns the default target of a rollback: the stable version during a trial,
// otherwise the last other version that was proved, apart from renewals. It is empty if there is none.
func (a App) Earlier() string {
	if a.OnTrial() {
		return a.Stable
	}
	for _, h := range slices.Backward(a.History) {
		if h.Outcome == OutcomeDone && h.Version != a.Version && !a.renewalOf(h.Version) {
			return h.Version
		}
	}
	return ""
}

// GivenUp returns the last version that was rolled back, and the reason, if that rollback is
// done or under way. A rollback without a target then has nothing to undo. The result is empty
// if the earlier version fails too.
func (a App) GivenUp() (version, why string) {
	n := len(a.History)
	if n == 0 || a.Rollout.Outcome == OutcomeHeld {
		return "", ""
	}
	if last := a.History[n-1]; last.Outcome == OutcomeRolledBack && last.Version != a.Version {
		return last.Version, last.Reason
	}
	if a.Rollout.Outcome == "" && a.Rollout.Failed != "" {
		return a.Rollout.Failed, a.Rollout.Reason
	}
	return "", ""
}

// withEntry returns a copy of history with entry appended.
func withEntry(history []Applied, entry Applied) []Applied {
	list := slices.Clone(history)
	if n := len(list); n > 0 && list[n-1].Outcome == "" {
		list[n-1].Outcome = OutcomeSuperseded
	}
	list = append(list, entry)
	return list[max(0, len(list)-MaxHistory):]
}

// withOutcome returns a copy of history with the outcome set in the last entry of version.
func withOutcome(history []Applied, version string, outcome Outcome, reason string) []Applied {
	list := slices.Clone(history)
	for i := range slices.Backward(list) {
		if list[i].Version == version {
			// A version that was proved stays so when a restart of it is held.
			if list[i].Outcome != OutcomeDone {
				list[i].Outcome, list[i].Reason = outcome, reason
			}
			break
		}
	}
	return list
}

// SurgeLimit returns the most surge copies that an app may have.
func (a App) SurgeLimit(asked int) int {
	switch {
	case !a.Surges():
		return 0
	case a.BlueGreen():
		return asked
	}
	return max(1, a.Spec.Update.Parallel, a.Spec.Update.Canary)
}
