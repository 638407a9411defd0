package consensus

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

const (
	stepTimeout    = 10 * time.Second // timeout of one change of the Raft configuration
	catchUpTimeout = 500 * time.Millisecond
	catchUpTick    = 5 * time.Millisecond
)

// voterReconcileState is the state that ReconcileVoters keeps between its calls, within one term.
type voterReconcileState struct {
	mu                  sync.Mutex // serializes the calls of ReconcileVoters
	term                uint64
	snapshotConfigIndex uint64               // index of the configuration in the latest snapshot
	unenrolledSince     map[string]time.Time // by server id: when the server was first seen to belong to no enrolled host
	step                MembershipStep       // the planned step whose delay (Step.Hold) has yet to pass
	since               time.Time            // when the delayed step was first planned
}

func newVoterReconcileState() *voterReconcileState {
	return &voterReconcileState{unenrolledSince: map[string]time.Time{}}
}

// ReconcileVoters makes at most one change towards the right number of healthy voters. Call it on the leader about once a second, and
// again at once if the result has Done set. On other servers it returns *NotLeaderError. The result also names hosts that
// should start a Raft server. Once a host has done so, pass its server id as Candidate.ID in later calls.
//
// candidates must name every host that is enrolled in the committed state; see Candidate.
func (n *Node) ReconcileVoters(ctx context.Context, candidates []Candidate) (VoterPlan, error) {
	n.voterReconcile.mu.Lock()
	defer n.voterReconcile.mu.Unlock()
	r := n.raft.Load()
	if r == nil {
		return VoterPlan{}, fmt.Errorf("tend voters: %w", ErrStopped)
	}
	if r.State() != raft.Leader {
		return VoterPlan{}, &NotLeaderError{Leader: n.otherLeaderAddr()}
	}

	input, err := n.policyInput(r, candidates)
	if err != nil {
		return VoterPlan{}, fmt.Errorf("tend voters: %w", err)
	}
	plan := planVoters(input)
	if len(candidates) == 0 {
		return plan, nil // no host is enrolled yet, so there is nothing to base a change on
	}
	blocking := blockingVoters(n.State(), input)
	stable := n.levels.recordCommonLevel(r.CurrentTerm(), plan.Level, blocking, input.now)
	if input.level < input.floor && len(blocking) == 0 {
		return plan, n.raiseMeshLevel(ctx, input.floor)
	}
	if stable && plan.Level > input.level {
		return plan, n.raiseMeshLevel(ctx, plan.Level)
	}
	if plan.Step.Kind == StepNone || !n.voterReconcile.hasStepDelayPassed(plan.Step, input.now) {
		return plan, nil
	}

	// The barrier proves that this server still leads, and that the configuration behind the plan is committed.
	if err := n.Barrier(ctx); err != nil {
		return plan, fmt.Errorf("tend voters: %w", err)
	}
	if !slices.Equal(configuredServers(r), input.servers) {
		return plan, nil
	}

	if err := n.executeStep(ctx, plan.Step); err != nil {
		return plan, fmt.Errorf("tend voters: %s %v: %w", plan.Step.Kind, plan.Step.Servers, err)
	}
	n.voterReconcile.step = MembershipStep{}
	plan.Done = true
	n.log.Debug("consensus: voters changed", "step", plan.Step.Kind, "servers", plan.Step.Servers, "why", plan.Step.Why)
	return plan, nil
}

// hasStepDelayPassed reports whether the step's delay has passed: s has been the planned next step, without interruption, for
// at least s.Hold.
func (state *voterReconcileState) hasStepDelayPassed(s MembershipStep, now time.Time) bool {
	if s.Kind != state.step.Kind || !slices.Equal(s.Servers, state.step.Servers) {
		state.step, state.since = s, now
	}
	return now.Sub(state.since) >= s.Hold
}

// latestConfIndex returns the log index of the current configuration. Raft reports only configurations that it applies
// from the log, so after a snapshot was installed the index comes from the snapshot.
func (state *voterReconcileState) latestConfIndex(m *fsm) uint64 {
	return max(state.snapshotConfigIndex, m.confIndex.Load())
}

func configuredServers(r *raft.Raft) []server {
	var out []server
	for _, s := range r.GetConfiguration().Configuration().Servers {
		out = append(out, server{id: string(s.ID), addr: string(s.Address), voter: s.Suffrage == raft.Voter})
	}
	return out
}

