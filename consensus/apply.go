package consensus

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/ganglion-mesh/ganglion/consensus/state"
)

// proposeTimeout is how long a call without a deadline waits for Raft's leader loop to accept it.
const proposeTimeout = 10 * time.Second

// Apply commits a command and returns its result, which may be a rejection. It sets the command's At to the current
// time.
//
// ErrUnknownOutcome means that the command may have been committed, so the caller must read the state before it
// retries. With every other error nothing was proposed. *NotLeaderError: ask another server. ErrStopped: the node is
// not running. *state.FeatureTooNewError and *FloorError: some voter may not understand the command. ErrNoEncoding: the
// command can never be proposed. The error of ctx: the context ended first.
func (n *Node) Apply(ctx context.Context, cmd state.Command) (state.Result, error) {
	before, given := n.State(), cmd
	cmd = before.FillInComputedFields(given)
	if err := n.ensureMeshLevel(ctx, cmd, time.Time{}, levelWait); err != nil {
		return state.Result{}, fmt.Errorf("apply: nothing was proposed: %w", err)
	}
	if now := n.State(); now.FeatureLevel() != before.FeatureLevel() { // some computed fields depend on the level
		cmd = now.FillInComputedFields(given)
	}

	// Try the command locally first. A committed entry that panics would halt every server.
	cmd.At = time.Now().UnixMilli()
	data, err := state.EncodeCommand(cmd)
	if err == nil && cmd.Heartbeat == nil {
		err = n.machine.dryRun(data)
	}
	if err != nil {
		return state.Result{}, fmt.Errorf("apply: %w: %w", ErrNoEncoding, err)
	}
	if err := ctx.Err(); err != nil {
		return state.Result{}, fmt.Errorf("apply: nothing was proposed: %w", err)
	}

	var out applyOutcome
	proposed := time.Now()
	err = n.callRaft(ctx, func(r *raft.Raft) error {
		f := r.Apply(data, timeUntilDeadline(ctx))
		if err := f.Error(); err != nil {
			return err
		}
		out = f.Response().(applyOutcome)
		return out.err
	})
	switch {
	case err == nil:
		if n.cfg.Committed != nil {
			n.cfg.Committed(time.Since(proposed))
		}
		return out.result, nil
	case errors.Is(err, ErrStopped), errors.Is(err, ErrUnknownOutcome):
		return state.Result{}, fmt.Errorf("apply: %w", err)
	}
	if refused, ok := n.asDefiniteRejection(err); ok {
		return state.Result{}, refused
	}
	return state.Result{}, fmt.Errorf("apply: %w: %w", ErrUnknownOutcome, err)
}

// callRaft makes a blocking Raft call cancellable, because Raft's futures take no context. It runs the callback in a
// goroutine, and stops waiting when ctx ends. The callback may then still be running, until the leader loop or Raft stops.
// Its results are therefore safe to read only if callRaft returns nil.
func (n *Node) callRaft(ctx context.Context, call func(*raft.Raft) error) error {
	if !n.calls.tryBeginCall() {
		return ErrStopped
	}
	r := n.raft.Load()
	if r == nil {
		n.calls.endCall()
		return ErrStopped
	}

	done := make(chan error, 1)
	ended := n.TrackDiskOperation()
	go func() {
		err := call(r)
		if err != nil && r.State() == raft.Leader {
			n.diskWork.recordFailure()
		}
		ended()
		// Mark the call as finished before waking the caller. While any call is active, a consistent read must commit a log
		// entry, which would slow down the caller's next read.
		n.calls.endCall()
		done <- err
	}()

	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", ErrUnknownOutcome, ctx.Err())
	}
}

// timeUntilDeadline returns the time until the deadline of ctx, or proposeTimeout if it has none.
func timeUntilDeadline(ctx context.Context) time.Duration {
	deadline, ok := ctx.Deadline()
	if !ok {
		return proposeTimeout
	}
	return max(time.Until(deadline), time.Nanosecond)
}
