package leader

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

// retireRequestTTL is how long a host counts as leaving after its last request to leave.
const retireRequestTTL = 30 * time.Second

// voterManager applies the voter policy of package consensus: it supplies the candidate hosts, and sends them the
// resulting orders to start or stop a Raft server. Only the leader's loop uses it.
type voterManager struct {
	pool             *gossip.Pool
	tags             *mesh.Tags
	reports          *HostReports
	connections      *mesh.HostConnections
	log              *slog.Logger
	schedule         voterCheckSchedule
	calls            sync.WaitGroup // requests in flight
	backoff          voterRequestBackoff
	ports            *closedPorts
	cordoned         []string             // cordoned hosts, which do not lead if another host can
	portBlockedSince map[string]time.Time // since when the mesh port is blocked to or from a host

	hostRetires chan struct{} // capacity 1; signalled when a host begins to leave

	mu       sync.Mutex
	retiring map[string]time.Time // when each host last asked to leave; by ID, because a new host may take the name
}

// retire marks a host as leaving, so that it is removed from the voters at once. The mark is kept only in memory and expires
// after retireRequestTTL. The host must therefore repeat its request until it has been removed.
func (v *voterManager) retire(hostID string, now time.Time) {
	isNew := !v.isRetiring(hostID, now)
	v.mu.Lock()
	defer v.mu.Unlock()
	v.retiring[hostID] = now
	if isNew {
		wakeup.Send(v.hostRetires)
	}
}

func (v *voterManager) isRetiring(hostID string, now time.Time) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	at, ok := v.retiring[hostID]
	return ok && now.Sub(at) < retireRequestTTL
}

// reconcile makes at most one change to the set of voters. The caller must be the leader in the given Raft term. It does
// nothing until the schedule has a check due.
func (v *voterManager) reconcile(ctx context.Context, node *consensus.Node, term uint64) {
	now := time.Now()
	if !v.schedule.beginCheck(now, v.pool.Changed()) {
		return
	}

	state := node.State()
	tctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	candidates := v.candidates(state, node.Status().Peers, now)
	v.recordSecretReaders(tctx, node, state)
	plan, err := node.ReconcileVoters(tctx, candidates)
	if err != nil {
		v.log.Warn("tend voters", "error", err)
		return
	}

	if plan.Done {
		v.log.Info("voters changed", "step", plan.Step.Kind, "hosts", hostsOf(plan.Step.Servers, candidates), "why", plan.Step.Why, "target", plan.Target)
		v.schedule.expectNextStep(time.Now())
	}
	for _, host := range plan.Start {
		v.sendOrder(ctx, state, host, peerapi.VoterRequest{Run: true, Term: term}, now)
	}
	for _, host := range plan.Stop {
		v.sendOrder(ctx, state, host, peerapi.VoterRequest{Run: false, Term: term}, now)
	}
}

// recordSecretReaders marks each host that runs a Raft server as having had access to all secrets. When such a host is later
// removed, the operator can then be shown which secrets it could read.
func (v *voterManager) recordSecretReaders(ctx context.Context, node *consensus.Node, st *state.State) {
	if state.SecretsOf(st).Len() == 0 {
		return
	}
	for _, m := range v.pool.Tagged(mesh.TagRaftID) {
		if h, ok := st.Host(m.Name); ok && !h.HadSecretKey && !h.Worker {
			if _, err := node.Apply(ctx, state.Command{ShareSecrets: &state.ShareSecrets{Host: h.Name}}); err != nil {
				v.log.Debug("record a host that has the keys of secrets", "host", h.Name, "error", err)
			}
		}
	}
}

// hostsOf names the hosts of Raft servers. A server without a host keeps its id.
func hostsOf(servers []string, candidates []consensus.Candidate) string {
	names := slices.Clone(servers)
	for _, c := range candidates {
		if i := slices.Index(servers, c.ID); i >= 0 {
			names[i] = c.Host
		}
	}
	return strings.Join(names, ",")
}