// policyInput gathers the input of the voter policy.
func (n *Node) policyInput(r *raft.Raft, candidates []Candidate) (policyInput, error) {
	state, term, now := n.voterReconcile, r.CurrentTerm(), time.Now()
	if state.term != term {
		n.progress.beginTerm(term)
		snaps, err := n.snaps.List()
		if err != nil {
			return policyInput{}, err
		}
		state.term, state.step, state.snapshotConfigIndex = term, MembershipStep{}, 0
		clear(state.unenrolledSince)
		for _, s := range snaps {
			state.snapshotConfigIndex = max(state.snapshotConfigIndex, s.ConfigurationIndex)
		}
	}

	listed := map[string]bool{}
	for _, c := range candidates {
		listed[c.ID] = true
	}

	input := policyInput{
		self: n.id, now: now, level: n.State().FeatureLevel(), floor: n.floorOf(n.State()), stability: n.cfg.Stability,
		servers: configuredServers(r), candidates: candidates, contacts: map[string]replicationStatus{},
	}
	members := map[string]bool{}
	last, conf := r.LastIndex(), state.latestConfIndex(n.machine)
	for _, s := range input.servers {
		members[s.id] = true
		c := replicationStatus{}
		if s.id != n.id {
			c = n.progress.statusOf(s.id, last, conf)
		}
		if listed[s.id] {
			delete(state.unenrolledSince, s.id)
		} else if since, ok := state.unenrolledSince[s.id]; ok {
			c.unenrolledFor = now.Sub(since)
		} else {
			state.unenrolledSince[s.id] = now
		}
		input.contacts[s.id] = c
	}

	n.progress.retainOnly(members)
	return input, nil
}

// executeStep carries out a step. Each change names the configuration that it is based on, so Raft refuses the change if
// another one came first.
func (n *Node) executeStep(ctx context.Context, s MembershipStep) error {
	if s.Kind == StepTransfer {
		return n.transferLeadershipTo(ctx, s.Servers[0])
	}
	if s.Kind == StepRemove {
		n.awaitCatchUp(ctx, s.Servers[0])
	}

	prev := n.voterReconcile.latestConfIndex(n.machine)
	for i, id := range s.Servers {
		var addr string
		if i < len(s.Addrs) {
			addr = s.Addrs[i]
		}
		next, err := n.changeConfiguration(ctx, s.Kind, raft.ServerID(id), raft.ServerAddress(addr), prev)
		if err != nil {
			return err
		}
		prev = next
	}
	return nil
}

// awaitCatchUp waits briefly until a responsive server has the whole log. Raft notifies a server of its removal only if
// nothing else is in flight to it.
func (n *Node) awaitCatchUp(ctx context.Context, id string) {
	r := n.raft.Load()
	if r == nil {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()
	tick := time.NewTicker(catchUpTick)
	defer tick.Stop()
	for {
		if c := n.progress.statusOf(id, r.LastIndex(), 0); c.lag == 0 || c.silence > freshContact {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

func (n *Node) changeConfiguration(ctx context.Context, kind StepKind, id raft.ServerID, addr raft.ServerAddress, prev uint64) (uint64, error) {
	var index uint64
	err := n.callRaft(ctx, func(r *raft.Raft) error {
		var f raft.IndexFuture
		switch kind {
		case StepAdd:
			f = r.AddNonvoter(id, addr, prev, stepTimeout)
		case StepPromote:
			f = r.AddVoter(id, addr, prev, stepTimeout)
		case StepReaddress:
			if n.isVoter(r, id) {
				f = r.AddVoter(id, addr, prev, stepTimeout)
			} else {
				f = r.AddNonvoter(id, addr, prev, stepTimeout)
			}
		case StepDemote:
			f = r.DemoteVoter(id, prev, stepTimeout)
		case StepRemove:
			f = r.RemoveServer(id, prev, stepTimeout)
		default:
			return fmt.Errorf("unknown step %q", kind)
		}
		if err := f.Error(); err != nil {
			return err
		}
		index = f.Index()
		return nil
	})
	if err != nil {
		if refused, ok := n.asDefiniteRejection(err); ok {
			return 0, refused
		}
		return 0, err
	}
	return index, nil
}

func (n *Node) isVoter(r *raft.Raft, id raft.ServerID) bool {
	return slices.ContainsFunc(configuredServers(r), func(s server) bool { return s.id == string(id) && s.voter })
}
