package planner

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec/cron"
)

// proofRetryDelay is the wait before a failed proof is retried, unless its schedule comes sooner. The wait is long
// because each test reads a whole backup.
const proofRetryDelay = 6 * time.Hour

// spareInodes is how many inodes the host of a proof should have free, beyond those that the data needs.
const spareInodes = 16_384

// proofPlanner verifies backups by starting the proofs that are due, one at a time on each host.
type proofPlanner struct {
	view  *meshView
	draft *decisionBuilder

	running []state.OneOff // running proofs, including those that this decision begins
}

func (p *proofPlanner) plan() {
	p.abortDumpLoadsOnDeadHosts()
	p.running = p.view.state.RunningBackupVerifications()
	for _, o := range p.running {
		if host := p.view.byName[o.Host]; !host.obs.Alive { // end the proof, so that it becomes due again on another host
			p.draft.mirrors = append(p.draft.mirrors, state.Command{EndOneOff: &state.EndOneOff{ID: o.ID, Host: o.Host}})
		}
	}

	for _, a := range p.view.apps {
		if b, _ := a.Spec.Backup(); b.Verify != nil && !a.frozen {
			for _, h := range a.Homes {
				p.startTestIfDue(a, h, b)
			}
		}
	}
}

func (p *proofPlanner) startTestIfDue(a *appPlan, home state.Home, b intent.Backup) {
	if !a.CopyHasOwnBackups(home) || len(p.draft.mirrors) >= maxOps ||
		slices.ContainsFunc(p.running, func(o state.OneOff) bool { return o.App == a.Spec.Name && o.N == home.N }) {
		return
	}
	if wait := nextProofTime(a.App, home.N, *b.Verify).Sub(p.view.obs.Now); wait > 0 {
		p.draft.wakeAfter(min(wait, time.Hour)) // the wall clock may be changed meanwhile
		return
	}
	if saved := p.view.backupStatus(a, home, b); saved.Taken.IsZero() {
		return // there is no backup to test yet; an overdue backup is reported elsewhere
	}

	// A proof waits until its best host is free, because another host may lack the disk space.
	host := p.view.chooseHostForProof(a, home)
	if host == nil || slices.ContainsFunc(p.running, func(o state.OneOff) bool { return o.Host == host.Name }) {
		return
	}
	o := state.OneOff{App: a.Spec.Name, N: home.N, Host: host.Name, Proof: true}
	p.running, p.draft.mirrors = append(p.running, o), append(p.draft.mirrors, state.Command{BeginOneOff: &o})
}

// nextProofTime returns when a copy's backup is next due for a proof. A new app is not proved at once, because
// its first backup is still empty. Its first test runs at the next scheduled time.
func nextProofTime(app state.App, n int, v intent.Verify) time.Time {
	record := app.BackupVerification(n)
	last := time.UnixMilli(record.Tried)
	if record.Tried == 0 && len(app.History) > 0 {
		last = time.Unix(app.History[0].At, 0)
	}

	next := last.AddDate(100, 0, 0)
	if schedule, err := cron.Parse(v.Schedule); err == nil {
		next = cmp.Or(schedule.Next(last), next)
	}
	if record.Why != "" {
		return earliest(next, last.Add(proofRetryDelay))
	}
	return next
}

