package server

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/copies"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/spec"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// localAPI serves the requests that concern only this host, and need no leader.
type localAPI struct {
	self        *mesh.Self
	pool        *gossip.Pool
	connections *mesh.HostConnections
	router      *mesh.Router
	host        Host
	warnings    *mesh.HostWarnings
	assignments mesh.Assignments
	copies      Copies
	targets     func() []api.TargetGroup
}

// getVersion describes this agent.
func (l *localAPI) getVersion(*http.Request, []byte) (any, error) {
	v := l.host.Version()
	v.MeshID = l.self.MeshID()
	_, v.GossipPort = l.pool.LocalAddr()
	return v, nil
}

// refuseInitOrJoin refuses init and join, because this host already has a mesh.
func (l *localAPI) refuseInitOrJoin(*http.Request, []byte) (any, error) {
	if l.self.FormerIP() != "" && l.router.QuorumGone() {
		return nil, api.Errorf(api.CodeRejected, "host %s is in mesh %s already, and needs no token; to find that mesh at a new address, run: ganglion join ADDRESS",
			l.self.Name, l.self.MeshName())
	}
	if note := l.lostQuorumSuffix(); note != "" {
		return nil, api.Errorf(api.CodeRejected, "host %s is in mesh %s already; to give that mesh up, run ganglion leave --force here first%s",
			l.self.Name, l.self.MeshName(), note)
	}
	return nil, api.Errorf(api.CodeRejected, "host %s is in mesh %s already; run ganglion leave here first", l.self.Name, l.self.MeshName())
}

// getLocalHosts lists the hosts as this one sees them, by gossip alone.
func (l *localAPI) getLocalHosts(*http.Request, []byte) (any, error) {
	out := []api.Host{}
	for _, m := range l.pool.Members() {
		line := api.Host{Name: m.Name, Addr: m.Addr, Status: string(m.Status), Version: m.Tags[mesh.TagVersion], Vitals: mesh.VitalsOf(l.pool, m.Name)}
		if m.Name == l.self.Name {
			line.Notes, line.Note = mesh.FormatWarnings(l.warnings.All())
		}
		if mesh.IsWorker(m) {
			line = markedAsWorker(line)
		}
		out = append(out, line)
	}
	return out, nil
}

// getNATS answers with the addresses and credentials that a NATS client needs.
func (l *localAPI) getNATS(r *http.Request, _ []byte) (any, error) {
	dialled := ""
	if r.TLS != nil {
		dialled = cmp.Or((&url.URL{Host: r.Host}).Hostname(), l.self.IP())
	}
	return l.host.NATS(rightsOf(r), dialled), nil
}

// getPrometheusTargets answers with the target list for Prometheus.
func (l *localAPI) getPrometheusTargets(*http.Request, []byte) (any, error) { return l.targets(), nil }

// getUnreachablePorts answers which ports of other hosts this host cannot reach.
func (l *localAPI) getUnreachablePorts(*http.Request, []byte) (any, error) {
	return l.host.Reach(), nil
}

// postLeave takes this host out of the mesh. The agent forgets its identity after the answer.
func (l *localAPI) postLeave(r *http.Request, _ []byte) (any, error) {
	if r.URL.Query().Get("force") == "true" {
		return api.Version{Host: l.self.Name}, l.host.ForceLeave(r.Context())
	}
	return api.Version{Host: l.self.Name}, l.host.Leave(r.Context())
}

// getLocalStatus returns the copies of this host, without asking another.
func (l *localAPI) getLocalStatus(r *http.Request, _ []byte) (any, error) {
	return visibleStatus(r, l.localStatus(r.URL.Query().Get("app"))), nil
}

// localStatus returns this host's own view of the copies of app, or of all if app is empty.
func (l *localAPI) localStatus(app string) []topology.AppStatus {
	specs := map[string]state.Assignment{}
	for _, a := range l.assignments.Current().Assignments {
		specs[a.Placement.App] = a
	}

	out := []topology.AppStatus{}
	for _, c := range l.copies.Reports() {
		if app != "" && c.ID.App != app {
			continue
		}
		if len(out) == 0 || out[len(out)-1].App != c.ID.App {
			out = append(out, topology.AppStatus{
				App: c.ID.App, Kind: specs[c.ID.App].Spec.Kind(), Version: c.Version, State: topology.AppSteady,
				Copies: []topology.CopyStatus{},
			})
		}

		st := &out[len(out)-1]
		cs := l.localCopyStatus(c)
		declared := specs[c.ID.App].Spec
		cs.Done = (spec.MayEnd(declared) || declared.Once || declared.Schedule != "") && c.Completed(c.Generation)
		if cs.Done && !spec.MayEnd(declared) { // a job is always stopped after its run, so that needs no explanation
			cs.Why = ""
		}
		if st.Copies = append(st.Copies, cs); cs.Done {
			continue
		}

		st.Want++
		if c.Ready {
			st.Ready++
		} else {
			st.State = topology.AppDegraded
		}
	}
	return out
}

