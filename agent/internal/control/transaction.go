package control

import (
	"cmp"
	"context"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/rights"
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

// commitTimeout limits the commit of one log entry.
const commitTimeout = 10 * time.Second

// transaction is one caller's access to the state of the mesh.
type transaction struct {
	caller rights.Caller
	raft   *mesh.LocalRaftServer
	leader Leader
	draft  *draft // nil outside of a batch
}

func (ctl *Control) begin(caller rights.Caller) *transaction {
	return &transaction{caller: caller, raft: ctl.raft, leader: ctl.leader}
}

// read returns the state from a linearizable read. It works only on the leader. Within a batch it returns the state that the
// earlier operations would leave.
func (tx *transaction) read(ctx context.Context) (*state.State, error) {
	st, err := tx.raft.LinearizableState(ctx)
	if err == nil && tx.draft != nil {
		st = tx.draft.state
	}
	return st, err
}

// latest is like read, but asks no other voter and so cannot fail. It includes the commits of this transaction. The state is
// empty on a host without a Raft server.
func (tx *transaction) latest() *state.State {
	if tx.draft != nil {
		return tx.draft.state
	}
	if node := tx.raft.Node(); node != nil {
		return node.State()
	}
	return state.New()
}

// observe returns the leader's observations for a state of this transaction. The leader tracks leases and timers by the states
// that it is given, so it never gets that of a draft.
func (tx *transaction) observe(st *state.State) state.Observations {
	if tx.draft != nil {
		st = tx.draft.base
	}
	return tx.leader.Observations(st)
}

// commit proposes cmd to Raft under the request's idempotency key, and turns a rejection into an API error. It works only on
// the leader. Within a batch it only adds cmd to the draft.
func (tx *transaction) commit(ctx context.Context, cmd state.Command) (state.Result, error) {
	return tx.commitWith(ctx, cmd, tx.caller.RequestID, commitTimeout)
}

// change is commit for an operation that answers only with the revision.
func (tx *transaction) change(ctx context.Context, cmd state.Command) (api.ApplyResponse, error) {
	res, err := tx.commit(ctx, cmd)
	return api.ApplyResponse{Revision: res.Revision}, err
}

// commitWithoutKey is commit without the idempotency key, which can cover only one command of a request.
func (tx *transaction) commitWithoutKey(ctx context.Context, cmd state.Command) (state.Result, error) {
	return tx.commitWith(ctx, cmd, "", commitTimeout)
}

// commitWith is commit with the given idempotency key and time limit.
func (tx *transaction) commitWith(ctx context.Context, cmd state.Command, key string, timeout time.Duration) (state.Result, error) {
	if tx.draft != nil {
		return tx.draft.add(cmd)
	}
	node := tx.raft.Node()
	if node == nil {
		return state.Result{}, &consensus.NotLeaderError{}
	}

	cmd.RequestID = key
	if why := node.State().CheckGrowth(cmd); why != nil {
		return state.Result{}, mesh.Rejection(why)
	}
	cmd.By = cmp.Or(cmd.By, tx.caller.Name())
	if err := node.RequireFeatureLevel(ctx, cmd); err != nil {
		return state.Result{}, err
	}

	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	res, err := node.Apply(ctx, cmd)
	if err == nil && res.Err != nil {
		err = mesh.Rejection(res.Err)
	}
	return res, err
}

// rehearse returns the error with which commit would refuse cmd in the state st, and changes nothing. It leaves out the
// policies for signatures and for root in images, because a plan lists their refusals.
func (tx *transaction) rehearse(ctx context.Context, st *state.State, cmd state.Command) error {
	node := tx.raft.Node()
	if node == nil {
		return &consensus.NotLeaderError{}
	}
	_, res := st.WithoutAdmissionPolicies().Apply(st.Revision()+1, cmd)
	if res.Err == nil && !res.Changed { // such a command is not committed
		return nil
	}
	if why := cmp.Or(res.Err, st.CheckGrowth(cmd)); why != nil {
		return mesh.Rejection(why)
	}
	return node.CheckFeatureLevel(ctx, cmd)
}