// chooseHostForProof returns the host for the proof of a copy's backup, or nil. The host must be trusted with the
// backup. It must also have the copy's data, or be a host to which the copy could be restored.
func (v *meshView) chooseHostForProof(a *appPlan, home state.Home) *hostPlan {
	dataHost := v.hostStoringData(&home)
	size, _ := dataUsage(dataHost, a.copyKey(home), home.Checkpoint)
	// No host counts all files of a large volume, but they cannot be more than the used inodes of their disk.
	wantedInodes := int64(spareInodes)
	if dataHost != nil {
		wantedInodes += dataHost.obs.Inodes.Used
	}

	rank := func(host *hostPlan) []int64 {
		inodes := wantedInodes
		if host.obs.Inodes != (state.Inodes{}) {
			inodes = min(host.obs.Inodes.Free, wantedInodes)
		}
		// A proof starts the app on the restored data. If the app's program is preinstalled, prefer the copy's own
		// host, the only one known to have it. Otherwise prefer another host, so that the proof does not compete with the
		// running copy.
		suits := (host == dataHost) == (a.Spec.Run.Image == "" && a.Spec.Run.Artifact == "")
		return []int64{int64(countIf(host.obs.Free > 2*size)), inodes, int64(countIf(suits)), host.obs.Free}
	}

	var best *hostPlan
	for _, host := range v.hosts {
		trusted := !host.Worker && (host == dataHost || a.allowsMirrorOn(host))
		if !trusted || !host.mayHoldMirror() || host.cordon != "" || host != dataHost && a.recoveryRefusal(home, host) != "" {
			continue
		}
		if best == nil || slices.Compare(rank(host), rank(best)) > 0 {
			best = host
		}
	}
	return best
}

func noHostForProofError(key topology.CopyKey) error {
	return fmt.Errorf("no host can run a scratch copy of %s: it must answer, run this release, be no worker, and be allowed to run the copy (ganglion hosts)", key)
}

// PlanRestoreTests builds the proofs with which a user verifies an app's backups. There is one for each backed-up copy, or
// only one if a copy number is given.
func PlanRestoreTests(s *state.State, obs state.Observations, app string, copyNumber *int) (list []state.OneOff, _ error) {
	view := newMeshView(s, obs)
	a := view.app(app)
	if a == nil {
		return nil, errors.New("there is no such app")
	}

	for _, h := range a.Homes {
		if !a.CopyHasOwnBackups(h) || copyNumber != nil && *copyNumber != h.N {
			continue
		}
		if b, _ := a.Spec.Backup(); copyNumber == nil && view.backupStatus(a, h, b).Retired {
			continue
		}
		host := view.chooseHostForProof(a, h)
		if host == nil {
			return nil, noHostForProofError(a.copyKey(h))
		}
		list = append(list, state.OneOff{App: app, N: h.N, Host: host.Name, Proof: true})
	}

	if len(list) == 0 {
		return nil, errors.New(`no such copy has a backup; add backup { to = "TARGET" } to a volume`)
	}
	return list, nil
}

func (v *meshView) statusOfProof(a *appPlan, home state.Home) topology.ProofStatus {
	p := a.BackupVerification(home.N)
	st := topology.ProofStatus{Number: p.ID, Why: p.Why}
	if p.Passed.SkipsCommandOf(a.Spec) { // it was recorded below level 10, or before the command was declared
		st.Skipped = p.Passed.FilesOnly
	} else {
		st.Proved, st.Snapshot, st.RestoreMS = timeFromMillis(p.Proved), p.Passed.Snapshot, p.Passed.RestoreMS
		st.FilesOnly, st.FilesTested = p.Passed.FilesOnly, p.Passed.FilesTested
	}
	if (state.ProofResult{FilesOnly: p.Skipped}).SkipsCommandOf(a.Spec) {
		st.Skipped = p.Skipped
	}
	if p.Why != "" {
		st.Failed, st.Skipped = timeFromMillis(p.Tried), ""
	}

	if b, _ := a.Spec.Backup(); b.Verify != nil && st.Why == "" {
		if late := nextProofTime(a.App, home.N, *b.Verify).Add(proofRetryDelay); v.obs.Now.After(late) && v.chooseHostForProof(a, home) == nil {
			st.Failed, st.Why = late, noHostForProofError(a.copyKey(home)).Error()
		}
	}
	for _, o := range v.state.RunningBackupVerifications() {
		if o.App == a.Spec.Name && o.N == home.N {
			st.RunsOn = o.Host
		}
	}
	return st
}
