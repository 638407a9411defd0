package copies

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// CopyReport is the status of one copy of this host: the observation that goes to the
// leader, and the details that the host uses itself.
//
// The version and generation are those of the running process. If none runs, they are those that the copy is waiting to
// start. Readiness statistics cover only the time since the agent started. The fields UnreadyFor, DataBytes and DataWritten
// are left zero; the agent fills them in later.
type CopyReport struct {
	state.CopyObs

	ID        workload.CopyID
	Token     uint64                 // token of the lease that the process runs under
	Net       workload.Net           // zero for a copy on the host's network
	NetApp    string                 // the app that owns Net
	Ports     map[string]int         // port numbers by name; read-only
	Declared  map[string]intent.Port // the declarations of Ports; read-only
	Selects   []string               // ports routed only to copies that pass a special check, such as "is the primary"
	Unchecked bool                   // the process was adopted or reloaded, and its checks have no result yet
	Doubtful  bool                   // the copy should get traffic only if no other copy can take it
	Exited    bool                   // the process has just exited, and the other fields do not show that yet
	Busy      bool                   // a check has lately been answered late or slowly
	PortTaken []int                  // dynamic ports that another program was recently seen to use
	Failures  int                    // consecutive failures of the check that has failed longest
	Timeouts  int                    // how many of the latest failures were timeouts
}

// publishedRunnerState is the state that a runner last published for reports.
type publishedRunnerState struct {
	version    string
	st         workload.Status
	heldPorts  map[string]int // ports of the running instance
	ports      map[string]int // ports to show in the copy's report
	takenPorts []int
	net        netClaim

	declared   map[string]intent.Port
	selects    []string
	unchecked  bool
	loading    bool
	loadFailed bool

	dataChanged    bool
	stoppedBy      string
	stoppedLocally bool
	resumed        bool

	pending            *pendingAssignment // a new assignment that is waiting for a package, a secret or the like; or nil
	hasPreviousVersion bool               // the copy still follows its previous assignment while the new one waits
	smoke              smokeRun
	bestReady          time.Duration // longest completed period for which this generation was ready
	lastOutput         string        // line of output that explains the copy's latest failure
}

// Reports returns all copies of this host, ordered by app and number.
func (m *Manager) Reports() []CopyReport {
	out, _ := m.ReportsWithIndex()
	return out
}

// ReportsWithIndex returns the status of all copies, together with the Raft index of the assignments in effect. The pair is
// consistent, so it can prove that a copy is gone: a copy missing from both the list and those assignments is not running
// here, and will not start without newer assignments. The index is 0 until the agent has taken over the running copies.
func (m *Manager) ReportsWithIndex() (copies []CopyReport, assignmentsIndex uint64) {
	now := time.Now()
	m.mu.Lock()
	defer m.mu.Unlock()
	out := make([]CopyReport, 0, len(m.runners))
	for _, id := range slices.SortedFunc(maps.Keys(m.runners), workload.CopyID.Compare) {
		r := m.runners[id]
		rep := r.published.report(id, now)
		r.stallDetector.markNotReadyIfStale(&rep, now)
		rep.Token = r.lease.token
		if s := m.displaced[id]; s.why != "" && s.pid == rep.Pid && rep.Why == "" {
			rep.Why = s.why
		}
		out = append(out, rep)
	}
	if m.leases.adopted {
		assignmentsIndex = m.index
	}
	return out, assignmentsIndex
}

// Of returns the copies of an app on this host, by number.
func (m *Manager) Of(app string) (ids []workload.CopyID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for id, r := range m.runners {
		if id.App == app && r.published.version != "" { // the same copies as in Reports
			ids = append(ids, id)
		}
	}
	slices.SortFunc(ids, func(a, b workload.CopyID) int { return cmp.Compare(a.N, b.N) })
	return ids
}

// Changed returns a channel that is closed when a report changes. Get the channel before
// calling Reports, so that no change is missed.
func (m *Manager) Changed() <-chan struct{} {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.changed
}

// notifyChanged closes the channel of Changed. It is called with mu held.
func (m *Manager) notifyChanged() {
	close(m.changed)
	m.changed = make(chan struct{})
}

