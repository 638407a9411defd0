package state

import (
	"cmp"
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec/lending"
	"github.com/ganglion-mesh/ganglion/internal/spec/scratchcopy"
)

// A proof verifies a backup: it restores the last backup of a copy into a scratch copy, and runs the app's checks
// there. A running proof is a OneOff with Proof set, so its host gets the package and the secrets of the app.

// Proof records the results of the proofs of one copy. Times are Unix milliseconds.
type Proof struct {
	N     int    `json:"n"`
	ID    uint64 `json:"id"` // OneOff.ID of the last proof that had a result
	Tried int64  `json:"tried"`
	Why   string `json:"why,omitempty"` // why the last proof failed; empty if it passed
	// Skipped is why the last proof did not run the declared command. Such a proof has neither failed nor passed.
	Skipped string `json:"skipped,omitempty"`

	Proved int64       `json:"proved,omitempty"` // when the last successful proof ended
	Passed ProofResult `json:"passed,omitzero"`
}

// ProofResult is the outcome of one proof.
type ProofResult struct {
	Snapshot  string `json:"snapshot,omitempty"`   // restic's id of the backup
	RestoreMS int64  `json:"restore_ms,omitempty"` // time until the temporary copy had all the data and passed its checks
	FilesOnly string `json:"files_only,omitempty"` // why only the files were verified, without starting a temporary copy
	Why       string `json:"why,omitempty"`        // why the proof failed; empty if it passed
	// FilesTested is set if the declared command has passed on the restored files, in the place of the app.
	FilesTested bool `json:"files_tested,omitempty"`
}

// SkipsCommandOf reports whether an app declares verify.command, and the proof did not run it.
func (r ProofResult) SkipsCommandOf(app intent.App) bool {
	b, _ := app.Backup()
	return b.Verify != nil && len(b.Verify.Command) > 0 && r.FilesOnly != "" && !r.FilesTested
}

// maxFailedBackups bounds App.FailedBackups. It covers 16 days of proofs that fail every 6 hours.
const maxFailedBackups = 64

// ProofOrder tells a host to verify a backup by restoring it into a scratch copy.
type ProofOrder struct {
	ID uint64 `json:"id"`
	// Assignment describes the throwaway copy into which the backup is restored. It runs the app's stable version. Its Data
	// field is unset, so that the host cannot touch the real volumes.
	Assignment Assignment       `json:"assignment"`
	Backup     intent.Backup    `json:"backup"`
	Lineage    topology.Lineage `json:"lineage,omitempty"` // version history of the real copy's data, used to pick the matching backup
	// FilesOnly is why the app must not be started, if the leader knows a reason that Assignment does not show.
	FilesOnly string `json:"files_only,omitempty"`
}

// BackupVerification returns the proof record of copy copyNumber. It is zero if no proof has had a result.
func (a App) BackupVerification(copyNumber int) Proof {
	if i, ok := a.findProof(copyNumber); ok {
		return a.Proofs[i]
	}
	return Proof{}
}

func (a App) findProof(n int) (int, bool) {
	return slices.BinarySearchFunc(a.Proofs, n, func(p Proof, n int) int { return cmp.Compare(p.N, n) })
}

// RunningBackupVerifications returns the one-offs that are verifying a backup.
func (s *State) RunningBackupVerifications() []OneOff {
	return slices.DeleteFunc(slices.Clone(s.oneOffs), func(o OneOff) bool { return !o.Proof })
}

// checkCanVerifyBackup returns why a proof cannot begin or must end, or nil. checkOneOff makes the checks that
// apply to every one-off.
func checkCanVerifyBackup(o OneOff, app App, host Host) *topology.Rejected {
	home, hasData := app.DataLocation(o.N)
	switch {
	case !hasData || !app.CopyHasOwnBackups(home):
		return reject(topology.RejectInvalid, "verify %s: it has no backup; add backup { to = \"TARGET\" } to a volume", o.copyKey())
	case host.Worker:
		return reject(topology.RejectConflict, "verify %s: host %s is a worker, and must not get the credentials of a backup target", o.copyKey(), host.Name)
	}
	return nil
}

// finishOneOff removes a finished task from the state. For a proof or a dump load, it also stores the result.
func (ed *oneOffEditor) finishOneOff(c EndOneOff) {
	named := func(o OneOff) bool { return o.ID == c.ID && o.Host == c.Host }
	if i := slices.IndexFunc(ed.state.oneOffs, named); i >= 0 && c.Result != nil {
		if o := ed.state.oneOffs[i]; o.Proof {
			ed.recordProof(o, *c.Result)
		} else if o.IsDumpImport() {
			ed.recordDumpLoadResult(o, c.Result.Why)
		}
	}
	ed.endMatching(named)
}

