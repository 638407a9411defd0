package leader

import (
	"errors"
	"log/slog"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// proposer commits the leader's decisions. It belongs to the leader's loop.
type proposer struct {
	log           *slog.Logger
	outdatedAt    uint64 // the revision at which a decision was last rejected as outdated; 0 if none was
	lastRejection string // the last rejection that was logged
}

// propose commits the planner's commands in order. It returns how soon the planner should run again, and whether all
// commands were handled. A rejection usually means that the plan is stale, so propose stops and asks for a new plan at once.
// If replanning cannot help, or has not helped at this revision, the rejected command is skipped so that it does not block
// the rest.
func (p *proposer) propose(
	cmds []state.Command, revision uint64, apply func(state.Command) (state.Result, error),
) (replanAfter time.Duration, proposedAll bool) {
	for _, cmd := range cmds {
		res, err := apply(cmd)
		if errors.Is(err, consensus.ErrNoEncoding) || errors.As(err, new(*state.FeatureTooNewError)) {
			res.Err, err = &topology.Rejected{Kind: topology.RejectInvalid, Why: err.Error()}, nil
		}
		switch {
		case err != nil:
			p.log.Debug("propose", "error", err)
			return leaderTick, false
		case res.Err == nil:
		case cmd.Batch != nil: // one rejected command must not block the others of its batch
			if replanAfter, proposedAll = p.propose(cmd.Batch.Commands, revision, apply); !proposedAll {
				return replanAfter, false
			}
		case !isPermanentRejection(res.Err) && p.outdatedAt != revision:
			p.outdatedAt = revision
			p.log.Debug("decision overtaken", "why", res.Err)
			return 0, false
		case p.lastRejection != res.Err.Why:
			p.lastRejection = res.Err.Why
			p.log.Error("a decided command cannot be committed, and is left out", "why", res.Err)
		}
	}
	return leaderTick, true
}

// maxRolloutSteps is the most steps of rollouts in one log entry. A voter applies nothing else meanwhile.
const maxRolloutSteps = 100

// batchRolloutSteps joins consecutive commands that only record the progress of rollouts. Each log entry costs every voter
// a write to its disk, and wakes loops that walk all apps.
func batchRolloutSteps(cmds []state.Command) (batched []state.Command) {
	for len(cmds) > 0 {
		n := 0
		for n < min(len(cmds), maxRolloutSteps) && cmds[n].OnlyRecordsRollout() {
			n++
		}
		if n < 2 {
			batched, cmds = append(batched, cmds[0]), cmds[1:]
		} else {
			batched, cmds = append(batched, state.Command{Batch: &state.Batch{Commands: cmds[:n]}}), cmds[n:]
		}
	}
	return batched
}

// isPermanentRejection reports whether a command would be refused in any state.
func isPermanentRejection(r *topology.Rejected) bool {
	return r.Kind == topology.RejectInvalid || r.Kind == topology.RejectLimit
}