func (s *publishedRunnerState) report(id workload.CopyID, now time.Time) CopyReport {
	rep := CopyReport{
		CopyObs: state.CopyObs{
			CopyFacts: state.CopyFacts{
				Version: s.version, Generation: s.st.Generation, State: topology.CopyState(s.st.State), Ready: s.st.Ready,
				Failed: s.st.Failed, SlowStart: s.st.SlowStart, Done: s.st.Completed, Why: s.st.Why, Restarts: max(s.st.Starts-1, 0),
				GaveUp: s.st.GaveUp, Spared: s.st.Spared, Smoke: s.smoke.id, SmokeEnd: s.smoke.end, SmokeWhy: s.smoke.why,
				OutOfMemory: s.st.OOM.Killed, MemoryLimit: s.st.OOM.Limit, Addr: s.net.Addr, Selected: state.SelectionOf(s.st.Selected...),
			},
			BestReady: s.bestReady,
		},
		ID: id, Net: s.net.Net, NetApp: s.net.owner.ID.App, Ports: s.ports, Declared: s.declared, Selects: s.selects,
		Unchecked: s.unchecked, PortTaken: s.takenPorts, Failures: s.st.Failures, Timeouts: s.st.Timeouts,
	}
	rep.LapsedAfter, rep.LapsedWhy = s.st.Lapse.After, s.st.Lapse.Why
	rep.Crashes, rep.Doubtful, rep.Busy = s.st.Crashes.CountIfCrashLooping(now), s.st.Doubt != "", s.st.Busy
	rep.Loading, rep.LoadFailed, rep.DataChanged = s.loading, s.loadFailed && s.st.Failed, s.dataChanged
	rep.StoppedBy, rep.StoppedLocally, rep.Resumed = s.stoppedBy, s.stoppedLocally, s.resumed

	if rep.Ready && rep.Why == "" {
		rep.Why = s.st.Doubt
	}
	if rep.Failed || s.st.WhyIsExit {
		rep.Why = workload.WithOutputLine(rep.Why, s.lastOutput, s.st.WhyIsExit)
	}
	if rep.LapsedAfter > 0 {
		rep.LapsedWhy = workload.WithOutputLine(rep.LapsedWhy, s.lastOutput, s.st.Lapse.WhyIsExit)
	}

	if !s.st.Born.IsZero() {
		rep.Age = now.Sub(s.st.Born)
	}
	if s.st.Ready {
		rep.ReadyFor = now.Sub(s.st.ReadySince)
		rep.BestReady = max(rep.BestReady, rep.ReadyFor)
	}

	if inst := s.st.Instance; inst != nil {
		rep.Generation, rep.Pid, rep.Since = inst.Spec.Generation, inst.Pid, inst.Since
		if inst.Spec.Generation != s.st.Generation {
			rep.Failed, rep.Restarts = false, max(inst.Start-1, 0)
			rep.LapsedAfter, rep.LapsedWhy = 0, ""
		}
	}
	if s.pending != nil {
		s.pending.addWaitReasonToReport(&rep, s.hasPreviousVersion, now)
	}
	return rep
}

// sameReportAs reports whether two runner states produce the same status report. It ignores durations that grow by
// themselves, such as uptime.
func (s *publishedRunnerState) sameReportAs(o *publishedRunnerState) bool {
	a, b := s.report(workload.CopyID{}, time.Time{}), o.report(workload.CopyID{}, time.Time{})
	return a.Version == b.Version && a.Generation == b.Generation && a.State == b.State && a.Ready == b.Ready && a.Selected == b.Selected &&
		s.st.ReadySince.Equal(o.st.ReadySince) && s.st.Born.Equal(o.st.Born) && a.Failed == b.Failed &&
		a.GaveUp == b.GaveUp && a.Spared == b.Spared && a.SlowStart == b.SlowStart && a.Done == b.Done && a.Why == b.Why && a.Pid == b.Pid &&
		a.Restarts == b.Restarts && maps.Equal(s.heldPorts, o.heldPorts) && maps.Equal(a.Ports, b.Ports) && slices.Equal(a.PortTaken, b.PortTaken) &&
		s.net == o.net && s.smoke == o.smoke && s.st.OOM == o.st.OOM && a.LapsedAfter == b.LapsedAfter && a.LapsedWhy == b.LapsedWhy &&
		a.Failures == b.Failures && a.Timeouts == b.Timeouts && a.Unchecked == b.Unchecked && a.Loading == b.Loading &&
		a.Doubtful == b.Doubtful && a.DataChanged == b.DataChanged && a.Busy == b.Busy && s.st.Crashes == o.st.Crashes &&
		a.StoppedBy == b.StoppedBy && a.StoppedLocally == b.StoppedLocally && a.Resumed == b.Resumed
}

