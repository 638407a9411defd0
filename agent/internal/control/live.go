package control

import (
	"cmp"
	"context"
	"maps"
	"runtime"
	"slices"
	"strconv"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/rights"
	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/live/decide"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

// findProgram returns the live program of a set. It fails if the caller may not access it.
func findProgram(ctx context.Context, tx *transaction, verb, set string) (*state.State, state.Program, error) {
	st, err := tx.read(ctx)
	if err != nil {
		return nil, state.Program{}, err
	}
	p, ok := st.Program(set)
	switch {
	case !ok:
		err = mesh.Rejection(state.UnknownProgram(verb, set))
	case !tx.caller.MayAccessLiveProgram(st, set):
		err = tx.caller.OutOfScope(verb + " live program " + set)
	}
	return st, p, err
}

// visiblePrograms returns the status of the programs that the caller may see.
func (ctl *Control) visiblePrograms(caller rights.Caller, state *state.State) []api.LiveStatus {
	list := []api.LiveStatus{}
	for _, p := range state.Programs() {
		if caller.MayAccessLiveProgram(state, p.Set) {
			list = append(list, ctl.programStatus(state, p))
		}
	}
	return list
}

func (ctl *Control) programStatus(state *state.State, p state.Program) api.LiveStatus {
	progress := ctl.cfg.Programs.Progress(p)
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
func (ctl *Control) liveStatusOfApp(caller rights.Caller, state *state.State, app string) *topology.AppLive {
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
	if !caller.MayAccessLiveProgram(state, set) {
		return out
	}
	for _, h := range ctl.cfg.Programs.Progress(p).Holds {
		if h.App == "" || h.App == app {
			out.Holds = append(out.Holds, h)
		}
	}
	return out
}

// listPrograms lists the live programs, such as autoscalers, with their status.
func (ctl *Control) listPrograms(ctx context.Context, tx *transaction, _ None) ([]api.LiveStatus, error) {
	state, err := tx.read(ctx)
	if err != nil {
		return nil, err
	}
	return ctl.visiblePrograms(tx.caller, state), nil
}

// getProgram answers with the status of one live program.
func (ctl *Control) getProgram(ctx context.Context, tx *transaction, set string) (api.LiveStatus, error) {
	state, p, err := findProgram(ctx, tx, "show", set)
	if err != nil {
		return api.LiveStatus{}, err
	}
	return ctl.programStatus(state, p), nil
}

// putProgram deploys a live program. The program will run with the caller's rights.
func (ctl *Control) putProgram(ctx context.Context, tx *transaction, req Named[api.LiveRequest]) (api.ApplyResponse, error) {
	set := req.Name
	if err := req.Body.Limits.Validate(); err != nil {
		return api.ApplyResponse{}, api.Errorf(api.CodeInvalid, "apply live program %s: %v", clip.Text(set), err)
	}

	st, err := tx.read(ctx)
	if err != nil {
		return api.ApplyResponse{}, err
	}
	if err := tx.caller.CheckLiveProgram(st, set, req.Body.Adopt); err != nil {
		return api.ApplyResponse{}, err
	}

	spec := state.ProgramSpec{Set: set, Binaries: req.Body.Binaries, Pins: req.Body.Pins, Limits: req.Body.Limits.WithDefaults()}
	if id, ok := tx.caller.Token(); ok {
		spec.Token, spec.Rights = id, tx.caller.TokenRights(st)
	}
	if err := ctl.checkPackageAccess(ctx, st, tx.caller.Operator, spec.Packages()); err != nil {
		return api.ApplyResponse{}, err
	}

	return tx.change(ctx, state.Command{PutProgram: &state.PutProgram{Spec: spec, Adopt: req.Body.Adopt}})
}

// setProgram pauses, resumes or deletes a live program.
func (ctl *Control) setProgram(ctx context.Context, tx *transaction, req Named[state.LiveProgramOp]) (api.ApplyResponse, error) {
	_, p, err := findProgram(ctx, tx, string(req.Body), req.Name)
	if err != nil {
		return api.ApplyResponse{}, err
	}
	return tx.change(ctx, state.Command{SetProgram: &state.SetProgram{Set: p.Set, Op: req.Body}})
}

// approveProgramChange applies a change that a live program has proposed and that the safety limits have blocked. The request
// names the exact change that the user has reviewed.
func (ctl *Control) approveProgramChange(ctx context.Context, tx *transaction, req Named[api.LiveApproval]) (api.LiveStatus, error) {
	_, p, err := findProgram(ctx, tx, "approve", req.Name)
	if err == nil {
		err = ctl.cfg.Programs.Approve(ctx, p, req.Body.Pending, tx.caller.Name())
	}
	if err != nil {
		return api.LiveStatus{}, err
	}
	return ctl.getProgram(ctx, tx, req.Name)
}

// AdmitProgramChange checks a change that a live program has proposed, as an apply by the user who deployed the program. It
// returns the command to commit.
func (ctl *Control) AdmitProgramChange(ctx context.Context, st *state.State, p state.Program, put state.PutIntents) (state.Command, error) {
	caller, err := rights.CallerOfProgram(st, p, time.Now())
	if err != nil {
		return state.Command{}, err
	}
	if err := caller.CheckRemovals(st, put.Live.Remove); err != nil {
		return state.Command{}, err
	}
	tx := ctl.begin(caller)
	admitted, err := ctl.admitProgramOutput(ctx, tx, st, p.Set, put.Intents)
	if err == nil {
		err = ctl.checkPackagesOfApps(ctx, st, caller, put.Intents.Apps)
	}
	if err != nil {
		return state.Command{}, err
	}

	put.Far, put.At = admitted.put.Far, time.Now().Unix()
	cmd := state.Command{PutIntents: &put, By: "live/" + p.Set}
	if why := state.CheckDependencies(st, put); why != nil {
		return cmd, mesh.Rejection(why)
	}
	if _, res := st.Apply(st.Revision()+1, cmd); res.Err != nil { // a refused command would otherwise enter the log at every poll
		return cmd, mesh.Rejection(res.Err)
	}
	if err := tx.rehearse(ctx, st, cmd); err != nil {
		return cmd, err
	}
	return cmd, raiseLevelForNewPorts(ctx, tx, st, put.Intents.Apps)
}

// admitProgramOutput is admit for the declarations of a live program. The limits of the program decide about those that
// belong to another set.
func (ctl *Control) admitProgramOutput(ctx context.Context, tx *transaction, st *state.State, set string, intents intent.Intents) (admittedRequest, error) {
	return ctl.admitNew(ctx, tx, st, api.ApplyRequest{Intents: intents, Set: set, Take: true})
}

// ProgramRun selects one run of a live program.
type ProgramRun struct {
	Set string
	Run string // "last", or the Raft index of the change that the run made
}

// findProgramRun returns the recorded input and output of one run of a live program.
func (ctl *Control) findProgramRun(ctx context.Context, tx *transaction, req ProgramRun) (p state.Program, record decide.ProgramRun, err error) {
	if _, p, err = findProgram(ctx, tx, "show", req.Set); err != nil {
		return p, record, err
	}
	which := req.Run
	if last := ctl.cfg.Programs.Progress(p).Last; which == "last" && last != nil {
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

// getProgramRun returns the recorded input and output of one run of a live program.
func (ctl *Control) getProgramRun(ctx context.Context, tx *transaction, req ProgramRun) (api.LiveRun, error) {
	_, record, err := ctl.findProgramRun(ctx, tx, req)
	return api.LiveRun(record), err
}

// replayProgramRun runs the current version of a live program on the input of an earlier run. It returns the output
// without applying it.
func (ctl *Control) replayProgramRun(ctx context.Context, tx *transaction, req ProgramRun) (api.LiveRun, error) {
	p, record, err := ctl.findProgramRun(ctx, tx, req)
	if err == nil {
		record.Output, err = ctl.cfg.Programs.Replay(ctx, p, record.View)
	}
	return api.LiveRun(record), err
}

// collectMetrics collects the requested metrics from the hosts, once. Clients use it to dry-run a live program with real
// values.
func (ctl *Control) collectMetrics(ctx context.Context, tx *transaction, reads []intent.Read) ([]api.Measure, error) {
	if err := intent.CheckReads(reads); err != nil {
		return nil, api.Errorf(api.CodeInvalid, "measure: %v", err)
	}
	state, _, err := ctl.observedState(ctx, tx)
	if err != nil {
		return nil, err
	}
	return ctl.cfg.Programs.CollectMetrics(ctx, state, reads, tx.caller.Rights()), nil
}

// planProgram previews what would happen if the declarations generated by a live program were applied. It can first
// simulate the loss or drain of hosts.
func (ctl *Control) planProgram(ctx context.Context, tx *transaction, req api.LivePlanRequest) (api.LivePlan, error) {
	st, obs, err := ctl.observedState(ctx, tx)
	if err != nil {
		return api.LivePlan{}, err
	}
	hosts := api.ApplyRequest{Lose: req.Lose, Drain: req.Drain}
	if err := cmp.Or(tx.caller.CheckDeclarations(st, hosts, intent.Intents{}), checkHostsExist(st, slices.Concat(req.Lose, req.Drain))); err != nil {
		return api.LivePlan{}, err
	}

	scenario := ctl.scenarioOf(st, req.Lose, req.Drain)
	scenario.PutLast, obs = len(req.Lose)+len(req.Drain) > 0, ctl.withHolds(tx, st, obs)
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
		if scenario.Put, out.Holds, err = ctl.previewProgramOutput(ctx, tx, st, end.Obs, req); err != nil {
			return api.LivePlan{}, err
		}
		end = planner.SimulateChanges(st, obs, scenario)
	}
	if end.Err != nil {
		return api.LivePlan{}, mesh.Rejection(end.Err)
	}

	end.Data = ctl.dataOfRemovedApps(st, end.Changes)
	out.Preview, out.View = tx.caller.VisiblePreview(end.Preview), ctl.cfg.Programs.View(end.State, end.Obs, tx.caller.Rights())
	return out, nil
}

// previewProgramOutput computes the declarations that a live program's output would eventually lead to, ignoring waits such as a
// scale-down delay. It also returns the reasons why any part of the output would be blocked.
func (ctl *Control) previewProgramOutput(
	ctx context.Context, tx *transaction, st *state.State, obs state.Observations, req api.LivePlanRequest,
) (*state.PutIntents, []topology.Hold, error) {
	if err := cmp.Or(syntax.CheckName(req.Set), req.Limits.Validate()); err != nil {
		return nil, nil, api.Errorf(api.CodeInvalid, "plan live program: %v", err)
	}
	if !tx.caller.MayAccessLiveProgram(st, req.Set) {
		return nil, nil, tx.caller.OutOfScope("plan live program " + req.Set)
	}
	admitted, err := ctl.admitProgramOutput(ctx, tx, st, req.Set, *req.Intents)
	if err != nil {
		return nil, nil, err
	}

	v := new(decide.ChangeLimiter).FilterChanges(decide.ChangeRequest{
		State: st, Obs: obs, Program: state.Program{ProgramSpec: state.ProgramSpec{Set: req.Set, Limits: req.Limits.WithDefaults()}},
		Intents: admitted.put.Intents, Partial: req.Partial, HasData: ctl.cfg.Programs.HasData(st), Rehearsal: true,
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

func (ctl *Control) sampleMetrics(ctx context.Context, _ *transaction, req peerapi.SampleRequest) (peerapi.Samples, error) {
	answer := ctl.cfg.Sample(ctx, req)
	answer.Host = ctl.self.Name
	return answer, nil
}
