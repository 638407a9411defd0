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

// grantToken commits a grant of one token to the requesting host, and returns the grant's ID. A repeated request gets the
// same grant. If the budget has no free token, denied says so.
func (b *actionBudget) grantToken(ctx context.Context, req peerapi.PermitRequest) (grant uint64, denied string, err error) {
	node := b.raft.Node()
	if node == nil {
		return 0, "", &consensus.NotLeaderError{}
	}

	st := node.State()
	cmd := state.Command{
		RequestID: "loan/" + req.Action.Host + "/" + req.Key,
		Lend: &state.GrantActionBudget{
			Host: req.Action.Host, Boot: req.Boot, Tokens: 1, Time: state.BudgetTokenLifetime, Returned: b.expiredTokenGrants(st),
		},
	}
	// Try the command on the local state first, and commit it only if it succeeds. Otherwise many hosts asking for tokens at
	// once would fill the Raft log with refused requests.
	_, res := st.Apply(st.Revision()+1, cmd)
	if res.Err == nil {
		res, err = node.Apply(ctx, cmd)
	}

	switch {
	case err != nil:
		return 0, "", err
	case res.Err != nil && res.Err.Kind == topology.RejectLimit:
		budget := state.MaxActionsPerWindow(len(st.Hosts()))
		return 0, fmt.Sprintf("%d of %d tokens were spent within the last %s", budget, budget, state.BudgetWindow), nil
	case res.Err != nil:
		return 0, "", mesh.Rejection(res.Err)
	}
	return res.Loan, "", nil
}

// returnToken closes a grant whose token is unspent. If that fails, the token is freed when the grant expires.
func (b *actionBudget) returnToken(ctx context.Context, host string, grant uint64) {
	if node := b.raft.Node(); node != nil {
		_, _ = node.Apply(ctx, state.Command{SettleLoan: &state.CloseActionBudgetGrant{ID: grant, Host: host}})
	}
}
