package server

import (
	"cmp"
	"maps"
	"net/http"
	"runtime"
	"slices"
	"strconv"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/live"
	"github.com/ganglion-mesh/ganglion/internal/live/decide"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// liveProgramsAPI serves the routes that deploy, inspect and dry-run live programs. A live program is a user-written
// program, such as an autoscaler, that runs on the leader and generates app declarations.
type liveProgramsAPI struct {
	raft   *mesh.LocalRaftServer
	view   *leaderView
	runner *live.Runner
}

// mayAccessLiveProgram reports whether the caller may access the live program that manages a group of apps. The caller
// needs rights to all of those apps. The caller also needs at least the rights that the program runs with, because its
// recorded input would otherwise leak data.
func mayAccessLiveProgram(r *http.Request, st *state.State, appSet string) bool {
	rights := rightsOf(r)
	if !rights.Scoped() {
		return true
	}
	p, ok := st.Program(appSet)
	beyond := func(key string) bool { return !rights.Covers(key) }
	setAllowed := rights.Set == "" || rights.Set == appSet
	return setAllowed && (!ok || tokenRights(r, st).Includes(p.Rights)) && !slices.ContainsFunc(state.KeysOf(st.DeclarationsInSet(appSet)), beyond)
}

// programFromURL returns the live program that the URL names. It fails if the caller may not access it.
func (l *liveProgramsAPI) programFromURL(r *http.Request, verb string) (*state.State, state.Program, error) {
	set := r.PathValue("set")
	st, err := l.raft.LinearizableState(r.Context())
	if err != nil {
		return nil, state.Program{}, err
	}
	p, ok := st.Program(set)
	switch {
	case !ok:
		err = mesh.Rejection(state.UnknownProgram(verb, set))
	case !mayAccessLiveProgram(r, st, set):
		err = outOfScopeError(r, verb+" live program "+set)
	}
	return st, p, err
}

// listPrograms returns the status of the programs that the caller may see.
func (l *liveProgramsAPI) listPrograms(r *http.Request, state *state.State) []api.LiveStatus {
	list := []api.LiveStatus{}
	for _, p := range state.Programs() {
		if mayAccessLiveProgram(r, state, p.Set) {
			list = append(list, l.programStatus(state, p))
		}
	}
	return list
}

func (l *liveProgramsAPI) programStatus(state *state.State, p state.Program) api.LiveStatus {
	progress := l.runner.Progress(p)
	st := api.LiveStatus{
		Set: p.Set, Paused: p.Paused, By: p.By, Applied: p.Applied, Architectures: p.Architectures(), Limits: p.Limits, Versions: map[string]string{},
		Holds: append([]topology.Hold{}, progress.Holds...), Pending: progress.Pending, Runs: progress.Runs, Unenforced: progress.Unenforced,
	}

	if t, ok := state.Token(p.Token); ok && t.IsOperatorToken() {
		st.Expires = timeFromUnixMilli(t.Terms.Expires)
	}
	if progress.Last != nil {
		st.Reads = progress.Last.Output.Reads
	}
	for a := range state.AppEntries() {
		if a.Set == p.Set {
			st.Versions[a.Spec.Name] = a.Version
		}
	}
	for _, d := range p.Decisions {
		st.Decisions = append(st.Decisions, api.LiveDecision{
			Index: d.Index, Time: time.UnixMilli(d.At).UTC(), Changes: d.Changes, More: d.More, ApprovedBy: d.ApprovedBy,
		})
	}
	return st
}

// liveStatusOfApp returns the part of an app's status that concerns its live program, or nil if the app has none.
func (l *liveProgramsAPI) liveStatusOfApp(r *http.Request, state *state.State, app string) *topology.AppLive {
	set, _ := state.SetOf(app)
	p, ok := state.Program(set)
	if !ok {
		return nil
	}
	out := &topology.AppLive{Set: set, Paused: p.Paused}
	if c, ok := p.LastChange(app); ok {
		out.Last = c.String()
	}
	// The reasons why a change is blocked can name other apps and contain the program's output, so hide them from this
	// caller.
	if !mayAccessLiveProgram(r, state, set) {
		return out
	}
	for _, h := range l.runner.Progress(p).Holds {
		if h.App == "" || h.App == app {
			out.Holds = append(out.Holds, h)
		}
	}
	return out
}

// getPrograms lists the live programs, such as autoscalers, with their status.
func (l *liveProgramsAPI) getPrograms(r *http.Request, _ []byte) (any, error) {
	state, err := l.raft.LinearizableState(r.Context())
	if err != nil {
		return nil, err
	}
	return l.listPrograms(r, state), nil
}

// getProgram answers with the status of one live program.
func (l *liveProgramsAPI) getProgram(r *http.Request, _ []byte) (any, error) {
	state, p, err := l.programFromURL(r, "show")
	if err != nil {
		return nil, err
	}
	return l.programStatus(state, p), nil
}

// postProgram deploys a live program. The program will run with the caller's rights.
func (l *liveProgramsAPI) postProgram(r *http.Request, body []byte) (any, error) {
	var req api.LiveRequest
	if err := Decode(body, &req); err != nil {
		return nil, err
	}
	set := r.PathValue("set")
	if err := req.Limits.Validate(); err != nil {
		return nil, api.Errorf(api.CodeInvalid, "apply live program %s: %v", clip.Text(set), err)
	}

	st, err := l.raft.LinearizableState(r.Context())
	if err != nil {
		return nil, err
	}
	if !mayAccessLiveProgram(r, st, set) || slices.ContainsFunc(req.Adopt, func(key string) bool { return !rightsOf(r).Covers(key) }) {
		return nil, outOfScopeError(r, "apply live program "+clip.Text(set))
	}

	spec := state.ProgramSpec{Set: set, Binaries: req.Binaries, Pins: req.Pins, Limits: req.Limits.WithDefaults()}
	if op, ok := operatorOf(r); ok {
		if op.Confined && !ownsProject(op, st, set) {
			return nil, deniedError(op, "apply live program "+clip.Text(set))
		}
		spec.Token, spec.Rights = op.ID, tokenRights(r, st)
	}

	res, err := commit(r, l.raft, state.Command{PutProgram: &state.PutProgram{Spec: spec, Adopt: req.Adopt}})
	return api.ApplyResponse{Revision: res.Revision}, err
}

// operationHandler returns the handler for one operation on a live program: pause, resume or delete.
func (l *liveProgramsAPI) operationHandler(op state.LiveProgramOp) handler {
	return func(r *http.Request, _ []byte) (any, error) {
		_, p, err := l.programFromURL(r, string(op))
		if err != nil {
			return nil, err
		}
		res, err := commit(r, l.raft, state.Command{SetProgram: &state.SetProgram{Set: p.Set, Op: op}})
		return api.ApplyResponse{Revision: res.Revision}, err
	}
}

// postApprovePendingChange applies a change that a live program has proposed and that the safety limits have blocked. The request
// names the exact change that the user has reviewed.
func (l *liveProgramsAPI) postApprovePendingChange(r *http.Request, body []byte) (any, error) {
	var req api.LiveApproval
	if err := Decode(body, &req); err != nil {
		return nil, err
	}
	_, p, err := l.programFromURL(r, "approve")
	if err == nil {
		err = l.runner.Approve(r.Context(), p, req.Pending, requesterOf(r))
	}
	if err != nil {
		return nil, err
	}
	return l.getProgram(r, nil)
}

// recordedRunFromURL returns the recorded input and output of one run of a live program. The URL selects the run:
// "last", or the Raft index of the change that the run made.
func (l *liveProgramsAPI) recordedRunFromURL(r *http.Request) (p state.Program, record decide.ProgramRun, err error) {
	if _, p, err = l.programFromURL(r, "show"); err != nil {
		return p, record, err
	}
	which := r.PathValue("run")
	if last := l.runner.Progress(p).Last; which == "last" && last != nil {
		return p, *last, nil
	}
	if which == "last" {
		return p, record, api.Errorf(api.CodeNotFound,
			"find the last run of live program %s: it has had no good run at this leader (ganglion live show %[1]s)", p.Set)
	}

	i := slices.IndexFunc(p.Decisions, func(d state.LiveDecision) bool { return strconv.FormatUint(d.Index, 10) == which })
	if i < 0 {
		return p, record, api.Errorf(api.CodeNotFound, "find run %q of live program %s: it is not kept; ganglion live show %[2]s lists the decisions that are",
			clip.Text(which), p.Set)
	}
	if record, err = decide.DecodeProgramRun(p.Decisions[i].Record); err != nil {
		err = api.Errorf(api.CodeNotFound, "find decision %s of live program %s: %v", which, p.Set, err)
	}
	return p, record, err
}

// getRun returns the recorded input and output of one run of a live program.
func (l *liveProgramsAPI) getRun(r *http.Request, _ []byte) (any, error) {
	_, record, err := l.recordedRunFromURL(r)
	return api.LiveRun(record), err
}

// postReplayRecordedRun runs the current version of a live program on the input of an earlier run. It returns the output
// without applying it.
func (l *liveProgramsAPI) postReplayRecordedRun(r *http.Request, _ []byte) (any, error) {
	p, record, err := l.recordedRunFromURL(r)
	if err == nil {
		record.Output, err = l.runner.Replay(r.Context(), p, record.View)
	}
	return api.LiveRun(record), err
}

// postCollectMetrics collects the requested metrics from the hosts, once. Clients use it to dry-run a live program with real
// values.
func (l *liveProgramsAPI) postCollectMetrics(r *http.Request, body []byte) (any, error) {
	var reads []intent.Read
	if err := Decode(body, &reads); err != nil {
		return nil, err
	}
	if err := intent.CheckReads(reads); err != nil {
		return nil, api.Errorf(api.CodeInvalid, "measure: %v", err)
	}
	state, _, err := l.view.observedState(r.Context())
	if err != nil {
		return nil, err
	}
	return l.runner.CollectMetrics(r.Context(), state, reads, rightsOf(r)), nil
}

// postPlan previews what would happen if the declarations generated by a live program were applied. It can first
// simulate the loss or drain of hosts.
func (l *liveProgramsAPI) postPlan(r *http.Request, body []byte) (any, error) {
	var req api.LivePlanRequest
	if err := Decode(body, &req); err != nil {
		return nil, err
	}
	st, obs, err := l.view.observedState(r.Context())
	if err != nil {
		return nil, err
	}
	hosts := api.ApplyRequest{Lose: req.Lose, Drain: req.Drain}
	if err := cmp.Or(checkDeclarationAccess(r, st, hosts, intent.Intents{}), checkHostsExist(st, slices.Concat(req.Lose, req.Drain))); err != nil {
		return nil, err
	}

	scenario := state.WhatIf{Lose: req.Lose, Drain: req.Drain, PutLast: len(req.Lose)+len(req.Drain) > 0, Voters: l.view.voterNames()}
	end := planner.SimulationResult{State: st, Obs: obs}
	if scenario.PutLast {
		end = planner.SimulateChanges(st, obs, scenario)
	}

	out := api.LivePlan{Architectures: hostArchitectures(obs)}
	switch {
	case end.NoLeader:
		end.State, end.Obs = st, obs
		out.Holds = []topology.Hold{{Kind: topology.HoldGate, Why: "it runs only on a leader"}}
	case req.Intents != nil && end.Err == nil:
		if scenario.Put, out.Holds, err = l.previewProgramOutput(r, st, end.Obs, req); err != nil {
			return nil, err
		}
		end = planner.SimulateChanges(st, obs, scenario)
		end.Warnings = append(end.Warnings, planner.LeftoverDataWarnings(st, obs, scenario.Put.Intents)...)
	}
	if end.Err != nil {
		return nil, mesh.Rejection(end.Err)
	}

	end.Data = l.view.dataOfRemovedApps(st, end.Changes)
	out.Preview, out.View = visiblePreview(r, end.Preview), l.runner.View(end.State, end.Obs, rightsOf(r))
	return out, nil
}

// previewProgramOutput computes the declarations that a live program's output would eventually lead to, ignoring waits such as a
// scale-down delay. It also returns the reasons why any part of the output would be blocked.
func (l *liveProgramsAPI) previewProgramOutput(
	r *http.Request, st *state.State, obs state.Observations, req api.LivePlanRequest,
) (*state.PutIntents, []topology.Hold, error) {
	if err := cmp.Or(syntax.CheckName(req.Set), req.Limits.Validate()); err != nil {
		return nil, nil, api.Errorf(api.CodeInvalid, "plan live program: %v", err)
	}
	if !mayAccessLiveProgram(r, st, req.Set) {
		return nil, nil, outOfScopeError(r, "plan live program "+req.Set)
	}
	intents, err := admit.CheckIntents(*req.Intents)
	if err != nil {
		return nil, nil, err
	}
	if err := checkDeclarationAccess(r, st, api.ApplyRequest{Set: req.Set}, intents); err != nil {
		return nil, nil, err
	}

	v := new(decide.ChangeLimiter).FilterChanges(decide.ChangeRequest{
		State: st, Obs: obs, Program: state.Program{ProgramSpec: state.ProgramSpec{Set: req.Set, Limits: req.Limits.WithDefaults()}},
		Intents: intents, Partial: req.Partial, HasData: l.runner.HasData(st), Rehearsal: true,
	}, time.Now())
	far, err := admit.Far(v.Target)
	return &state.PutIntents{Intents: v.Target, Set: req.Set, Prune: true, Far: far}, v.Holds, err
}

// hostArchitectures returns the CPU architectures of this host and of the hosts that have reported theirs.
func hostArchitectures(obs state.Observations) []string {
	all := map[string]bool{runtime.GOARCH: true}
	for _, h := range obs.Hosts {
		all[h.ImageArch] = true
	}
	delete(all, "")
	return slices.Sorted(maps.Keys(all))
}
