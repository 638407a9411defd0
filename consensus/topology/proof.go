package topology

import (
	"cmp"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
)

// A proof verifies a backup: it restores the last backup of a copy into a scratch copy, and runs the app's checks
// there. A running proof is a OneOff with Proof set, so its host gets the package and the secrets of the app.

// Proof records the results of the backup verifications of one copy. Times are Unix milliseconds.
type Proof struct {
	N     int    `json:"n"`
	ID    uint64 `json:"id"` // OneOff.ID of the last verification that had a result
	Tried int64  `json:"tried"`
	Why   string `json:"why,omitempty"` // why the last verification failed; empty if it passed

	Proved int64       `json:"proved,omitempty"` // when the last successful verification ended
	Passed ProofResult `json:"passed,omitzero"`
}

// ProofResult is the outcome of one backup verification.
type ProofResult struct {
	Snapshot  string `json:"snapshot,omitempty"`   // restic's id of the backup
	RestoreMS int64  `json:"restore_ms,omitempty"` // time until the temporary copy had all the data and passed its checks
	FilesOnly string `json:"files_only,omitempty"` // why only the files were verified, without starting a temporary copy
	Why       string `json:"why,omitempty"`        // why the verification failed; empty if it passed
}

// ProofOrder tells a host to verify a backup by restoring it into a scratch copy.
type ProofOrder struct {
	ID uint64 `json:"id"`
	// Assignment describes the throwaway copy into which the backup is restored. It runs the app's stable version. Its Data
	// field is unset, so that the host cannot touch the real volumes.
	Assignment Assignment    `json:"assignment"`
	Backup     intent.Backup `json:"backup"`
	Lineage    Lineage       `json:"lineage,omitempty"` // version history of the real copy's data, used to pick the matching backup
}

// ProofStatus is the state of the verification of a copy's backups.
type ProofStatus struct {
	RunsOn string `json:"runs_on,omitempty"` // the host on which a verification is running now
	Number uint64 `json:"number,omitempty"`  // identifies the last completed restore test, by the state revision at its start

	// The fields below describe the last verification that passed.
	Proved    time.Time `json:"proved,omitzero"`
	Snapshot  string    `json:"snapshot,omitempty"`
	RestoreMS int64     `json:"restore_ms,omitempty"`
	FilesOnly string    `json:"files_only,omitempty"` // why the verification only restored and compared files, without starting a copy

	// The fields below are set if the last verification failed.
	Failed time.Time `json:"failed,omitzero"`
	Why    string    `json:"why,omitempty"`
}

// Proof returns the backup verification record of copy n. It is zero if no verification has had a result.
func (a App) Proof(n int) Proof {
	if i, ok := a.findTestRestore(n); ok {
		return a.Proofs[i]
	}
	return Proof{}
}

func (a App) findTestRestore(n int) (int, bool) {
	return slices.BinarySearchFunc(a.Proofs, n, func(p Proof, n int) int { return cmp.Compare(p.N, n) })
}

// RunningProofs returns the one-offs that are verifying a backup.
func (s *State) RunningProofs() []OneOff {
	return slices.DeleteFunc(slices.Clone(s.oneOffs), func(o OneOff) bool { return !o.Proof })
}

// checkTestRestore returns why a backup verification cannot begin or must end, or nil. checkOneOff makes the checks that
// apply to every one-off.
func checkTestRestore(o OneOff, app App, host Host) *Rejected {
	home, has := app.Home(o.N)
	switch {
	case !has || !app.BacksUp(home):
		return reject(RejectInvalid, "verify %s: it has no backup; add backup { to = \"TARGET\" } to a volume", o.copyKey())
	case host.Worker:
		return reject(RejectConflict, "verify %s: host %s is a worker, and must not get the credentials of a backup target", o.copyKey(), host.Name)
	}
	return nil
}

// finishOneOff removes a finished task from the state. For a restore test or a dump import, it also stores the result.
func (ed *oneOffEditor) finishOneOff(c EndOneOff) {
	named := func(o OneOff) bool { return o.ID == c.ID && o.Host == c.Host }
	if i := slices.IndexFunc(ed.state.oneOffs, named); i >= 0 && c.Result != nil {
		if o := ed.state.oneOffs[i]; o.Proof {
			ed.recordTestRestore(o, *c.Result)
		} else if o.Loads() {
			ed.recordDumpLoadResult(o, c.Result.Why)
		}
	}
	ed.endMatching(named)
}

func (ed *oneOffEditor) recordTestRestore(o OneOff, result ProofResult) {
	e, _ := ed.state.apps.Get([]byte(o.App))
	p := e.Proof(o.N)
	p.N, p.ID, p.Tried, p.Why = o.N, o.ID, ed.tx.at, Clip(result.Why)
	if p.Why == "" {
		p.Proved, p.Passed = ed.tx.at, ProofResult{Snapshot: Clip(result.Snapshot), RestoreMS: result.RestoreMS, FilesOnly: Clip(result.FilesOnly)}
	}

	next := e.App
	next.Proofs = slices.Clone(next.Proofs)
	if i, ok := next.findTestRestore(o.N); ok {
		next.Proofs[i] = p
	} else {
		next.Proofs = slices.Insert(next.Proofs, i, p)
	}
	ed.state.apps = insert(ed.state.apps, o.App, newAppEntry(next, e))
}

// addTestRestores tells a host which backups to verify by a trial restore. It appends these tasks, and the packages that
// they need, to the host's assignments.
func (s *State) addTestRestores(out *HostAssignments) {
	for _, o := range s.oneOffs {
		app, declared := s.App(o.App)
		if !o.Proof || o.Host != out.Host || !declared {
			continue
		}
		as := app.assignmentFor(s.placementFor(o))
		order := ProofOrder{ID: o.ID, Assignment: Assignment{Placement: as.Placement, Spec: as.Spec}, Lineage: as.Lineage}
		order.Lineage = cmp.Or(s.DumpSeries(app), order.Lineage)
		order.Backup, _ = app.Spec.Backup()
		order.Assignment.Spec.Reflexes = nil
		out.Proofs, out.Packages = append(out.Proofs, order), append(out.Packages, app.Packages()...)
	}
}

// WithProofs returns Assignments plus the assignments of the scratch copies that verify backups. The host needs the
// packages and the secrets of all of them.
func (s HostAssignments) WithProofs() []Assignment {
	all := slices.Clip(s.Assignments)
	for _, o := range s.Proofs {
		all = append(all, o.Assignment)
	}
	return all
}
