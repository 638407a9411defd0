package consensus

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// proposeTimeout bounds how long a call without a deadline waits for the
// leader's loop to take it.
const proposeTimeout = 10 * time.Second

// Apply commits a command, with the time it was proposed at, and returns its result,
// rejections included. Errors: *NotLeaderError (not proposed, ask another),
// ErrUnknownOutcome (read before trying again), ErrStopped (not proposed),
// *topology.AboveLevelError (not proposed: some voter may not understand it),
// ErrNoEncoding (not proposed, and never will be), or that of ctx if it ended before
// anything was proposed.
func (n *Node) Apply(ctx context.Context, cmd topology.Command) (topology.Result, error) {
	cmd = n.State().Proposal(cmd)
	if err := n.checkLevel(ctx, cmd, time.Time{}, levelWait); err != nil {
		return topology.Result{}, fmt.Errorf("apply: nothing was proposed: %w", err)
	}
	cmd.At = time.Now().UnixMilli()
	data, err := topology.EncodeCommand(cmd)
	if err == nil && cmd.Heartbeat == nil {
		err = n.machine.try(data)
	}
	if err != nil {
		return topology.Result{}, fmt.Errorf("apply: %w: %w", ErrNoEncoding, err)
	}
	if err := ctx.Err(); err != nil {
		return topology.Result{}, fmt.Errorf("apply: nothing was proposed: %w", err)
	}
	var out outcome
	proposed := time.Now()
	err = n.call(ctx, func(r *raft.Raft) error {
		f := r.Apply(data, remaining(ctx))
		if err := f.Error(); err != nil {
			return err
		}
		out = f.Response().(outcome)
		return out.err
	})
	switch {
	case err == nil:
		if n.cfg.Committed != nil {
			n.cfg.Committed(time.Since(proposed))
		}
		return out.result, nil
	case errors.Is(err, ErrStopped), errors.Is(err, ErrUnknownOutcome):
		return topology.Result{}, fmt.Errorf("apply: %w", err)
	}
	if refused, ok := n.refused(err); ok {
		return topology.Result{}, refused
	}
	return topology.Result{}, fmt.Errorf("apply: %w: %w", ErrUnknownOutcome, err)
}

// call runs one blocking call into raft, and stops waiting for it when ctx ends: raft's
// futures know no context. The call itself ends soon after, with the leader's loop or with
// raft. Variables that do sets may be read only if call returns nil.
func (n *Node) call(ctx context.Context, do func(*raft.Raft) error) error {
	if !n.calls.enter() {
		return ErrStopped
	}
	r := n.raft.Load()
	if r == nil {
		n.calls.leave()
		return ErrStopped
	}
	done := make(chan error, 1)
	ended := n.Working()
	go func() {
		err := do(r)
		if err != nil && r.State() == raft.Leader {
			n.work.fail()
		}
		ended()
		n.calls.leave() // first, or the caller's next read would need a barrier
		done <- err
	}()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", ErrUnknownOutcome, ctx.Err())
	}
}

// remaining is the time that is left to hand something to the leader's loop.
func remaining(ctx context.Context) time.Duration {
	deadline, ok := ctx.Deadline()
	if !ok {
		return proposeTimeout
	}
	return max(time.Until(deadline), time.Nanosecond)
}
