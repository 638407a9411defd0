package mesh

import (
	"context"
	"errors"
	"net/url"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// LeaderTimeout is how long a request waits for a leader before it fails with
// no_leader: longer than an election takes.
const LeaderTimeout = 12 * time.Second

// Router finds the hosts to which a request for the leader is sent.
type Router struct {
	self        *Self
	pool        *gossip.Pool
	raft        *LocalRaftServer
	connections *HostConnections
	pace        AdaptiveTiming
	uplink      *leaderUplink
	logged      atomic.Pointer[raftLogStateCache] // the state that KnownState last rebuilt from the Raft log

	Hint    LeaderHint
	Contact *LeaderContact
}

// NewRouter returns a Router that has heard of no leader yet.
func NewRouter(m Membership) *Router {
	return &Router{
		self: m.Self, pool: m.Pool, raft: m.Raft, connections: m.Links, pace: m.Pace, uplink: newLeaderUplink(m.Links),
		Hint: LeaderHint{lastAnswerAt: time.Now()}, Contact: newLeaderContact(m.Pace),
	}
}

// LeaderFromGossip returns the address and the term of the leader that gossip names; "" if it names none.
func (r *Router) LeaderFromGossip() (addr string, term uint64) {
	for _, m := range r.pool.Tagged(TagLeader) {
		if t, _ := strconv.ParseUint(m.Tags[TagLeader], 10, 64); t > term {
			addr, term = m.Tags[TagMesh], t
		}
	}
	return addr, term
}

// Client returns the API client for sending host reports and long polls to addr, and the timeout to use for a long poll. If
// gossip says that addr is the leader, the client uses the dedicated connection to the leader.
func (r *Router) Client(addr string) (c *wire.Client, longPollTimeout time.Duration) {
	if leader, _ := r.LeaderFromGossip(); addr != leader {
		return r.connections.Client(addr), AssignmentsWait
	}
	return wire.New("https://"+addr, r.uplink, addr), r.Contact.LongPollTimeout()
}

// Read does a blocking read of path. It tries each of VoterAddrs until one answers.
func (r *Router) Read(ctx context.Context, path string, q url.Values, out any) error {
	return r.TryEachVoter(ctx, 2*r.Contact.LongPollTimeout(), func(ctx context.Context, addr string) (bool, error) {
		client, wait := r.Client(addr)
		ctx, cancel := context.WithTimeout(ctx, wait+wait/6)
		defer cancel()
		q.Set("wait", strconv.Itoa(int(wait.Seconds())))
		err := client.Get(ctx, path, q, out)
		return err == nil, err
	})
}

// ConfirmLeader records that the host at addr is the leader, because it has just accepted a report. A dedicated connection to any
// earlier leader is closed, which aborts the long polls on it.
func (r *Router) ConfirmLeader(addr string) {
	r.Hint.Set(addr)
	r.uplink.closeIf(func(c *uplinkConn) bool { return c.addr != addr })
}

// RecordFailedReport records that a report sent to addr failed, or that the host there is not the leader. It closes the dedicated
// connection to that address, unless the connection is probably fine. That is assumed if it is newer than the report, or if
// this host is overloaded while gossip still names addr as the leader.
func (r *Router) RecordFailedReport(addr string, sentAt time.Time) {
	r.Hint.MarkNotLeader(addr)
	if leader, _ := r.LeaderFromGossip(); leader != addr || r.pace.Slowdown() == 1 {
		r.uplink.closeIf(func(c *uplinkConn) bool { return c.addr == addr && c.isDialed() && !c.dialedAt.After(sentAt) })
	}
}

// Close closes the dedicated leader connection and the idle connections. The Router stays usable.
func (r *Router) Close() {
	r.uplink.closeIf(func(*uplinkConn) bool { return true })
	r.connections.Close()
}

// LeaderAddrs returns the leader's address if this host's Raft server knows it, and nil during an election. A host outside
// the quorum gets the addresses of possible leaders, the most likely first.
func (r *Router) LeaderAddrs() []string {
	if node := r.raft.Node(); node != nil {
		st := node.Status()
		if st.LeaderAddr != "" && st.LeaderAddr != r.self.Addr() {
			return []string{st.LeaderAddr}
		}
		if InQuorum(st) {
			return nil // an election is in progress
		}
	}
	return r.Hint.guessLeaders(r.pool.Tagged(TagRaftID), r.self.Addr())
}

// VoterAddrs lists the hosts that can serve assignments or forward a request. Likely leaders
// come first, then every other host with a Raft server, because the leader may be cut off from
// this host alone.
func (r *Router) VoterAddrs() []string {
	out := r.LeaderAddrs()
	for _, addr := range r.Hint.guessLeaders(r.pool.Tagged(TagRaftID), r.self.Addr()) {
		if !slices.Contains(out, addr) {
			out = append(out, addr)
		}
	}
	return out
}

// TryEachVoter sends a request to one voter after another, until the callback reports that it is done or ctx ends. It returns the
// last error. Each attempt has its own timeout, so that a hung voter leaves time for the next.
//
// An overloaded host asks only the announced leader: its own slowness is the likelier cause of a timeout, and each other
// voter would cost a TLS handshake.
func (r *Router) TryEachVoter(ctx context.Context, attemptTimeout time.Duration, send func(ctx context.Context, addr string) (settled bool, err error)) error {
	err := errors.New("no voter is reachable")
	addrs := r.VoterAddrs()
	if leader, _ := r.LeaderFromGossip(); r.pace.Slowdown() > 1 && slices.Contains(addrs, leader) {
		addrs = []string{leader}
	}
	for _, addr := range addrs {
		var settled bool
		attemptCtx, cancel := context.WithTimeout(ctx, attemptTimeout)
		settled, err = send(attemptCtx, addr)
		cancel()
		if settled || ctx.Err() != nil {
			break
		}
	}
	return err
}

// LeaderHint records where the leader is likely to be. A wrong hint is harmless: a host that
// does not lead says so, and the caller tries another.
type LeaderHint struct {
	mu           sync.Mutex
	last         string               // mesh address that last answered as leader
	lastAnswerAt time.Time            // when a leader last answered
	misses       map[string]time.Time // when each address last turned out not to be the leader
}

// Set records that addr has answered as the leader.
func (h *LeaderHint) Set(addr string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.last, h.lastAnswerAt = addr, time.Now()
	delete(h.misses, addr)
}

// Announce records that gossip names addr as the leader.
func (h *LeaderHint) Announce(addr string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.last = addr
}

// LastKnownLeader returns the presumed leader, empty if there is none, and the time since a leader last
// answered or the agent started.
func (h *LeaderHint) LastKnownLeader() (addr string, sinceLastAnswer time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.last, time.Since(h.lastAnswerAt)
}

// MarkNotLeader records that addr has turned out not to be the leader.
func (h *LeaderHint) MarkNotLeader(addr string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.last == addr {
		h.last = ""
	}
	if h.misses == nil || len(h.misses) > maxMisses {
		h.misses = map[string]time.Time{}
	}
	h.misses[addr] = time.Now()
}

// maxMisses bounds LeaderHint.misses.
const maxMisses = 64

// guessLeaders returns the addresses of possible leaders: the one that last answered, and then the live hosts with a Raft
// server. The most recently failed comes last, so a hung leader, which gossip is slow to notice, is asked again only
// after all others.
func (h *LeaderHint) guessLeaders(members []gossip.Member, self string) []string {
	h.mu.Lock()
	defer h.mu.Unlock()
	var out []string
	for _, m := range members {
		addr := m.Tags[TagMesh]
		if m.Tags[TagRaftID] != "" && m.Status == gossip.StatusAlive && addr != self && addr != h.last {
			out = append(out, addr)
		}
	}
	slices.SortStableFunc(out, func(a, b string) int { return h.misses[a].Compare(h.misses[b]) })
	if h.last != "" && h.last != self {
		out = slices.Insert(out, 0, h.last)
	}
	return out
}