// portsFromEnv reads the ports of a running copy from its environment. It serves an adopted copy, whose assignment this host may
// no longer have.
func portsFromEnv(spec workload.Spec) map[string]int {
	var out map[string]int
	for k, v := range spec.Env {
		name, ok := strings.CutPrefix(strings.TrimPrefix(k, shadowedPortEnvPrefix), "PORT_")
		port, err := strconv.Atoi(v)
		if !ok || err != nil || spec.Env[shadowedPortEnvPrefix+k] != "" {
			continue
		}
		if out == nil {
			out = map[string]int{}
		}
		out[strings.ReplaceAll(strings.ToLower(name), "_", "-")] = port
	}
	return out
}

// publish makes the current state visible to Reports.
func (r *runner) publish() {
	st := r.dumpLoad.notReadyUntilLoaded(r.sup.Status())
	v := publishedRunnerState{
		version: r.assignment.target.Version, st: st, loading: r.dumpLoad.pending, loadFailed: r.dumpLoad.failure != nil,
		net: r.net.netClaim, heldPorts: r.heldPorts, ports: r.assignment.ports, takenPorts: r.takenPorts.current(time.Now()),
	}
	if inst := st.Instance; inst != nil {
		copied := *inst
		v.st.Instance = &copied
		if v.version = inst.Spec.Version; inst.Spec.Generation != r.assignment.target.Generation {
			v.ports = r.heldPorts
		}
	}

	v.pending, v.selects = r.pending, r.assignment.app.SelectedPorts()
	v.dataChanged = r.dataWatch.changed
	if r.pending == nil { // the report of a waiting copy has the generation that it waits for
		v.stoppedBy, v.stoppedLocally, v.resumed = r.assignment.stoppedBy, r.assignment.stoppedLocally, r.assignment.target.Resumed
	}
	if v.version == "" && v.pending != nil {
		v.version = v.pending.assignment.target.Version
	} else if v.pending != nil {
		v.hasPreviousVersion = st.Instance != nil || r.assignment.target.Stopped == ""
	}

	previous := r.published.st // no lock is needed: only this goroutine writes the published state
	r.checkForFiles(previous, st)
	v.declared, v.unchecked = r.assignment.app.Ports, r.published.unchecked && !r.dumpLoad.pending &&
		r.handle != nil && !st.Ready && st.Why == "" && st.State != workload.StateStopping
	v.smoke, v.bestReady, v.lastOutput = r.checks.smoke, r.history.longestReadyPeriod(previous, st), r.history.lastOutput(st)

	r.m.mu.Lock()
	defer r.m.mu.Unlock()
	r.stallDetector.markStatusPublished()
	if !v.sameReportAs(&r.published) {
		r.published = v
		r.m.notifyChanged()
	}
}

// checkForFiles has the copy's directory checked before the leader learns that the copy is ready or has stopped. The leader
// then decides whether another copy may start beside it, and whether its move needs a transfer.
func (r *runner) checkForFiles(previous, next workload.Status) {
	if r.m.cfg.HasFiles == nil || r.assignment.data.ID != 0 || r.id != r.id.ParentCopy() {
		return
	}
	if next.Ready && !previous.Ready || r.assignment.stoppedOnRequest && next.Instance == nil {
		r.m.cfg.HasFiles(r.id)
	}
}
