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
// Version and Generation describe the running process, or the pending order if none
// runs. BestReady and LapsedAfter count from the agent's start. UnreadyFor, DataBytes
// and DataWritten stay zero: the agent adds them to its report.
type CopyReport struct {
	topology.CopyObs

	ID        workload.CopyID
	Token     uint64                 // of the lease that the process runs under
	Net       workload.Net           // zero for a copy on the host's network
	NetApp    string                 // the app that owns Net
	Ports     map[string]int         // read-only
	Declared  map[string]intent.Port // the declarations of Ports; read-only
	Selects   []string               // the declared ports whose copies a check selects
	Unchecked bool                   // the process was adopted or reloaded, and its checks have no result yet
	Doubtful  bool                   // it should get traffic only if no other copy can take it
	Loading   bool                   // the copy has yet to load its dump, and must get no clients
	PortTaken []int                  // dynamic ports that another program was recently seen to use
	Failures  int                    // consecutive failures of the check that has failed longest
	Timeouts  int                    // how many of the latest failures were timeouts
}

// view is the state that a runner last published.
type view struct {
	version string
	st      workload.Status
	held    map[string]int // ports of the running instance
	ports   map[string]int // ports to show
	taken   []int
	net     netClaim

	declared  map[string]intent.Port
	selects   []string
	unchecked bool
	loading   bool

	awaited *awaited // an order that waits for its package; nil: none
	older   bool     // an earlier order is in force meanwhile
	smoke   smoke
	best    time.Duration // see bestReady
	last    string        // see lastOutput
}

// Reports returns all copies of this host, ordered by app and number.
func (m *Manager) Reports() []CopyReport {
	out, _ := m.Survey()
	return out
}

// Survey returns Reports and the index of the assignments that they refer to. A copy that
// is neither reported nor in those assignments does not run here, and only later
// assignments can start it. The index is 0 until the running copies are adopted.
func (m *Manager) Survey() (copies []CopyReport, index uint64) {
	now := time.Now()
	m.mu.Lock()
	defer m.mu.Unlock()
	out := make([]CopyReport, 0, len(m.runners))
	for _, id := range slices.SortedFunc(maps.Keys(m.runners), workload.CopyID.Compare) {
		r := m.runners[id]
		rep := r.view.report(id, now)
		r.viewAge.correct(&rep, now)
		rep.Token = r.lease.token
		if s := m.displaced[id]; s.why != "" && s.pid == rep.Pid && rep.Why == "" {
			rep.Why = s.why
		}
		out = append(out, rep)
	}
	if m.held.adopted {
		index = m.index
	}
	return out, index
}

// Of returns the copies of an app on this host, by number.
func (m *Manager) Of(app string) (ids []workload.CopyID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for id, r := range m.runners {
		if id.App == app && r.view.version != "" { // as Reports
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

// announce closes the channel of Changed. It is called with mu held.
func (m *Manager) announce() {
	close(m.changed)
	m.changed = make(chan struct{})
}

func (v *view) report(id workload.CopyID, now time.Time) CopyReport {
	rep := CopyReport{
		CopyObs: topology.CopyObs{
			Version: v.version, Generation: v.st.Generation,
			State: topology.CopyState(v.st.State), Ready: v.st.Ready,
			Failed: v.st.Failed, SlowStart: v.st.SlowStart, Done: v.st.Completed, Why: v.st.Why, Restarts: max(v.st.Starts-1, 0),
			BestReady: v.best, Smoke: v.smoke.id, SmokeEnd: v.smoke.end, SmokeWhy: v.smoke.why,
			OutOfMemory: v.st.OOM.Killed, MemoryLimit: v.st.OOM.Limit, Addr: v.net.Addr, Selected: topology.SelectionOf(v.st.Selected...),
		},
		ID: id, Net: v.net.Net, NetApp: v.net.owner.ID.App, Ports: v.ports, Declared: v.declared, Selects: v.selects, Unchecked: v.unchecked, Loading: v.loading, PortTaken: v.taken, Failures: v.st.Failures, Timeouts: v.st.Timeouts,
	}
	rep.LapsedAfter, rep.LapsedWhy = v.st.Lapse.After, v.st.Lapse.Why
	rep.Crashes, rep.Doubtful = v.st.Crashes.Repeated(now), v.st.Doubt != ""
	if rep.Ready && rep.Why == "" {
		rep.Why = v.st.Doubt
	}
	if rep.Failed || workload.Ended(rep.Why) {
		rep.Why = workload.Reason(v.last, rep.Why)
	}
	if rep.LapsedAfter > 0 {
		rep.LapsedWhy = workload.Reason(v.last, rep.LapsedWhy)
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
	if v.awaited != nil {
		v.awaited.amend(&rep, v.older, now)
	}
	return rep
}

// same reports whether two views give the same report, apart from ages.
func (v *view) same(o *view) bool {
	a, b := v.report(workload.CopyID{}, time.Time{}), o.report(workload.CopyID{}, time.Time{})
	return a.Version == b.Version && a.Generation == b.Generation && a.State == b.State && a.Ready == b.Ready && a.Selected == b.Selected &&
		v.st.ReadySince.Equal(o.st.ReadySince) && v.st.Born.Equal(o.st.Born) && a.Failed == b.Failed && a.SlowStart == b.SlowStart && a.Done == b.Done && a.Why == b.Why && a.Pid == b.Pid &&
		a.Restarts == b.Restarts && maps.Equal(v.held, o.held) && maps.Equal(a.Ports, b.Ports) && slices.Equal(a.PortTaken, b.PortTaken) &&
		v.net == o.net && v.smoke == o.smoke && v.st.OOM == o.st.OOM && a.LapsedAfter == b.LapsedAfter && a.Failures == b.Failures && a.Timeouts == b.Timeouts && a.Unchecked == b.Unchecked && a.Loading == b.Loading &&
		a.Doubtful == b.Doubtful && v.st.Crashes == o.st.Crashes
}

// portsOf reads the ports of a running copy out of its environment, for one
// whose assignment this host no longer has.
func portsOf(spec workload.Spec) map[string]int {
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
	st := r.load.hide(r.sup.Status())
	v := view{version: r.order.target.Version, st: st, loading: r.load.pending, net: r.net.netClaim, held: r.held, ports: r.order.ports, taken: r.taken.current(time.Now())}
	if inst := st.Instance; inst != nil {
		copied := *inst
		v.st.Instance = &copied
		if v.version = inst.Spec.Version; inst.Spec.Generation != r.order.target.Generation {
			v.ports = r.held
		}
	}
	v.awaited, v.selects = r.awaited, r.order.app.SelectedPorts()
	if v.version == "" && v.awaited != nil {
		v.version = v.awaited.order.target.Version
	} else if v.awaited != nil {
		v.older = st.Instance != nil || r.order.target.Stopped == ""
	}
	was := r.view.st // no lock: only this goroutine writes it
	v.declared, v.unchecked = r.order.app.Ports, r.view.unchecked && !r.load.pending && r.handle != nil && !st.Ready && st.Why == "" && st.State != workload.StateStopping
	v.smoke, v.best, v.last = r.checks.smoke, r.history.bestReady(was, st), r.history.lastOutput(st)
	r.m.mu.Lock()
	defer r.m.mu.Unlock()
	r.viewAge.notePublished()
	if !v.same(&r.view) {
		r.view = v
		r.m.announce()
	}
}
