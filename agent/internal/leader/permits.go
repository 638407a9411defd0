package leader

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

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
	permit, err := mesh.PermitWithinBudget(req,
		func(r peerapi.LoanRequest) (peerapi.LoanResponse, error) { return l.budget.grantTokens(ctx, r) },
		func(a peerapi.ActRequest, key string) error { return l.commitAction(ctx, a, key) })
	if api.CodeOf(err) == api.CodeNotFound { // hosts would read "not found" as a leader that lacks this API route
		err = api.Errorf(api.CodeRejected, "%v", err)
	}
	return permit, err
}

// Lend grants a host rate-limit tokens for automatic actions. It exists for agents of the first release, which request a
// token and commit the action in two separate calls. Newer agents use Permit.
func (l *Leader) Lend(ctx context.Context, req peerapi.LoanRequest) (peerapi.LoanResponse, error) {
	st, denied, err := l.checkMeshAllowsActions(ctx)
	if err != nil {
		return peerapi.LoanResponse{}, err
	}
	inForce := func(r state.RuleRef) bool { return st.WhyRuleMayNotAct(r, req.Host) == "" }
	if denied == "" && len(req.For) > 0 && !slices.ContainsFunc(req.For, inForce) {
		denied = st.WhyRuleMayNotAct(req.For[0], req.Host)
	}
	if denied != "" {
		req.Tokens = 0 // grant no new tokens, but still record which earlier ones the host has used
	}
	resp, err := l.budget.grantTokens(ctx, req)
	resp.Why = cmp.Or(denied, resp.Why)
	return resp, err
}

// Act commits an automatic action, such as a drain or an eviction, for a host that already holds a rate-limit token for it.
// It exists for agents of the first release. Newer agents use Permit, which also grants the token.
func (l *Leader) Act(ctx context.Context, a peerapi.ActRequest, idempotencyKey string) error {
	state, denied, err := l.checkMeshAllowsActions(ctx)
	switch {
	case err != nil:
		return err
	case denied != "":
		return refusalError(api.CodeRejected, a, denied)
	// Loan is the ID of the rate-limit grant. Without it, the command would pass for an operator's and bypass the limit.
	case a.Loan == 0:
		return refusalError(api.CodeInvalid, a, "no token of the budget pays for it")
	}
	if err := l.checkAction(state, a); err != nil {
		return err
	}
	return l.commitAction(ctx, a, idempotencyKey)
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

	cmd, err := actionCommand(a)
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
func (l *Leader) commitAction(ctx context.Context, a peerapi.ActRequest, idempotencyKey string) error {
	node := l.cfg.Mesh.Raft.Node()
	if node == nil {
		return &consensus.NotLeaderError{}
	}
	cmd, err := actionCommand(a)
	if err != nil {
		return err
	}
	cmd.RequestID, cmd.By = idempotencyKey, strings.ToValidUTF8(clip.Text(a.Why), "")
	res, err := node.Apply(ctx, cmd)
	if err == nil && res.Err != nil {
		return mesh.Rejection(res.Err)
	}
	return err
}

func actionCommand(a peerapi.ActRequest) (cmd state.Command, err error) {
	ref := state.RuleRef{Rule: a.Rule, Stage: a.Stage}
	switch a.Op {
	case "drain_self":
		cmd.SetDrain = &state.SetDrain{Host: a.Host, Drain: topology.DrainDraining, Loan: a.Loan, For: ref, Chain: a.Chain, Cause: a.Cause}
	case "evict":
		cmd.Evict = &state.Evict{App: a.App, N: a.N, Host: a.Host, Why: "evicted by " + a.Why, Loan: a.Loan, For: ref, Chain: a.Chain, Cause: a.Cause}
	case peerapi.ActNote:
		cmd.NoteAct = &state.RecordReflexAction{Host: a.Host, What: a.Why, Loan: a.Loan, For: ref}
	default:
		err = refusalError(api.CodeInvalid, a, "the leader does not know this action")
	}
	return cmd, err
}

func refusalError(code api.Code, a peerapi.ActRequest, why string) error {
	return api.Errorf(code, "%s for host %s: %s", clip.Text(a.Op), clip.Text(a.Host), why)
}
