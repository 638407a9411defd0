package state

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// MarkPeerHandled is the command by which the leader records that a reflex with once = true acts on an incident of a host. A
// second mark is rejected, so that only one action follows. Undo removes the mark.
type MarkPeerHandled struct {
	Rule string `json:"rule"`
	Peer string `json:"peer"`
	Undo bool   `json:"undo,omitempty"`
}

// IsPeerHandled reports whether a reflex has acted on the present incident of a host.
func (s *State) IsPeerHandled(rule, peer string) bool {
	r, _ := s.Reflex(rule)
	return slices.Contains(r.HandledPeers, peer)
}

// markPeerHandled leaves the revision as it is, because neither the planner nor the hosts read the marks.
func (ed *reflexEditor) markPeerHandled(c MarkPeerHandled) *topology.Rejected {
	r, _ := ed.state.Reflex(c.Rule)
	i, marked := slices.BinarySearch(r.HandledPeers, c.Peer)
	switch {
	case c.Undo && !marked:
		return nil
	case c.Undo:
		r.HandledPeers = slices.Delete(slices.Clone(r.HandledPeers), i, i+1)
	case !r.Spec.Once:
		return reject(topology.RejectUnknown, "act once on host %q: the mesh has no reflex %q with once = true", Clip(c.Peer), Clip(c.Rule))
	case marked:
		return reject(topology.RejectConflict, "act once on host %s: reflex %s has acted on this incident", c.Peer, c.Rule)
	case len(c.Peer) > MaxID || len(r.HandledPeers) >= MaxHosts:
		return reject(topology.RejectLimit, "act once on host %q: its name is too long, or reflex %s has %d open incidents", Clip(c.Peer), c.Rule, MaxHosts)
	default:
		r.HandledPeers = slices.Insert(slices.Clone(r.HandledPeers), i, c.Peer)
	}
	ed.state.reflexes = insert(ed.state.reflexes, c.Rule, &r)
	return nil
}