func (ed *oneOffEditor) recordProof(o OneOff, result ProofResult) {
	e, _ := ed.state.apps.Get([]byte(o.App))
	p := e.BackupVerification(o.N)
	p.N, p.ID, p.Tried, p.Why, p.Skipped = o.N, o.ID, ed.tx.proposedAtMS, Clip(result.Why), ""
	result.Snapshot, result.FilesOnly = Clip(result.Snapshot), Clip(result.FilesOnly)
	next := e.App
	switch {
	case p.Why != "":
		if ed.state.level >= BatchLevel && result.Snapshot != "" {
			failed := append(next.failedBackupsExcept(result.Snapshot), result.Snapshot)
			next.FailedBackups = failed[max(len(failed)-maxFailedBackups, 0):]
		}
	case ed.state.level >= BatchLevel && result.SkipsCommandOf(e.Spec):
		p.Skipped = result.FilesOnly
	default:
		p.Proved, p.Passed, next.FailedBackups = ed.tx.proposedAtMS, result, next.failedBackupsExcept(result.Snapshot)
	}

	next.Proofs = slices.Clone(next.Proofs)
	if i, ok := next.findProof(o.N); ok {
		next.Proofs[i] = p
	} else {
		next.Proofs = slices.Insert(next.Proofs, i, p)
	}
	ed.state.apps = insert(ed.state.apps, o.App, newAppEntry(next, e))
}

func (a App) failedBackupsExcept(snapshot string) (others []string) {
	for _, id := range a.FailedBackups {
		if id != snapshot {
			others = append(others, id)
		}
	}
	return others
}

// addProofs tells a host which backups to prove. It appends these tasks, and the packages that
// they need, to the host's assignments.
func (s *State) addProofs(out *HostAssignments) {
	for _, o := range s.oneOffs {
		app, declared := s.App(o.App)
		if !o.Proof || o.Host != out.Host || !declared {
			continue
		}
		assignment := app.assignmentFor(s.placementFor(o))
		order := ProofOrder{ID: o.ID, Assignment: Assignment{Placement: assignment.Placement, Spec: assignment.Spec}, Lineage: assignment.Lineage}
		order.Lineage = cmp.Or(s.HistoryIDForDumps(app), order.Lineage)
		order.Backup, _ = app.Spec.Backup()
		order.Assignment.Spec.Reflexes = nil
		out.Packages = append(out.Packages, app.Packages()...)

		if lending.ExistsOnlyForVolumes(app.Spec) {
			order.FilesOnly = scratchcopy.WhyAppIsNotStarted(app.Spec, nil)
		}
		if scratchcopy.TestsFiles(order.Backup.Verify) {
			out.Packages = append(out.Packages, s.adaptToVolumeUsers(app, &order.Assignment.Spec)...)
		} else if order.FilesOnly != "" {
			order.Backup.Verify = &intent.Verify{FilesOnly: true} // an agent of release 0.5 would start the app otherwise
		}
		out.Proofs = append(out.Proofs, order)
	}
}

// adaptToVolumeUsers changes the spec in which a command tests the files of an app that has handed volumes over to other apps.
// The command was written for those apps, so such a volume gets the path at which the first of them mounts it. If the owner exists
// only for its volumes, the command also gets the image of that app. The result lists the packages that this needs.
func (s *State) adaptToVolumeUsers(owner App, spec *intent.App) (packages []Package) {
	spec.Volumes = maps.Clone(spec.Volumes)
	for _, user := range s.Apps() {
		for _, name := range slices.Sorted(maps.Keys(user.Spec.Volumes)) {
			mount := user.Spec.Volumes[name]
			lender, lent, _ := mount.Lender(name)
			v := spec.Volumes[lent]
			taken := slices.ContainsFunc(slices.Collect(maps.Values(spec.Volumes)), func(other intent.Volume) bool { return other.Path == mount.Path })
			if lender != owner.Spec.Name || user.Set != owner.Set || !lending.IsUnusedByOwner(v) || mount.Subdir != "" || taken {
				continue
			}
			v.Path, v.ReadOnly = mount.Path, false
			spec.Volumes[lent] = v

			if run := user.Spec.Run; packages == nil && run.Image != "" && lending.ExistsOnlyForVolumes(owner.Spec) {
				spec.Run = intent.Run{Image: run.Image, Digest: run.Digest, Layers: run.Layers, User: run.User, Dir: run.Dir}
				packages = user.Packages()
			}
		}
	}
	return packages
}

// IncludingBackupTestCopies returns Assignments plus the assignments of the scratch copies that verify backups. The host needs the
// packages and the secrets of all of them.
func (h HostAssignments) IncludingBackupTestCopies() []Assignment {
	all := slices.Clip(h.Assignments)
	for _, o := range h.Proofs {
		all = append(all, o.Assignment)
	}
	return all
}
