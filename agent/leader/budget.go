package leader

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/leases"
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// actionBudget hands out the tokens of the action budget (S7), the rate limit for mesh-wide automatic actions, and tracks
// when each token is free again. It is safe for concurrent use.
type actionBudget struct {
	raft  *mesh.RaftSlot
	clock func() (boot string, up time.Duration)

	mu   sync.Mutex
	book leases.LoanBook
}

// beginTerm resets the age of every charge against the action budget to zero. A new leader calls it after its Raft barrier.
func (l *actionBudget) beginTerm() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.book.TakeOffice()
}

// freedCharges returns the IDs of the budget charges whose tokens are free again.
func (l *actionBudget) freedCharges(state *topology.State) []uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	_, now := l.clock() // read after the state, so that an age is never overestimated
	return l.book.Look(state.Loans(), now)
}

// charge settles a host's earlier charges of the action budget, and grants it the requested tokens if the budget has
// them.
func (l *actionBudget) charge(ctx context.Context, req api.LoanRequest) (resp api.LoanResponse, err error) {
	node := l.raft.Node()
	if node == nil {
		return resp, &consensus.NotLeaderError{}
	}

	for _, s := range req.Settled {
		if _, err := node.Apply(ctx, topology.Command{SettleLoan: &topology.SettleLoan{ID: s.ID, Host: req.Host, Spent: s.Spent}}); err != nil {
			return resp, err
		}
	}

	state := node.State()
	if resp.Hosts = len(state.Hosts()); req.Tokens == 0 {
		return resp, nil
	}

	cmd := topology.Command{Lend: &topology.Lend{Host: req.Host, Boot: req.Boot, Tokens: req.Tokens, Time: topology.LoanTime, Returned: l.freedCharges(state)}}
	if req.Key != "" {
		cmd.RequestID = "loan/" + req.Host + "/" + req.Key
	}
	// A dry run keeps refusals out of the log: every host of the mesh may be asking.
	_, res := state.Apply(state.Revision()+1, cmd)
	if res.Err == nil {
		res, err = node.Apply(ctx, cmd)
	}

	switch {
	case err != nil:
		return resp, err
	case res.Err != nil && res.Err.Kind == topology.RejectLimit:
		budget := topology.Budget(resp.Hosts)
		resp.Why = fmt.Sprintf("%d of %d tokens were spent within the last %s", budget, budget, topology.BudgetWindow)
	case res.Err != nil:
		return resp, mesh.Rejection(res.Err)
	default:
		resp.ID, resp.Tokens, resp.TimeMS = res.Loan, req.Tokens, topology.LoanTime.Milliseconds()
	}
	return resp, nil
}
