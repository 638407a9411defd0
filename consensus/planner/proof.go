package planner

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/cron"
)

// proofRetryDelay is the wait before a failed restore test is retried, unless its schedule comes sooner. The wait is long
// because each test reads a whole backup.
const proofRetryDelay = 6 * time.Hour

// testRestorePlanner verifies backups by starting the restore tests that are due, one at a time on each host.
type testRestorePlanner struct {
	view  *meshView
	draft *draft

	running []topology.OneOff // running test restores, including those that this decision begins
}

func (p *testRestorePlanner) plan() {
	p.endDumpLoadsOnDeadHosts()
	p.running = p.view.state.RunningProofs()
	for _, o := range p.running {
		if host := p.view.byName[o.Host]; !host.obs.Alive { // end the test restore, so that it becomes due again on another host
			p.draft.mirrors = append(p.draft.mirrors, topology.Command{EndOneOff: &topology.EndOneOff{ID: o.ID, Host: o.Host}})
		}
	}

	for _, a := range p.view.apps {
		if b, _ := a.Spec.Backup(); b.Verify != nil && !a.frozen {
			for _, h := range a.Homes {
				p.planCopy(a, h, b)
			}
		}
	}
}

func (p *testRestorePlanner) planCopy(a *appPlan, h topology.Home, b intent.Backup) {
	if !a.BacksUp(h) || len(p.draft.mirrors) >= maxOps || slices.ContainsFunc(p.running, func(o topology.OneOff) bool { return o.App == a.Spec.Name && o.N == h.N }) {
		return
	}
	if wait := nextTestRestoreTime(a.App, h.N, *b.Verify).Sub(p.view.obs.Now); wait > 0 {
		p.draft.wakeAfter(min(wait, time.Hour)) // the wall clock may be changed meanwhile
		return
	}
	if saved := (&statusBuilder{view: p.view}).backupStatus(a, h, b); saved.Taken.IsZero() {
		return // there is no backup to test yet; an overdue backup is reported elsewhere
	}

	// A test restore waits until its best host is free, because another host may lack the disk space.
	host := p.view.testRestoreHost(a, h)
	if host == nil || slices.ContainsFunc(p.running, func(o topology.OneOff) bool { return o.Host == host.Name }) {
		return
	}
	o := topology.OneOff{App: a.Spec.Name, N: h.N, Host: host.Name, Proof: true}
	p.running, p.draft.mirrors = append(p.running, o), append(p.draft.mirrors, topology.Command{BeginOneOff: &o})
}

// nextTestRestoreTime returns when a copy's backup is next due for a restore test. A new app is not tested at once, because
// its first backup is still empty. Its first test runs at the next scheduled time.
func nextTestRestoreTime(app topology.App, n int, v intent.Verify) time.Time {
	record := app.Proof(n)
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

// testRestoreHost returns the host for the test restore of a copy's backup, or nil. The host must be trusted with the
// backup. It must also have the copy's data, or be a host to which the copy could be restored.
func (v *meshView) testRestoreHost(a *appPlan, h topology.Home) *hostPlan {
	home := v.homeHost(&h)
	size, _ := dataUsage(home, a.copyKey(h), h.Checkpoint)
	rank := func(host *hostPlan) []int64 {
		// A restore test starts the app on the restored data. If the app's program is preinstalled, prefer the copy's own
		// host, the only one known to have it. Otherwise prefer another host, so that the test does not compete with the
		// running copy.
		suits := (host == home) == (a.Spec.Run.Image == "" && a.Spec.Run.Artifact == "")
		return []int64{int64(countIf(host.obs.Free > 2*size)), int64(countIf(suits)), host.obs.Free}
	}

	var best *hostPlan
	for _, host := range v.hosts {
		trusted := !host.Worker && (host == home || a.allowsMirrorOn(host))
		if !trusted || !host.mayHoldMirror() || host.cordon != "" || !host.supportsFeatureLevel(topology.RepairLevel) || host != home && a.recoveryRefusal(h, host) != "" {
			continue
		}
		if best == nil || slices.Compare(rank(host), rank(best)) > 0 {
			best = host
		}
	}
	return best
}

func noTestRestoreHostError(key topology.CopyKey) error {
	return fmt.Errorf("no host can run a scratch copy of %s: it must answer, run this release, be no worker, and be allowed to run the copy (ganglion hosts)", key)
}

// ProofsOf builds the restore tests with which a user verifies an app's backups. There is one for each backed-up copy, or
// only one if a copy number is given.
func ProofsOf(s *topology.State, obs topology.Observations, app string, n *int) (list []topology.OneOff, _ error) {
	view := newMeshView(s, obs)
	a := view.app(app)
	if a == nil {
		return nil, errors.New("there is no such app")
	}

	for _, h := range a.Homes {
		if !a.BacksUp(h) || n != nil && *n != h.N {
			continue
		}
		host := view.testRestoreHost(a, h)
		if host == nil {
			return nil, noTestRestoreHostError(a.copyKey(h))
		}
		list = append(list, topology.OneOff{App: app, N: h.N, Host: host.Name, Proof: true})
	}

	if len(list) == 0 {
		return nil, errors.New(`no such copy has a backup; add backup { to = "TARGET" } to a volume`)
	}
	return list, nil
}

func (v *meshView) testRestoreStatus(a *appPlan, h topology.Home) topology.ProofStatus {
	p := a.Proof(h.N)
	st := topology.ProofStatus{Number: p.ID, Proved: timeFromMillis(p.Proved), Snapshot: p.Passed.Snapshot, RestoreMS: p.Passed.RestoreMS, FilesOnly: p.Passed.FilesOnly}
	if st.Why = p.Why; p.Why != "" {
		st.Failed = timeFromMillis(p.Tried)
	}
	if b, _ := a.Spec.Backup(); b.Verify != nil && st.Why == "" {
		if late := nextTestRestoreTime(a.App, h.N, *b.Verify).Add(proofRetryDelay); v.obs.Now.After(late) && v.testRestoreHost(a, h) == nil {
			st.Failed, st.Why = late, noTestRestoreHostError(a.copyKey(h)).Error()
		}
	}
	for _, o := range v.state.RunningProofs() {
		if o.App == a.Spec.Name && o.N == h.N {
			st.RunsOn = o.Host
		}
	}
	return st
}
