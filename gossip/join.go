package gossip

import (
	"context"
	"errors"
	"math/rand/v2"
	"net/netip"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/doubling"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

const (
	firstRetryDelay    = 500 * time.Millisecond
	resolveTimeout     = 5 * time.Second
	maxHostsPerAttempt = 8 // maximum number of hosts that one join attempt contacts
	resyncAfter        = time.Second
	seedRetry          = 30 * time.Second // delay before retrying a seed that is not a member; jitter may double it
	// After this host changes its address, its first retries of the seeds use a shorter interval. When all hosts change
	// their addresses at once, the mesh can split into groups, and contacting the seeds merges them again.
	fastSeedRetry   = 3 * time.Second
	fastSeedRetries = 10
)

// joinLoop joins the mesh and keeps this host in it. While the host is alone, the loop retries the seeds and the known
// hosts for ever. Once joined, it periodically contacts a seed that is not a member, so that two separate parts of a
// mesh merge. Serf itself retries failed hosts.
//
// A member that left on purpose looks failed if its leave message was lost, or if serf dropped the message as outdated
// (hashicorp/serf#663). So after each failure the loop syncs state with other members, which may know of the leave. It skips
// this extra sync in a large mesh and when short of CPU time.
func (p *Pool) joinLoop(ctx context.Context, known []netip.AddrPort) {
	fastRetries := 0 // remaining retries at the short interval
	if len(p.formerAddrs()) > 0 && len(known) > 0 {
		p.rejoin(ctx, known)
		fastRetries = fastSeedRetries
	}
	if p.cfg.Moved {
		fastRetries = fastSeedRetries
	}

	attempt := 0
	for ctx.Err() == nil {
		if p.isAlone() {
			if !p.join(ctx, p.joinCandidates(ctx, known)) {
				attempt++
				waitBeforeJoinRetry(ctx, p, fullJitter(attempt, p.cfg.Timing.JoinRetryMax)*time.Duration(p.cfg.Slowdown()))
				continue
			}
			p.resyncWithMembers(ctx)
		}

		// This host is in the mesh. Wait before trying the seeds again, and meanwhile resync whenever a member fails.
		attempt = 0
		after := seedRetry * time.Duration(p.cfg.Slowdown())
		moved := fastRetries > 0
		if moved {
			after, fastRetries = fastSeedRetry, fastRetries-1
		}
		timer := time.NewTimer(after + rand.N(after))
		wakeReason := p.waitWhileInMesh(ctx, timer.C)
		for wakeReason == hostFailed {
			p.resyncWithMembers(ctx)
			wakeReason = p.waitWhileInMesh(ctx, timer.C)
		}
		timer.Stop()
		if wakeReason != timeIsUp {
			continue
		}

		if nonMemberSeeds := p.joinCandidates(ctx, nil); moved {
			p.contactInBackground(nonMemberSeeds) // all at once, because each outdated address takes a timeout
		} else if len(nonMemberSeeds) > 0 {
			p.join(ctx, nonMemberSeeds[:1])
		}
		if moved && p.Size() <= SmallMesh && p.cfg.Slowdown() == 1 {
			// Sync state to learn the new addresses of other hosts. Their announcements may have been ignored: memberlist
			// accepts a host's new address only some time after declaring the host dead, and gossip stops repeating it
			// before then.
			p.exchangeState(ctx, maxHostsPerAttempt)
		}
	}
}

// waitBeforeJoinRetry waits before the next join attempt. If a member's address arrives on Config.Invitations meanwhile, it
// joins that member at once.
func waitBeforeJoinRetry(ctx context.Context, p *Pool, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	case at := <-p.cfg.Invitations:
		joinUnlessAlreadyMember(ctx, p, at)
	}
}

// joinUnlessAlreadyMember joins the member at an address from Config.Invitations, unless it is already listed as alive. This is
// needed even if this host has other peers. For example, hosts that were down during a key rotation can at first reach only
// each other.
func joinUnlessAlreadyMember(ctx context.Context, p *Pool, addr netip.AddrPort) {
	if !slices.ContainsFunc(p.Members(), func(m Member) bool {
		return m.Status == StatusAlive && m.Addr == addr.Addr().String() && m.Port == int(addr.Port())
	}) && p.join(ctx, []netip.AddrPort{addr}) {
		p.resyncWithMembers(ctx)
	}
}

// resyncWithMembers exchanges state with two more members, after a short delay. Gossip repeats an
// update only a few times and can miss a host. Hosts that join together would otherwise
// not know each other until the next regular exchange. The delay grows with the mesh, as does
// the time that many joins take.
func (p *Pool) resyncWithMembers(ctx context.Context) {
	for range 2 {
		after := resyncAfter * time.Duration((1+p.Size()/(3*SmallMesh))*p.cfg.Slowdown())
		sleep.For(ctx, after+rand.N(after))
		p.exchangeState(ctx, 1)
	}
}

// exchangeState exchanges state with up to n random members.
func (p *Pool) exchangeState(ctx context.Context, n int) {
	var others []netip.AddrPort
	for _, m := range p.Members() {
		if ip, err := netip.ParseAddr(m.Addr); err == nil && m.Status == StatusAlive && m.Name != p.cfg.Name {
			others = append(others, netip.AddrPortFrom(ip, uint16(m.Port)))
		}
	}
	for _, i := range rand.Perm(len(others))[:min(n, len(others))] {
		p.join(ctx, others[i:i+1])
	}
}

