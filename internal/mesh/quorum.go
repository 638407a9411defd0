package mesh

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/gossip"
)

// Servers lists the Raft servers from local knowledge, without asking a leader. A server is healthy if gossip sees its host
// alive. If this host is not in the Raft configuration, it takes the list from gossip and assumes that all servers are
// voters.
func (r *Router) Servers() []api.Peer {
	list, _ := r.listServers(r.KnownState)
	return list
}

// raftLogStateCache caches the result of replaying the local Raft log, together with the log's last index at that time.
type raftLogStateCache struct {
	node      *consensus.Node
	lastIndex uint64
	state     *state.State
}

// KnownState returns the state of the mesh according to this host's Raft server, or an empty state if there is no server. It
// works without a leader. A restarted server applies no log entries before it hears from one, so in that case KnownState
// replays the log itself to get a recent state.
func (r *Router) KnownState() *state.State {
	node := r.raft.Node()
	if node == nil {
		return state.New()
	}
	st := node.Status()
	if !InQuorum(st) {
		return state.New()
	}

	if st.Leader || !node.LastLeaderContact().IsZero() && node.State().MeshID() != "" {
		r.logged.Store(nil)
		return node.State()
	}

	if last := r.logged.Load(); last != nil && last.node == node && last.lastIndex == st.LogEnd {
		return last.state
	}
	state, err := node.ReplayLog()
	if err != nil {
		return node.State()
	}
	r.logged.Store(&raftLogStateCache{node, st.LogEnd, state})
	return state
}

// listServers is like Servers, and also reports whether gossip knows the hosts of all servers. It calls roster to name the
// hosts that gossip does not know.
func (r *Router) listServers(roster func() *state.State) (list []api.Peer, known bool) {
	if node := r.raft.Node(); node != nil {
		if st := node.Status(); InQuorum(st) {
			return configuredServers(st, roster, r.pool.Members(), r.self.Name)
		}
	}
	list = []api.Peer{}
	for _, m := range r.pool.Members() {
		if m.Tags[TagRaftID] != "" && m.Name != r.self.Name {
			list = append(list, api.Peer{Name: m.Name, Addr: m.Tags[TagMesh], Voter: true, Healthy: m.Status == gossip.StatusAlive})
		}
	}
	return list, false
}

// configuredServers finds the host of each server in a Raft configuration. It looks in gossip and then in the roster,
// because a restarted agent's gossip has forgotten the failed hosts. If neither has the host, the server's address
// serves as its name.
func configuredServers(st consensus.Status, roster func() *state.State, members []gossip.Member, self string) (list []api.Peer, known bool) {
	known = true
	for _, p := range st.Peers {
		line, hostID := api.Peer{Name: p.Addr, Addr: p.Addr, Voter: p.Voter}, consensus.HostOf(p.ID)
		i := slices.IndexFunc(members, func(m gossip.Member) bool {
			return m.Tags[TagRaftID] == p.ID || hostID != "" && m.Tags[TagHostID] == hostID
		})
		switch {
		case p.ID == st.ID:
			line.Name, line.Healthy = self, true
		case i >= 0:
			line.Name, line.Healthy = members[i].Name, members[i].Status == gossip.StatusAlive
		default:
			known = false
			for h := range roster().EachHost() {
				if h.ID == hostID {
					line.Name = h.Name
				}
			}
		}
		list = append(list, line)
	}
	return list, known
}

// Quorum returns this host's view of the voters.
func (r *Router) Quorum() api.Quorum {
	q := quorumOf(r.Servers())
	if former := r.self.FormerIP(); former != "" {
		q.Moved = &api.AddressChange{Host: r.self.Name, From: former, To: r.self.IP()}
	}
	return q
}

func quorumOf(servers []api.Peer) api.Quorum {
	q := api.Quorum{Lost: []string{}}
	for _, p := range servers {
		if p.Voter {
			if q.Voters++; !p.Healthy {
				q.Lost = append(q.Lost, p.Name)
			}
		}
	}
	slices.Sort(q.Lost)
	return q
}

// QuorumGone reports whether so many voters are down that waiting for an election is pointless. In doubt it returns false,
// for example when the agent has just started and gossip may still find the voters. A host outside the Raft configuration
// concludes that the quorum is gone only when it sees all Raft servers down.
func (r *Router) QuorumGone() bool {
	if node := r.raft.Node(); node != nil && InQuorum(node.Status()) {
		if node.Status().LeaderAddr != "" {
			return false
		}
	} else if r.Contact.IsRecent() || slices.ContainsFunc(r.pool.Tagged(TagRaftID), func(m gossip.Member) bool { return m.Name != r.self.Name }) {
		return false
	}

	servers, known := r.listServers(state.New) // an empty state will do, because counting the voters needs no host names
	_, silent := r.Hint.LastKnownLeader()
	return quorumOf(servers).Gone() && (known || silent >= LeaderTimeout)
}
