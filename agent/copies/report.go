package copies

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/workload"
)

// CopyReport is the status of one copy of this host: the observation that goes to the
// leader, and the details that the host uses itself.
//
// The version and generation are those of the running process. If none runs, they are those that the copy is waiting to
// start. Readiness statistics cover only the time since the agent started. The fields UnreadyFor, DataBytes and DataWritten
// are left zero; the agent fills them in later.
type CopyReport struct {
	topology.CopyObs

	ID        workload.CopyID
	Token     uint64                 // token of the lease that the process runs under
	Net       workload.Net           // zero for a copy on the host's network
	NetApp    string                 // the app that owns Net
	Ports     map[string]int         // port numbers by name; read-only
	Declared  map[string]intent.Port // the declarations of Ports; read-only
	Selects   []string               // ports routed only to copies that pass a special check, such as "is the primary"
	Unchecked bool                   // the process was adopted or reloaded, and its checks have no result yet
	Doubtful  bool                   // the copy should get traffic only if no other copy can take it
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

	pending      *waitingCopyOrder // a new assignment that is waiting for a package, a secret or the like; or nil
	olderInForce bool              // the copy still follows its previous assignment while the new one waits
	smoke        smokeRun
	bestReady    time.Duration // longest completed period for which this generation was ready
	lastOutput   string        // line of output that explains the copy's exit, failure or loss of readiness
}

// Reports returns all copies of this host, ordered by app and number.
func (m *Manager) Reports() []CopyReport {
	out, _ := m.Survey()
	return out
}

// Survey returns the status of all copies, together with the Raft index of the assignments in effect. The pair is
// consistent, so it can prove that a copy is gone: a copy missing from both the list and those assignments is not running
// here, and will not start without newer assignments. The index is 0 until the agent has taken over the running copies.
func (m *Manager) Survey() (copies []CopyReport, index uint64) {
	now := time.Now()
	m.mu.Lock()
	defer m.mu.Unlock()
	out := make([]CopyReport, 0, len(m.runners))
	for _, id := range slices.SortedFunc(maps.Keys(m.runners), workload.CopyID.Compare) {
		r := m.runners[id]
		rep := r.view.report(id, now)
		r.viewAge.markNotReadyIfStale(&rep, now)
		rep.Token = r.lease.token
		if s := m.displaced[id]; s.why != "" && s.pid == rep.Pid && rep.Why == "" {
			rep.Why = s.why
		}
		out = append(out, rep)
	}
	if m.leases.adopted {
		index = m.index
	}
	return out, index
}

