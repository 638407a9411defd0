package gossip

import (
	"context"
	"errors"
	"math/rand/v2"
	"net/netip"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/pause"
)

const (
	retryFirst  = 500 * time.Millisecond
	resolveMax  = 5 * time.Second
	maxAsked    = 8 // hosts asked in one attempt, until one answers
	resyncAfter = time.Second
	seedRetry   = 30 * time.Second // a seed that is not a member is asked after one to two times this
	// After a move, seeds are asked at this shorter interval, soonTimes times. If all hosts
	// change their addresses at once, some find each other and miss the rest.
	seedRetrySoon = 3 * time.Second
	soonTimes     = 10
)

// joinLoop joins the mesh and keeps this host in it. While alone, it asks seeds and known
// peers for ever. Once joined, it periodically asks a seed that is not a member, so that
// two parts of a mesh that never met merge. Serf itself retries failed hosts. Whenever a
// host of a small mesh fails, it exchanges state with other members: this host may have missed
// a leave, or serf may have dropped the leave as old because an exchange overtook it
// (hashicorp/serf#663). A large or starved mesh waits for the regular exchange.
func (p *Pool) joinLoop(ctx context.Context, known []netip.AddrPort) {
	soon := 0 // how often a seed is asked early
	if len(p.formerAddrs()) > 0 && len(known) > 0 {
		p.rejoin(ctx, known)
		soon = soonTimes
	}
	attempt := 0
	for ctx.Err() == nil {
		if p.alone() {
			if !p.join(ctx, p.candidates(ctx, known)) {
				attempt++
				awaitInvitation(ctx, p, fullJitter(attempt, p.cfg.Timing.JoinRetryMax)*time.Duration(p.cfg.Slowdown()))
				continue
			}
			p.resync(ctx)
		}
		attempt = 0
		after := seedRetry * time.Duration(p.cfg.Slowdown())
		moved := soon > 0
		if moved {
			after, soon = seedRetrySoon, soon-1
		}
		timer := time.NewTimer(after + rand.N(after))
		why := p.waitJoined(ctx, timer.C)
		for why == hostFailed {
			p.resync(ctx)
			why = p.waitJoined(ctx, timer.C)
		}
		timer.Stop()
		if why != timeIsUp {
			continue
		}
		if strangers := p.candidates(ctx, nil); len(strangers) > 0 {
			p.join(ctx, strangers[:1])
		}
		if moved && p.Size() <= SmallMesh && p.cfg.Slowdown() == 1 {
			// A host that has learnt another's old address refuses the new one until the old one has
			// been dead for some time. Gossip has stopped repeating the new one by then.
			p.exchange(ctx, maxAsked)
		}
	}
}

// awaitInvitation waits for d, or until an invitation comes, which it follows.
func awaitInvitation(ctx context.Context, p *Pool, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	case at := <-p.cfg.Invitations:
		followInvitation(ctx, p, at)
	}
}

// followInvitation joins a member of Config.Invitations. Hosts that return together with a retired
// key find only each other, and no longer count as alone.
func followInvitation(ctx context.Context, p *Pool, at netip.AddrPort) {
	if !slices.ContainsFunc(p.Members(), func(m Member) bool {
		return m.Status == StatusAlive && m.Addr == at.Addr().String() && m.Port == int(at.Port())
	}) && p.join(ctx, []netip.AddrPort{at}) {
		p.resync(ctx)
	}
}

// resync exchanges state with two more members, after a short delay. Gossip repeats an
// update only a few times and can miss a host. Hosts that join together would otherwise
// not know each other until the next regular exchange. The delay grows with the mesh, as does
// the time that many joins take.
func (p *Pool) resync(ctx context.Context) {
	for range 2 {
		after := resyncAfter * time.Duration((1+p.Size()/(3*SmallMesh))*p.cfg.Slowdown())
		pause.For(ctx, after+rand.N(after))
		p.exchange(ctx, 1)
	}
}

// exchange exchanges state with up to n random members.
func (p *Pool) exchange(ctx context.Context, n int) {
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

// wakeReason is the reason why waitJoined returned.
type wakeReason int

const (
	timeIsUp   wakeReason = iota
	leftAlone             // or the end of ctx
	hostFailed            // a member was failed since the last wait began
)

// waitJoined waits until this host is alone, until a member fails, or for timer.
func (p *Pool) waitJoined(ctx context.Context, timer <-chan time.Time) wakeReason {
	for {
		changed := p.Changed()
		if p.alone() {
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
			followInvitation(ctx, p, at)
		case <-changed:
		}
	}
}

// failureTracker detects members that have failed since its last call.
type failureTracker struct {
	latest time.Time // of the newest failure seen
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
func fullJitter(attempt int, most time.Duration) time.Duration {
	upper := retryFirst << min(attempt, 16)
	return rand.N(min(upper, most)) + 1
}

// join asks hosts one after the other until one answers. When it succeeds, this
// host has every member and everyone's vitals.
func (p *Pool) join(ctx context.Context, hosts []netip.AddrPort) bool {
	s := p.running()
	if s == nil || len(hosts) == 0 {
		return false
	}
	first := p.alone() || p.holding()
	if p.alone() {
		p.setJoining(true)
		defer p.setJoining(false)
	}
	var problems []error
	for _, h := range hosts[:min(len(hosts), maxAsked)] {
		if ctx.Err() != nil {
			return false
		}
		var err error
		if p.Size() > SmallMesh && !first {
			_, err = s.Memberlist().Join([]string{h.String()}) // serf would announce this host to all once more
		} else {
			_, err = s.Join([]string{h.String()}, true)
		}
		p.refresh()
		if err == nil && !p.alone() {
			p.table.announce()
			p.setJoined(nil)
			return true
		}
		problems = append(problems, err)
	}
	if err := joinProblem(errors.Join(problems...)); err != nil && ctx.Err() == nil {
		p.setJoined(err)
		p.cfg.Logger.Info("not joined yet", "err", err)
	}
	return false
}

// candidates are the addresses worth asking, in random order: seeds and known peers,
// without this host and the members that are alive.
func (p *Pool) candidates(ctx context.Context, known []netip.AddrPort) []netip.AddrPort {
	all := slices.Clone(known)
	for _, s := range p.cfg.Seeds {
		addrs, err := p.lookup.resolve(ctx, s)
		if err != nil {
			p.setJoined(joinProblem(err))
			p.cfg.Logger.Info("seed not found", "seed", s, "err", err)
		}
		all = append(all, addrs...)
	}
	skip, held := map[netip.AddrPort]bool{p.at(): true}, p.holding()
	for _, m := range p.Members() {
		if ip, err := netip.ParseAddr(m.Addr); err == nil && m.Status == StatusAlive && !held {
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

// resolve looks a seed up anew each time: its address may change.
func (lookup resolver) resolve(ctx context.Context, seed string) ([]netip.AddrPort, error) {
	host, port, err := splitSeed(seed, DefaultPort)
	if err != nil {
		return nil, err
	}
	if ip, err := netip.ParseAddr(host); err == nil {
		return []netip.AddrPort{netip.AddrPortFrom(ip.Unmap(), port)}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, resolveMax)
	defer cancel()
	ips, err := lookup(ctx, "ip", host)
	var out []netip.AddrPort
	for _, ip := range ips {
		out = append(out, netip.AddrPortFrom(ip.Unmap(), port))
	}
	return out, err
}
