package gossip

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/hashicorp/serf/serf"

	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

const (
	// releaseNameTimeout limits the wait for the leave message that a host sends before it changes its IP address. The
	// message lets other hosts accept the same name from the new address.
	releaseNameTimeout = 2 * time.Second
	// rejoinTimeout limits how long a host that has changed its address keeps its old member list while it rejoins. Other
	// hosts refuse it for 10 s if they have declared it dead.
	rejoinTimeout = 15 * time.Second
	// rejoinInterval is how often a host that has changed its address tries to rejoin.
	rejoinInterval = 500 * time.Millisecond
	// formerAddrGrace is how long after a change of address other hosts may still list this host at an old address. After
	// that, a host with this name at the old address is a different machine.
	formerAddrGrace = time.Minute
	// maxFormerAddrs bounds the old addresses that a host remembers as its own.
	maxFormerAddrs = 16
)

// SetAdvertiseIP changes the IP address at which others reach this host; the port stays. Serf cannot do that while running, so it is
// restarted, and other hosts see this one as failed for about a second. Until the host has rejoined, [Pool.Members] returns
// the last known list, in which only this host's address is updated.
func (p *Pool) SetAdvertiseIP(ip string) {
	select {
	case <-p.moveTo:
	default:
	}
	p.moveTo <- ip
}

// advertisedAddr returns the address at which other hosts reach this one.
func (p *Pool) advertisedAddr() netip.AddrPort {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.self
}

func (p *Pool) formerAddrs() []netip.AddrPort {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.former)
}

// updateOwnAddr sets the pool's own address to the one that the transport advertises, and remembers the previous one.
func (p *Pool) updateOwnAddr() error {
	ip, port, err := p.transport.FinalAdvertiseAddr("", 0)
	if err != nil {
		return fmt.Errorf("find gossip address: %w", err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.self.IsValid() {
		p.former = append(p.former, p.self)
		p.former = p.former[max(len(p.former)-maxFormerAddrs, 0):]
	}
	p.self = addrPort(ip, uint16(port))
	p.former = slices.DeleteFunc(p.former, func(a netip.AddrPort) bool { return a == p.self })
	return nil
}

// reopenTransport opens a new transport on the same port, which advertises ip.
func (p *Pool) reopenTransport(ip string) (err error) {
	if p.transport, err = p.openTransport(ip); err != nil {
		return err
	}
	if err := p.updateOwnAddr(); err != nil {
		return err
	}

	p.mu.Lock()
	p.members = slices.Clone(p.members) // copy before the change, because callers share the old slice
	clear(p.tagged)
	for i, m := range p.members {
		if m.Name == p.cfg.Name {
			p.members[i].Addr = p.self.Addr().String()
		}
	}
	p.mu.Unlock()
	p.notifyChanged()
	return nil
}

// releaseNameForNewAddr announces that this host has left its address on purpose. Other hosts then accept its name from a new
// address at once, instead of after it has been dead for a while. This is not a serf leave, which would take the host
// out of the mesh. If the host has left the mesh, releaseNameForNewAddr does nothing and returns false.
func (p *Pool) releaseNameForNewAddr(s *serf.Serf) bool {
	alone := p.isAlone()
	p.refreshMu.Lock() // waits for a running refreshMembers to finish
	p.mu.Lock()
	left := p.left
	p.membersFrozen = !left && !alone
	p.mu.Unlock()
	p.refreshMu.Unlock()

	if left {
		return false
	}
	if err := s.Memberlist().Leave(releaseNameTimeout); err != nil {
		p.cfg.Logger.Debug("the others may refuse this host at its new address for some seconds", "err", err)
	}
	return true
}

// otherHostAddrs returns the addresses of the other hosts that have not left.
func (p *Pool) otherHostAddrs() []netip.AddrPort {
	out := []netip.AddrPort{}
	for _, m := range p.Members() {
		if ip, err := netip.ParseAddr(m.Addr); err == nil && m.Status != StatusLeft && m.Name != p.cfg.Name {
			out = append(out, netip.AddrPortFrom(ip, uint16(m.Port)))
		}
	}
	return out
}

// unfreezeMembers ends the freeze of the member list after a change of address, so that Members follows serf again.
func (p *Pool) unfreezeMembers() {
	p.mu.Lock()
	p.membersFrozen = false
	p.mu.Unlock()
	p.refreshMembers()
}

func (p *Pool) hasLeft() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.left
}

func (p *Pool) memberUpdatesPaused() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.membersFrozen
}

// rejoin joins the mesh again after a change of address, and then unfreezes the member list.
func (p *Pool) rejoin(ctx context.Context, known []netip.AddrPort) {
	ctx, cancel := context.WithTimeout(ctx, rejoinTimeout)
	defer cancel()
	stop := context.AfterFunc(ctx, p.unfreezeMembers) // unfreeze at the timeout, even if a join is still running
	for !p.join(ctx, p.joinCandidates(ctx, known)) && sleep.For(ctx, rejoinInterval) {
	}
	if stop() {
		p.unfreezeMembers()
	}
}
