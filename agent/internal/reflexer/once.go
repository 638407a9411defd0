package reflexer

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// incidentReviewInterval is how often the leader looks for handled incidents that are over.
const incidentReviewInterval = time.Second

// peerIncidents lets the rules with once = true act one time in the mesh. Only the leader acts. It commits a mark before the
// action, and removes the mark when the action has failed or the incident is over.
type peerIncidents struct {
	mesh     mesh.Membership
	leader   Leader
	isSilent func(host string) bool
	loop     *engineLoop
	log      *slog.Logger

	hasRules atomic.Bool   // some rule has once = true
	wake     chan struct{} // cap 1: the rules have changed, or one has cleared
}

func (p *peerIncidents) setRules(rules []*reflexes.Rule) {
	p.hasRules.Store(slices.ContainsFunc(rules, func(r *reflexes.Rule) bool { return r.Once }))
	wakeup.Send(p.wake)
}

// leaderState returns the state of the mesh, or nil if this host does not lead.
func (p *peerIncidents) leaderState() *state.State {
	if node := p.mesh.Raft.Node(); node != nil && p.leader.Leading() {
		return node.State()
	}
	return nil
}

// whyNotHere returns why this host must not act on an incident now. seemsFailed is set if the rule has read that the peer has
// failed. That needs a second witness: after a partition, a new leader's gossip may still miss hosts that are back.
func (p *peerIncidents) whyNotHere(rule, peer string, seemsFailed bool) reflexes.Reason {
	switch st := p.leaderState(); {
	case st == nil:
		return reflexes.ReasonNotLeader
	case st.IsPeerHandled(baseRuleName(rule), peer):
		return reflexes.ReasonHandled
	case seemsFailed && !p.isSilent(peer):
		return reflexes.ReasonReporting
	}
	return reflexes.ReasonNone
}

// saysPeerFailed reports whether a reading says that another host has failed.
func saysPeerFailed(r reflexes.Reading) bool {
	return r.Var == reflexes.PeerState && r.Value == reflexes.Text(string(gossip.StatusFailed))
}

// performOnce marks the action's incident as handled, and then performs the action. An action that the agent's end interrupts
// keeps its mark, because it may have had its effect.
func (p *peerIncidents) performOnce(ctx context.Context, o ApprovedAction, perform func(context.Context, ApprovedAction) (string, error)) (string, error) {
	mark := state.MarkPeerHandled{Rule: baseRuleName(o.Rule), Peer: o.Target.Name}
	if err := p.commit(ctx, mark); err != nil {
		return "", actionSkippedError{fmt.Errorf("store the incident of host %s: %w", mark.Peer, err)}
	}

	output, err := perform(ctx, o)
	if err != nil && ctx.Err() == nil {
		p.removeMark(ctx, mark.Rule, mark.Peer)
	}
	return output, err
}

func (p *peerIncidents) removeMark(ctx context.Context, rule, peer string) {
	if err := p.commit(ctx, state.MarkPeerHandled{Rule: rule, Peer: peer, Undo: true}); err != nil && ctx.Err() == nil {
		p.log.Warn("an incident still counts as handled", "reflex", rule, "peer", peer, "error", err)
	}
}

func (p *peerIncidents) commit(ctx context.Context, mark state.MarkPeerHandled) error {
	node := p.mesh.Raft.Node()
	if node == nil {
		return &consensus.NotLeaderError{}
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	res, err := node.Apply(ctx, state.Command{PeerHandled: &mark})
	if err == nil && res.Err != nil {
		return mesh.Rejection(res.Err)
	}
	return err
}

// run removes the marks of incidents that are over, while this host leads, until ctx ends.
func (p *peerIncidents) run(ctx context.Context) {
	for {
		var due <-chan time.Time
		if p.hasRules.Load() {
			for _, incident := range p.endedIncidents(ctx) {
				p.removeMark(ctx, baseRuleName(incident.Rule), incident.Peer)
			}
			due = time.After(incidentReviewInterval)
		}
		select {
		case <-ctx.Done():
			return
		case <-p.wake:
		case <-due:
		}
	}
}

// endedIncidents returns the handled incidents that are over. It returns none if this host does not lead.
func (p *peerIncidents) endedIncidents(ctx context.Context) (over []reflexes.PeerIncident) {
	st := p.leaderState()
	if st == nil {
		return nil
	}
	p.loop.callAndWait(ctx, func(e *reflexes.Engine, now reflexes.Uptime) {
		if latest := p.leaderState(); latest != nil { // an action may have committed its mark while this call was queued
			over = e.ReviewPeerIncidents(now, func(i reflexes.PeerIncident) bool { return latest.IsPeerHandled(baseRuleName(i.Rule), i.Peer) })
		}
	})

	// The engine knows neither this host nor one that is gone for good.
	for _, rule := range st.Reflexes() {
		for _, peer := range rule.HandledPeers {
			_, enrolled := st.Host(peer)
			if peer == p.mesh.Self.Name || !enrolled && !slices.ContainsFunc(p.mesh.Pool.Members(), func(m gossip.Member) bool { return m.Name == peer }) {
				over = append(over, reflexes.PeerIncident{Rule: rule.Spec.Name, Peer: peer})
			}
		}
	}
	return over
}
