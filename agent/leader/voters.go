package leader

import (
	"context"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/gossip"
)

// tendEvery is how often the leader looks at its quorum. In a large mesh it waits tendPerHost for
// each host.
const (
	tendEvery   = time.Second
	tendPerHost = time.Millisecond
)

// retireFor is how long a host counts as leaving after it last said so.
const retireFor = 30 * time.Second

// voterKeeper applies the voter policy of package consensus: it supplies the candidates, and
// sends the resulting orders to them. Only the leader's loop uses it.
type voterKeeper struct {
	pool     *gossip.Pool
	tags     *mesh.Tags
	pace     mesh.Pace
	reports  *HostReports
	links    *mesh.Links
	log      *slog.Logger
	next     time.Time
	calls    sync.WaitGroup // requests in flight
	asks     voterAsks
	ports    *closedPorts
	cordoned []string             // hosts that do not lead if another can
	unfit    map[string]time.Time // since when the mesh port is blocked to or from a host

	mu       sync.Mutex
	retiring map[string]time.Time // when a host last said that it is leaving; by id, because a new host may take the name
}

// retire marks a host as leaving, which takes it out of the quorum at once. The host repeats
// its request until it is out, so a new leader learns of it and an abandoned leave expires.
func (k *voterKeeper) retire(hostID string, now time.Time) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.retiring[hostID] = now
}

func (k *voterKeeper) isRetiring(hostID string, now time.Time) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	at, ok := k.retiring[hostID]
	return ok && now.Sub(at) < retireFor
}

// tend does one step, at most every tendEvery, as the leader of term.
func (k *voterKeeper) tend(ctx context.Context, node *consensus.Node, term uint64) {
	now := time.Now()
	if now.Before(k.next) {
		return
	}
	k.next = now.Add(max(k.pace.Stretch(tendEvery), k.pace.PerHost(tendPerHost)))
	state := node.State()
	tctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	candidates := k.candidates(state, node.Status().Peers, now)
	k.shareSecrets(tctx, node, state)
	plan, err := node.Tend(tctx, candidates)
	if err != nil {
		k.log.Warn("tend voters", "error", err)
		return
	}
	if plan.Done {
		k.log.Info("voters changed", "step", plan.Step.Kind, "hosts", hostsOf(plan.Step.Servers, candidates), "why", plan.Step.Why, "target", plan.Target)
		k.next = now
	}
	for _, host := range plan.Start {
		k.ask(ctx, state, host, api.VoterRequest{Run: true, Term: term}, now)
	}
	for _, host := range plan.Stop {
		k.ask(ctx, state, host, api.VoterRequest{Run: false, Term: term}, now)
	}
}

// shareSecrets records the hosts that can read all secrets, so that their removal lists them.
func (k *voterKeeper) shareSecrets(ctx context.Context, node *consensus.Node, state *topology.State) {
	if topology.SecretsOf(state).Len() == 0 {
		return
	}
	for _, m := range k.pool.Tagged(mesh.TagRaftID) {
		if h, ok := state.Host(m.Name); ok && !h.HadSecretKey && !h.Worker {
			if _, err := node.Apply(ctx, topology.Command{ShareSecrets: &topology.ShareSecrets{Host: h.Name}}); err != nil {
				k.log.Debug("record a host that has the keys of secrets", "host", h.Name, "error", err)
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

// candidates lists every host of the roster that may carry a voter.
func (k *voterKeeper) candidates(state *topology.State, servers []consensus.Peer, now time.Time) []consensus.Candidate {
	all := k.pool.Members()
	members := mesh.ByName(all)
	k.unfit = lasting(k.unfit, k.ports.unfit(all, now), now)
	keys := k.tags.Snapshot()[mesh.TagSecretKeys]
	maintenance := state.Maintenance()
	var out []consensus.Candidate
	for _, h := range state.Hosts() {
		m, known := members[h.Name]
		r, reported := k.reports.Of(h.Name, now).LastKnown()
		if h.Worker || reported && r.Voter == "never" {
			continue
		}
		level, _ := strconv.ParseUint(m.Tags[mesh.TagLevel], 10, 32) // no tag: the first level
		id := mesh.ServerOf(m, h.ID)
		if state.Level() >= topology.AccessLevel && unprovable(id, servers) {
			level = 0 // the host is asked to end that server, and may start another
		}
		out = append(out, consensus.Candidate{
			ID:    id,
			Addr:  m.Tags[mesh.TagMesh],
			Host:  h.Name,
			Alive: known && m.Status == gossip.StatusAlive && m.Tags[mesh.TagHostID] == h.ID && h.Drain == topology.DrainNone,
			Since: m.Since, Leaving: k.isRetiring(h.ID, now), Level: uint(level), LacksKeys: m.Tags[mesh.TagSecretKeys] != keys,
			Drained:     h.Drain != topology.DrainNone || maintenance.Vacates(h.Name) || slices.Contains(k.cordoned, h.Name),
			Unreachable: earlier(k.asks.silent(h.Name, m.Tags[mesh.TagRaftID] != "", m.Since, now), k.unfit[h.Name]),
		})
	}
	k.asks.forget(func(host string) bool { return members[host].Name != "" })
	return out
}

// unprovable reports whether a server is outside the configuration and has an id that names no
// host. Its log is empty or old, so it might not be able to prove that it is the server.
func unprovable(id string, servers []consensus.Peer) bool {
	return id != "" && consensus.HostOf(id) == "" && !slices.ContainsFunc(servers, func(p consensus.Peer) bool { return p.ID == id })
}

// lasting notes since when each host has been in a set.
func lasting(since map[string]time.Time, set map[string]bool, now time.Time) map[string]time.Time {
	out := make(map[string]time.Time, len(set))
	for host := range set {
		if out[host] = now; !since[host].IsZero() {
			out[host] = since[host]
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

// ask orders a host to start or end its Raft server; the next tend sees the result. It runs in
// the background, so that a hung host does not delay decisions. After ending ctx, the caller
// waits for k.calls.
func (k *voterKeeper) ask(ctx context.Context, state *topology.State, host string, req api.VoterRequest, now time.Time) {
	m, ok := gossip.Find(k.pool.Members(), host)
	if !ok || m.Status != gossip.StatusAlive || !k.asks.due(host, req.Run, m.Since, now) {
		return
	}
	if !req.Run {
		req.Server = m.Tags[mesh.TagRaftID]
	}
	req, err := mesh.SealOrder(state, host, req)
	if err != nil {
		k.log.Error("ask host about its raft server", "host", host, "run", req.Run, "error", err)
		return
	}
	k.calls.Go(func() {
		actx, cancel := context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		err := k.links.Client(m.Tags[mesh.TagMesh]).Post(actx, "/v1/voter", nil, req, nil)
		k.asks.answered(host, err == nil || ctx.Err() != nil, time.Now())
		if err != nil && ctx.Err() == nil {
			k.log.Warn("ask host about its raft server", "host", host, "run", req.Run, "error", err)
		}
	})
}
