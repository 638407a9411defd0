package leader

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/mesh/leases"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

// actionBudget enforces the action budget (S7), a rate limit on mesh-wide automatic actions. Each action needs one token
// from a fixed pool, and a spent token becomes available again after a while. It is safe for concurrent use.
type actionBudget struct {
	raft  *mesh.LocalRaftServer
	clock func() (boot string, up time.Duration)

	mu     sync.Mutex
	grants leases.BudgetTokenTracker
}

// beginTerm treats every spent rate-limit token as spent just now, because a new leader cannot know its real age. Call it
// after the Raft barrier.
func (b *actionBudget) beginTerm() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.grants.BeginTerm()
}

// expiredTokenGrants returns the IDs of earlier token grants that are old enough to no longer count against the rate limit.
func (b *actionBudget) expiredTokenGrants(state *state.State) []uint64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	_, now := b.clock() // read after the state, so that an age is never overestimated
	return b.grants.ExpiredGrants(state.ActionBudgetGrants(), now)
}

// grantTokens handles a host's request for rate-limit tokens, which it needs for mesh-wide automatic actions. It first records
// how much of its earlier grants the host has used. Then it grants the new tokens, if enough are available.
func (b *actionBudget) grantTokens(ctx context.Context, req peerapi.LoanRequest) (resp peerapi.LoanResponse, err error) {
	node := b.raft.Node()
	if node == nil {
		return resp, &consensus.NotLeaderError{}
	}

	for _, s := range req.Settled {
		if _, err := node.Apply(ctx, state.Command{SettleLoan: &state.CloseActionBudgetGrant{ID: s.ID, Host: req.Host, Spent: s.Spent}}); err != nil {
			return resp, err
		}
	}

	st := node.State()
	if resp.Hosts = len(st.Hosts()); req.Tokens == 0 {
		return resp, nil
	}

	cmd := state.Command{
		Lend: &state.GrantActionBudget{
			Host: req.Host, Boot: req.Boot, Tokens: req.Tokens, Time: state.BudgetTokenLifetime, Returned: b.expiredTokenGrants(st),
		},
	}
	if req.Key != "" {
		cmd.RequestID = "loan/" + req.Host + "/" + req.Key
	}
	// Try the command on the local state first, and commit it only if it succeeds. Otherwise many hosts asking for tokens at
	// once would fill the Raft log with refused requests.
	_, res := st.Apply(st.Revision()+1, cmd)
	if res.Err == nil {
		res, err = node.Apply(ctx, cmd)
	}

	switch {
	case err != nil:
		return resp, err
	case res.Err != nil && res.Err.Kind == topology.RejectLimit:
		budget := state.MaxActionsPerWindow(resp.Hosts)
		resp.Why = fmt.Sprintf("%d of %d tokens were spent within the last %s", budget, budget, state.BudgetWindow)
	case res.Err != nil:
		return resp, mesh.Rejection(res.Err)
	default:
		resp.ID, resp.Tokens, resp.TimeMS = res.Loan, req.Tokens, state.BudgetTokenLifetime.Milliseconds()
	}
	return resp, nil
}