// joinLoopWakeReason is the reason why waitWhileInMesh returned.
type joinLoopWakeReason int

const (
	timeIsUp   joinLoopWakeReason = iota
	leftAlone                     // this host is alone, or ctx has ended
	hostFailed                    // a member has failed since the last wait began
)

// waitWhileInMesh blocks until no other live member is left, a member fails, or the timer fires.
func (p *Pool) waitWhileInMesh(ctx context.Context, timer <-chan time.Time) joinLoopWakeReason {
	for {
		changed := p.Changed()
		if p.isAlone() {
			return leftAlone
		}
		if p.failures.newlyFailed(p.Members()) && p.Size() <= SmallMesh && p.cfg.Slowdown() == 1 {
			return hostFailed
		}
		select {
		case <-ctx.Done():
			return leftAlone
		case <-timer:
			return timeIsUp
		case at := <-p.cfg.Invitations:
			joinUnlessAlreadyMember(ctx, p, at)
		case <-changed:
		}
	}
}

// failureTracker detects members that have failed since its last call.
type failureTracker struct {
	latest time.Time // time of the newest member failure seen so far
}

// newlyFailed reports whether a member has failed since the last call.
func (t *failureTracker) newlyFailed(members []Member) bool {
	before := t.latest
	for _, m := range members {
		if m.Status == StatusFailed && m.Since.After(t.latest) {
			t.latest = m.Since
		}
	}
	return t.latest.After(before)
}

// fullJitter returns a random delay whose upper bound doubles with each attempt, so that
// many hosts do not all retry at once when their seed returns.
func fullJitter(attempt int, maxDelay time.Duration) time.Duration {
	return rand.N(doubling.Nth(attempt, firstRetryDelay, maxDelay)) + 1
}

// join tries the addresses in turn until one answers, and reports whether one did. After a success, this host knows
// every member and its vitals.
func (p *Pool) join(ctx context.Context, hosts []netip.AddrPort) bool {
	s := p.runningSerf()
	if s == nil || len(hosts) == 0 {
		return false
	}
	first := p.isAlone() || p.memberUpdatesPaused()
	if p.isAlone() {
		p.setJoining(true)
		defer p.setJoining(false)
	}

	var problems []error
	for _, h := range hosts[:min(len(hosts), maxHostsPerAttempt)] {
		if ctx.Err() != nil {
			return false
		}
		var err error
		if p.Size() > SmallMesh && !first {
			_, err = s.Memberlist().Join([]string{h.String()}) // bypass serf's Join, which would announce this host to all again
		} else {
			_, err = s.Join([]string{h.String()}, true)
		}

		p.refreshMembers()
		if err == nil && !p.isAlone() {
			p.table.rebroadcastOwnVitals()
			p.recordJoinResult(nil)
			return true
		}
		problems = append(problems, err)
	}

	if err := condenseJoinError(errors.Join(problems...)); err != nil && ctx.Err() == nil {
		p.recordJoinResult(err)
		p.cfg.Logger.Info("not joined yet", "err", err)
	}
	return false
}

// joinCandidates returns the addresses to try for a join, in random order: the seeds and the known hosts, without this
// host and the live members.
func (p *Pool) joinCandidates(ctx context.Context, known []netip.AddrPort) []netip.AddrPort {
	all := slices.Clone(known)
	for _, s := range p.cfg.Seeds {
		addrs, err := p.lookup.resolve(ctx, s)
		if err != nil {
			p.recordJoinResult(condenseJoinError(err))
			p.cfg.Logger.Info("seed not found", "seed", s, "err", err)
		}
		all = append(all, addrs...)
	}

	skip, updatesPaused := map[netip.AddrPort]bool{p.advertisedAddr(): true}, p.memberUpdatesPaused()
	for _, m := range p.Members() {
		if ip, err := netip.ParseAddr(m.Addr); err == nil && m.Status == StatusAlive && !updatesPaused {
			skip[netip.AddrPortFrom(ip, uint16(m.Port))] = true
		}
	}

	var out []netip.AddrPort
	for _, a := range all {
		if !skip[a] {
			skip[a] = true
			out = append(out, a)
		}
	}
	rand.Shuffle(len(out), func(i, j int) { out[i], out[j] = out[j], out[i] })
	return out
}

// resolver looks up host names, like net.Resolver.LookupNetIP.
type resolver func(ctx context.Context, network, host string) ([]netip.Addr, error)

// resolve returns the addresses of a seed. It looks the name up each time, because the address may change.
func (r resolver) resolve(ctx context.Context, seed string) ([]netip.AddrPort, error) {
	host, port, err := splitSeed(seed, DefaultPort)
	if err != nil {
		return nil, err
	}
	if ip, err := netip.ParseAddr(host); err == nil {
		return []netip.AddrPort{netip.AddrPortFrom(ip.Unmap(), port)}, nil
	}

	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	ips, err := r(ctx, "ip", host)
	var out []netip.AddrPort
	for _, ip := range ips {
		out = append(out, netip.AddrPortFrom(ip.Unmap(), port))
	}
	return out, err
}
