package control

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/copies"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/spec"
	"github.com/ganglion-mesh/ganglion/internal/wire/reach"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// getVersion describes this agent.
func (ctl *Control) getVersion(context.Context, *transaction, None) (api.Version, error) {
	v := ctl.cfg.Host.Version()
	v.MeshID = ctl.self.MeshID()
	_, v.GossipPort = ctl.pool.LocalAddr()
	return v, nil
}

// refuseInit refuses to create a mesh, because this host already has one.
func (ctl *Control) refuseInit(context.Context, *transaction, None) (None, error) {
	return None{}, ctl.alreadyMemberError()
}

func (ctl *Control) alreadyMemberError() error {
	if ctl.self.FormerIP() != "" && ctl.router.QuorumGone() {
		return api.Errorf(api.CodeRejected, "host %s is in mesh %s already, and needs no token; to find that mesh at a new address, run: ganglion join ADDRESS",
			ctl.self.Name, ctl.self.MeshName())
	}
	if note := ctl.lostQuorumSuffix(); note != "" {
		return api.Errorf(api.CodeRejected, "host %s is in mesh %s already; to give that mesh up, run ganglion leave --force here first%s",
			ctl.self.Name, ctl.self.MeshName(), note)
	}
	return api.Errorf(api.CodeRejected, "host %s is in mesh %s already; run ganglion leave here first", ctl.self.Name, ctl.self.MeshName())
}

// listLocalHosts lists the hosts as this one sees them, by gossip alone.
func (ctl *Control) listLocalHosts(context.Context, *transaction, None) ([]api.Host, error) {
	out := []api.Host{}
	for _, m := range ctl.pool.Members() {
		line := api.Host{Name: m.Name, Addr: m.Addr, Status: string(m.Status), Version: m.Tags[mesh.TagVersion], Vitals: mesh.VitalsOf(ctl.pool, m.Name)}
		if m.Name == ctl.self.Name {
			line.Notes, line.Note = mesh.FormatWarnings(ctl.cfg.Notes.All())
		}
		if mesh.IsWorker(m) {
			line = markedAsWorker(line)
		}
		out = append(out, line)
	}
	return out, nil
}

// getNATS answers with the addresses and credentials that a NATS client needs. For dialled, see Host.NATS.
func (ctl *Control) getNATS(_ context.Context, tx *transaction, dialled string) (api.NATS, error) {
	return ctl.cfg.Host.NATS(tx.caller.Rights(), dialled), nil
}

// listPrometheusTargets answers with the target list for Prometheus.
func (ctl *Control) listPrometheusTargets(context.Context, *transaction, None) ([]api.TargetGroup, error) {
	return ctl.cfg.Targets(), nil
}

// getUnreachablePorts answers which ports of other hosts this host cannot reach.
func (ctl *Control) getUnreachablePorts(context.Context, *transaction, None) (reach.Result, error) {
	return ctl.cfg.Host.Reach(), nil
}

// leave takes this host out of the mesh. The agent forgets its identity after the answer.
func (ctl *Control) leave(ctx context.Context, _ *transaction, force bool) (api.Version, error) {
	if force {
		return api.Version{Host: ctl.self.Name}, ctl.cfg.Host.ForceLeave(ctx)
	}
	return api.Version{Host: ctl.self.Name}, ctl.cfg.Host.Leave(ctx)
}

// getLocalStatus returns the copies of this host, without asking another.
func (ctl *Control) getLocalStatus(_ context.Context, tx *transaction, app string) ([]topology.AppStatus, error) {
	return tx.caller.VisibleStatus(ctl.localStatus(app)), nil
}

// localStatus returns this host's own view of the copies of app, or of all if app is empty.
func (ctl *Control) localStatus(app string) []topology.AppStatus {
	specs := map[string]state.Assignment{}
	for _, a := range ctl.cfg.Assignments.Current().Assignments {
		specs[a.Placement.App] = a
	}

	out := []topology.AppStatus{}
	for _, c := range ctl.cfg.Copies.Reports() {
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
		cs := ctl.localCopyStatus(c)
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

func (ctl *Control) localCopyStatus(c copies.CopyReport) topology.CopyStatus {
	cs := topology.CopyStatus{
		ID: c.ID.String(), Host: ctl.self.Name, Version: c.Version, State: c.State,
		Ready: c.Ready, Pid: c.Pid, Restarts: c.Restarts, Token: c.Token, Since: c.Since, Ports: c.Ports, Why: c.Why, HostNote: mesh.JoinWarnings(ctl.cfg.Notes.List()),
		OutOfMemory: c.OutOfMemory, MemoryLimit: c.MemoryLimit, Selected: c.Selected.Ports(),
	}
	planner.SetOwnAddr(&cs, c.Addr)
	planner.SetHostAddr(&cs, ctl.self.IP())
	return cs
}

// actOnLocalCopies stops, starts or restarts copies on this host, without a leader.
func (ctl *Control) actOnLocalCopies(ctx context.Context, _ *transaction, req AppAction) (api.Version, error) {
	act := map[string]func(workload.CopyID) error{
		"stop": ctl.cfg.Copies.StopLocal, "start": ctl.cfg.Copies.StartLocal, "restart": ctl.cfg.Copies.RestartLocal,
	}[req.Verb]
	if act == nil {
		return api.Version{}, api.Errorf(api.CodeNotFound, "act on app %s: no such action %q", req.App, req.Verb)
	}

	var before []copies.CopyReport
	for _, c := range ctl.cfg.Copies.Reports() {
		if c.ID.App != req.App || req.N != nil && c.ID.N != *req.N {
			continue
		}
		before = append(before, c)
		if err := act(c.ID); err != nil {
			return api.Version{}, err
		}
	}
	if len(before) == 0 {
		return api.Version{}, api.Errorf(api.CodeNotFound, "find app %q on host %s: none of its copies are here (ganglion status --local)", req.App, ctl.self.Name)
	}

	if req.Verb != "stop" {
		if why := ctl.awaitCopyStart(ctx, before); why != "" {
			return api.Version{}, api.Errorf(api.CodeRejected, "%s %s on host %s: nothing has started: %s%s", req.Verb, req.App, ctl.self.Name, why, ctl.lostQuorumSuffix())
		}
	}
	return api.Version{Host: ctl.self.Name}, nil
}

// localStartTimeout is how long a start without a leader waits for a copy to run.
const localStartTimeout = 5 * time.Second

// awaitCopyStart waits up to localStartTimeout for any of the given copies to start. The argument is their status prior to
// the start request. If every copy is blocked for a known reason, it returns those reasons. Otherwise it returns "", also if
// a copy is merely slow.
func (ctl *Control) awaitCopyStart(ctx context.Context, before []copies.CopyReport) (why string) {
	ctx, cancel := context.WithTimeout(ctx, localStartTimeout)
	defer cancel()
	for {
		var reasons []string
		for _, c := range ctl.cfg.Copies.Reports() {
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
func (ctl *Control) lostQuorumSuffix() string {
	if !ctl.router.QuorumGone() {
		return ""
	}
	return ". The mesh has " + api.Leaderless{Quorum: ctl.router.Quorum()}.Trouble()
}
