package leader

import (
	"context"
	"errors"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

// Permit answers a host's request to take one automatic action that affects the rest of the mesh. It checks the safeguards,
// takes a token from the action budget (the mesh's rate limit), and commits the action if it is a drain or an eviction.
func (l *Leader) Permit(ctx context.Context, req peerapi.PermitRequest) (peerapi.Permit, error) {
	state, denied, err := l.checkMeshAllowsActions(ctx)
	if err != nil {
		return peerapi.Permit{}, err
	}
	if req.Action.Op == peerapi.ActTake {
		return l.permitStop(ctx, state, req.Action)
	}

	hosts := len(state.Hosts())
	if shut, _ := planner.DetectMassFailureByCounts(hosts, max(hosts-req.Alive, 0), false, 0); shut && req.Alive > 0 {
		denied = "too many hosts look unhealthy to host " + clip.Text(req.Action.Host)
	}
	if denied != "" {
		return peerapi.Permit{Denied: denied, Hosts: hosts}, nil
	}

	if err := l.checkAction(state, req.Action); err != nil {
		return peerapi.Permit{}, err
	}
	permit, err := l.permitWithinBudget(ctx, req)
	if api.CodeOf(err) == api.CodeNotFound { // a host of release 0.6 would read "not found" as a leader that lacks this API route
		err = api.Errorf(api.CodeRejected, "%v", err)
	}
	permit.Hosts = hosts
	return permit, err
}

// permitWithinBudget takes a token from the action budget, and commits the action. If the log refuses the action, the
// token returns to the budget.
func (l *Leader) permitWithinBudget(ctx context.Context, req peerapi.PermitRequest) (peerapi.Permit, error) {
	a := req.Action
	grant, denied, err := l.budget.grantToken(ctx, req)
	if err != nil || denied != "" {
		return peerapi.Permit{Denied: denied}, err
	}

	permit := peerapi.Permit{ValidMS: state.BudgetTokenLifetime.Milliseconds()}
	// An action that the host performs itself normally needs no Raft entry. The exception is a rule in a staged rollout,
	// where the log must show whether the action came before the rollout ended.
	if a.Op == peerapi.ActNote && a.Stage == 0 {
		return permit, nil
	}

	if err = l.commitAction(ctx, req, grant); err == nil {
		return permit, nil
	}
	if mesh.Refused(err) {
		l.budget.returnToken(ctx, a.Host, grant)
	}
	return peerapi.Permit{}, err
}

// checkMeshAllowsActions returns the current state, and why no mesh-wide action is permitted now, or "".
func (l *Leader) checkMeshAllowsActions(ctx context.Context) (state *state.State, denied string, err error) {
	state, err = l.cfg.Mesh.Raft.LinearizableState(ctx)
	switch d := l.Decision(); {
	case err != nil:
	case d == nil: // the planner has not run yet, so a mass failure of hosts cannot be ruled out
		err = &consensus.NotLeaderError{}
	case l.cfg.Freeze.FreezeState().IsWholeMeshFrozen():
		denied = "the mesh is frozen"
	case d.GateShut:
		denied = "too many hosts look unhealthy to the leader, or did a moment ago"
	}
	return state, denied, err
}

// checkAction returns why one action is refused, or nil.
func (l *Leader) checkAction(st *state.State, a peerapi.ActRequest) error {
	if frozen, _ := l.cfg.Freeze.FreezeState().IsAppFrozen(a.App); frozen {
		return refusalError(api.CodeRejected, a, "app "+clip.Text(a.App)+" is frozen")
	}
	if err := errors.Join(eventlog.CheckChain(a.Chain), eventlog.CheckID(a.Cause)); err != nil {
		return refusalError(api.CodeInvalid, a, err.Error())
	}
	if why := st.WhyRuleMayNotAct(state.RuleRef{Rule: a.Rule, Stage: a.Stage}, a.Host); why != "" {
		return refusalError(api.CodeRejected, a, why)
	}

	cmd, err := actionCommand(a, 0)
	if cmd.Evict == nil {
		return err
	}
	// Refuse the eviction if no other host can take the copy now. Otherwise the copy would move much later, when the reason
	// for evicting it may be gone.
	obs := l.Observations(st)
	for _, key := range st.Evictable(a.App, a.N, a.Host) {
		if why := planner.WhyNoOtherHostFits(st, obs, key); why != "" {
			return api.Errorf(api.CodeRejected, "evict %s from host %s: no other host takes it: %s", key, a.Host, why)
		}
	}
	return nil
}

// commitAction writes an automatic action to the Raft log. A retry with the same idempotency key has no further effect. The
// state machine also ensures that no rate-limit token is spent twice.
func (l *Leader) commitAction(ctx context.Context, req peerapi.PermitRequest, grant uint64) error {
	node := l.cfg.Mesh.Raft.Node()
	if node == nil {
		return &consensus.NotLeaderError{}
	}
	a := req.Action
	cmd, err := actionCommand(a, grant)
	if err != nil {
		return err
	}
	cmd.RequestID, cmd.By = "act/"+a.Host+"/"+req.Key, clip.Valid(clip.Text(a.Why))
	res, err := node.Apply(ctx, cmd)
	if err == nil && res.Err != nil {
		return mesh.Rejection(res.Err)
	}
	return err
}

// actionCommand returns the Raft command of an action that spends the token of the given grant.
func actionCommand(a peerapi.ActRequest, grant uint64) (cmd state.Command, err error) {
	ref := state.RuleRef{Rule: a.Rule, Stage: a.Stage}
	switch a.Op {
	case "drain_self":
		cmd.SetDrain = &state.SetDrain{Host: a.Host, Drain: topology.DrainDraining, Loan: grant, For: ref, Chain: a.Chain, Cause: a.Cause}
	case "evict":
		cmd.Evict = &state.Evict{App: a.App, N: a.N, Host: a.Host, Why: "evicted by " + a.Why, Loan: grant, For: ref, Chain: a.Chain, Cause: a.Cause}
	case peerapi.ActNote:
		cmd.NoteAct = &state.RecordReflexAction{Host: a.Host, What: a.Why, Loan: grant, For: ref}
	default:
		err = refusalError(api.CodeInvalid, a, "the leader does not know this action")
	}
	return cmd, err
}

func refusalError(code api.Code, a peerapi.ActRequest, why string) error {
	return api.Errorf(code, "%s for host %s: %s", clip.Text(a.Op), clip.Text(a.Host), why)
}