// candidates lists every host of the mesh that may run a Raft voter.
func (v *voterManager) candidates(st *state.State, servers []consensus.Peer, now time.Time) []consensus.Candidate {
	all := v.pool.Members()
	members := mesh.ByName(all)
	v.portBlockedSince = updateFirstSeenTimes(v.portBlockedSince, v.ports.hostsWithBlockedMeshPort(all, now), now)
	keys := v.tags.Snapshot()[mesh.TagSecretKeys]
	maintenance := st.Maintenance()

	var out []consensus.Candidate
	for _, h := range st.Hosts() {
		m, known := members[h.Name]
		r, reported := v.reports.Of(h.Name, now).LastKnown()
		if h.Worker || reported && r.Voter == "never" {
			continue
		}
		level, id := mesh.LevelOf(m), mesh.RaftServerIDOf(m, h.ID)
		if isUnlistedLegacyServer(id, servers) {
			// Pretend that the server runs the oldest release, so that the leader stops it. The host can then start a fresh
			// one.
			level = 0
		}
		out = append(out, consensus.Candidate{
			ID:    id,
			Addr:  m.Tags[mesh.TagMesh],
			Host:  h.Name,
			Alive: known && m.Status == gossip.StatusAlive && m.Tags[mesh.TagHostID] == h.ID && h.Drain == topology.DrainNone,
			Since: m.Since, Leaving: v.isRetiring(h.ID, now), Level: level, LacksKeys: m.Tags[mesh.TagSecretKeys] != keys,
			Drained:     h.Drain != topology.DrainNone || maintenance.Vacates(h.Name) || slices.Contains(v.cordoned, h.Name),
			Unreachable: earlier(v.backoff.failingSince(h.Name, m.Tags[mesh.TagRaftID] != "", m.Since, now), v.portBlockedSince[h.Name]),
		})
	}
	v.backoff.forget(func(host string) bool { return members[host].Name != "" })
	return out
}

// isUnlistedLegacyServer reports whether a Raft server has an old-style ID, without a host ID, and is not in the Raft
// configuration. Such a server may be unable to join. It authenticates with the mesh's CA key, which is stored in the Raft
// state, and it may not have received that state yet.
func isUnlistedLegacyServer(id string, servers []consensus.Peer) bool {
	return id != "" && consensus.HostOf(id) == "" && !slices.ContainsFunc(servers, func(p consensus.Peer) bool { return p.ID == id })
}

// updateFirstSeenTimes returns a first-seen time for each of the given hosts. A host keeps its previous time if it has one,
// and otherwise gets the current time.
func updateFirstSeenTimes(previous map[string]time.Time, hosts map[string]bool, now time.Time) map[string]time.Time {
	out := make(map[string]time.Time, len(hosts))
	for host := range hosts {
		if out[host] = now; !previous[host].IsZero() {
			out[host] = previous[host]
		}
	}
	return out
}

// earlier returns the earlier of two times, ignoring a zero time.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

// sendOrder orders a host to start or stop its Raft server; the next reconcile sees the result. It runs in the background,
// so that a hung host does not delay decisions. After ending ctx, the caller waits for v.calls.
func (v *voterManager) sendOrder(ctx context.Context, state *state.State, host string, req peerapi.VoterRequest, now time.Time) {
	m, ok := gossip.Find(v.pool.Members(), host)
	if !ok || m.Status != gossip.StatusAlive || !v.backoff.shouldSendRequest(host, req.Run, m.Since, now) {
		return
	}

	if req.Run {
		v.schedule.expectNextStep(now)
	} else {
		req.Server = m.Tags[mesh.TagRaftID]
	}
	req, err := mesh.SignVoterRequest(state, host, req)
	if err != nil {
		v.log.Error("ask host about its raft server", "host", host, "run", req.Run, "error", err)
		return
	}

	v.calls.Go(func() {
		actx, cancel := context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		err := v.connections.Client(m.Tags[mesh.TagMesh]).Post(actx, "/v1/voter", nil, req, nil)
		v.backoff.recordAnswer(host, err == nil || ctx.Err() != nil, time.Now())
		if err != nil && ctx.Err() == nil {
			v.log.Warn("ask host about its raft server", "host", host, "run", req.Run, "error", err)
		}
	})
}