// Of returns the copies of an app on this host, by number.
func (m *Manager) Of(app string) (ids []workload.CopyID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for id, r := range m.runners {
		if id.App == app && r.view.version != "" { // the same copies as in Reports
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

func (v *publishedRunnerState) report(id workload.CopyID, now time.Time) CopyReport {
	rep := CopyReport{
		CopyObs: topology.CopyObs{
			Version: v.version, Generation: v.st.Generation,
			State: topology.CopyState(v.st.State), Ready: v.st.Ready,
			Failed: v.st.Failed, SlowStart: v.st.SlowStart, Done: v.st.Completed, Why: v.st.Why, Restarts: max(v.st.Starts-1, 0),
			BestReady: v.bestReady, Smoke: v.smoke.id, SmokeEnd: v.smoke.end, SmokeWhy: v.smoke.why,
			OutOfMemory: v.st.OOM.Killed, MemoryLimit: v.st.OOM.Limit, Addr: v.net.Addr, Selected: topology.SelectionOf(v.st.Selected...),
		},
		ID: id, Net: v.net.Net, NetApp: v.net.owner.ID.App, Ports: v.ports, Declared: v.declared, Selects: v.selects, Unchecked: v.unchecked, PortTaken: v.takenPorts, Failures: v.st.Failures, Timeouts: v.st.Timeouts,
	}
	rep.LapsedAfter, rep.LapsedWhy = v.st.Lapse.After, v.st.Lapse.Why
	rep.Crashes, rep.Doubtful = v.st.Crashes.Repeated(now), v.st.Doubt != ""
	rep.Loading, rep.LoadFailed = v.loading, v.loadFailed && v.st.Failed

	if rep.Ready && rep.Why == "" {
		rep.Why = v.st.Doubt
	}
	if rep.Failed || v.st.WhyIsExit {
		rep.Why = workload.WithOutputLine(rep.Why, v.lastOutput, v.st.WhyIsExit)
	}
	if rep.LapsedAfter > 0 {
		rep.LapsedWhy = workload.WithOutputLine(rep.LapsedWhy, v.lastOutput, v.st.Lapse.WhyIsExit)
	}

	if !v.st.Born.IsZero() {
		rep.Age = now.Sub(v.st.Born)
	}
	if v.st.Ready {
		rep.ReadyFor = now.Sub(v.st.ReadySince)
		rep.BestReady = max(rep.BestReady, rep.ReadyFor)
	}

	if inst := v.st.Instance; inst != nil {
		rep.Generation, rep.Pid, rep.Since = inst.Spec.Generation, inst.Pid, inst.Since
		if inst.Spec.Generation != v.st.Generation {
			rep.Failed, rep.Restarts = false, max(inst.Start-1, 0)
			rep.LapsedAfter, rep.LapsedWhy = 0, ""
		}
	}
	if v.pending != nil {
		v.pending.amendReport(&rep, v.olderInForce, now)
	}
	return rep
}

// sameReportAs reports whether two runner states produce the same status report. It ignores durations that grow by
// themselves, such as uptime.
func (v *publishedRunnerState) sameReportAs(o *publishedRunnerState) bool {
	a, b := v.report(workload.CopyID{}, time.Time{}), o.report(workload.CopyID{}, time.Time{})
	return a.Version == b.Version && a.Generation == b.Generation && a.State == b.State && a.Ready == b.Ready && a.Selected == b.Selected &&
		v.st.ReadySince.Equal(o.st.ReadySince) && v.st.Born.Equal(o.st.Born) && a.Failed == b.Failed && a.SlowStart == b.SlowStart && a.Done == b.Done && a.Why == b.Why && a.Pid == b.Pid &&
		a.Restarts == b.Restarts && maps.Equal(v.heldPorts, o.heldPorts) && maps.Equal(a.Ports, b.Ports) && slices.Equal(a.PortTaken, b.PortTaken) &&
		v.net == o.net && v.smoke == o.smoke && v.st.OOM == o.st.OOM && a.LapsedAfter == b.LapsedAfter && a.Failures == b.Failures && a.Timeouts == b.Timeouts && a.Unchecked == b.Unchecked && a.Loading == b.Loading &&
		a.Doubtful == b.Doubtful && v.st.Crashes == o.st.Crashes
}

// portsFromEnv reads the ports of a running copy from its environment. It serves an adopted copy, whose assignment this host may
// no longer have.
func portsFromEnv(spec workload.Spec) map[string]int {
	var out map[string]int
	for k, v := range spec.Env {
		name, ok := strings.CutPrefix(strings.TrimPrefix(k, replacedPort), "PORT_")
		port, err := strconv.Atoi(v)
		if !ok || err != nil || spec.Env[replacedPort+k] != "" {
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
	st := r.load.notReadyUntilLoaded(r.sup.Status())
	v := publishedRunnerState{version: r.order.target.Version, st: st, loading: r.load.pending, loadFailed: r.load.failure != nil, net: r.net.netClaim, heldPorts: r.heldPorts, ports: r.order.ports, takenPorts: r.takenPorts.current(time.Now())}
	if inst := st.Instance; inst != nil {
		copied := *inst
		v.st.Instance = &copied
		if v.version = inst.Spec.Version; inst.Spec.Generation != r.order.target.Generation {
			v.ports = r.heldPorts
		}
	}

	v.pending, v.selects = r.pending, r.order.app.SelectedPorts()
	if v.version == "" && v.pending != nil {
		v.version = v.pending.order.target.Version
	} else if v.pending != nil {
		v.olderInForce = st.Instance != nil || r.order.target.Stopped == ""
	}

	was := r.view.st // no lock is needed: only this goroutine writes the published state
	v.declared, v.unchecked = r.order.app.Ports, r.view.unchecked && !r.load.pending && r.handle != nil && !st.Ready && st.Why == "" && st.State != workload.StateStopping
	v.smoke, v.bestReady, v.lastOutput = r.checks.smoke, r.history.longestReadyPeriod(was, st), r.history.lastOutput(st)

	r.m.mu.Lock()
	defer r.m.mu.Unlock()
	r.viewAge.notePublished()
	if !v.sameReportAs(&r.view) {
		r.view = v
		r.m.notifyChanged()
	}
}