func (l *localAPI) localCopyStatus(c copies.CopyReport) topology.CopyStatus {
	cs := topology.CopyStatus{
		ID: c.ID.String(), Host: l.self.Name, Version: c.Version, State: c.State,
		Ready: c.Ready, Pid: c.Pid, Restarts: c.Restarts, Token: c.Token, Since: c.Since, Ports: c.Ports, Why: c.Why, HostNote: mesh.JoinWarnings(l.warnings.List()),
		OutOfMemory: c.OutOfMemory, MemoryLimit: c.MemoryLimit, Selected: c.Selected.Ports(),
	}
	planner.SetOwnAddr(&cs, c.Addr)
	planner.SetHostAddr(&cs, l.self.IP())
	return cs
}

// postLocalAppAction stops, starts or restarts copies on this host, without a leader.
func (l *localAPI) postLocalAppAction(r *http.Request, _ []byte) (any, error) {
	n, err := copyNumber(r)
	if err != nil {
		return nil, err
	}
	act := map[string]func(workload.CopyID) error{
		"stop": l.copies.StopLocal, "start": l.copies.StartLocal, "restart": l.copies.RestartLocal,
	}[r.PathValue("verb")]
	if act == nil {
		return nil, api.Errorf(api.CodeNotFound, "act on app %s: no such action %q", r.PathValue("app"), r.PathValue("verb"))
	}

	var before []copies.CopyReport
	for _, c := range l.copies.Reports() {
		if c.ID.App != r.PathValue("app") || n != nil && c.ID.N != *n {
			continue
		}
		before = append(before, c)
		if err := act(c.ID); err != nil {
			return nil, err
		}
	}
	if len(before) == 0 {
		return nil, api.Errorf(api.CodeNotFound, "find app %q on host %s: none of its copies are here (ganglion status --local)", r.PathValue("app"), l.self.Name)
	}

	if verb := r.PathValue("verb"); verb != "stop" {
		if why := l.awaitCopyStart(r.Context(), before); why != "" {
			return nil, api.Errorf(api.CodeRejected, "%s %s on host %s: nothing has started: %s%s", verb, r.PathValue("app"), l.self.Name, why, l.lostQuorumSuffix())
		}
	}
	return api.Version{Host: l.self.Name}, nil
}

// localStartTimeout is how long a start without a leader waits for a copy to run.
const localStartTimeout = 5 * time.Second

// awaitCopyStart waits up to localStartTimeout for any of the given copies to start. The argument is their status prior to
// the start request. If every copy is blocked for a known reason, it returns those reasons. Otherwise it returns "", also if
// a copy is merely slow.
func (l *localAPI) awaitCopyStart(ctx context.Context, before []copies.CopyReport) (why string) {
	ctx, cancel := context.WithTimeout(ctx, localStartTimeout)
	defer cancel()
	for {
		var reasons []string
		for _, c := range l.copies.Reports() {
			i := slices.IndexFunc(before, func(b copies.CopyReport) bool { return b.ID == c.ID })
			switch {
			case i < 0, c.State == topology.CopyStopping:
			case c.Pid != 0, c.State == topology.CopyRunning, c.Done > before[i].Done, c.Done > 0 && c.Restarts > before[i].Restarts:
				return ""
			case c.Why != "":
				reasons = append(reasons, c.ID.String()+": "+c.Why)
			case c.State == topology.CopyStopped:
				reasons = append(reasons, c.ID.String()+": its run has ended")
			}
		}
		if !sleep.For(ctx, 20*time.Millisecond) {
			if len(reasons) < len(before) {
				return ""
			}
			return strings.Join(reasons, "; ")
		}
	}
}

// lostQuorumSuffix returns a suffix for an error if the quorum is gone.
func (l *localAPI) lostQuorumSuffix() string {
	if !l.router.QuorumGone() {
		return ""
	}
	return ". The mesh has " + api.Leaderless{Quorum: l.router.Quorum()}.Trouble()
}
