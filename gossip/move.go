package gossip

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/hashicorp/serf/serf"

	"github.com/ganglion-mesh/ganglion/internal/pause"
)

const (
	// giveUpNameMax bounds how long a host announces that its name is free for another address.
	giveUpNameMax = 2 * time.Second
	// returnMax bounds how long a host that has moved keeps its old view. The others refuse it
	// for 10 s if they took it for dead.
	returnMax = 15 * time.Second
	// returnEvery is how often such a host tries to join.
	returnEvery = 500 * time.Millisecond
	// formerFor is how long after a move the others may still know this host at an old
	// address. A host with its name there later is another machine.
	formerFor = time.Minute
	// maxFormer bounds the old addresses that a host remembers as its own.
	maxFormer = 16
)

// Move changes the IP address at which others reach this host; the port stays. Neither
// serf nor memberlist can change the address of a live host, so Run restarts serf. Until
// the new instance has joined a host, Members keeps its old content, with the new address.
// The others see this host as failed for about a second.
func (p *Pool) Move(ip string) {
	select {
	case <-p.move:
	default:
	}
	p.move <- ip
}

// at is where others reach this host.
func (p *Pool) at() netip.AddrPort {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.self
}

func (p *Pool) formerAddrs() []netip.AddrPort {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.former)
}

// locate takes over the address of the transport.
func (p *Pool) locate() error {
	ip, port, err := p.transport.FinalAdvertiseAddr("", 0)
	if err != nil {
		return fmt.Errorf("find gossip address: %w", err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.self.IsValid() {
		p.former = append(p.former, p.self)
		p.former = p.former[max(len(p.former)-maxFormer, 0):]
	}
	p.self = addrPort(ip, uint16(port))
	p.former = slices.DeleteFunc(p.former, func(a netip.AddrPort) bool { return a == p.self })
	return nil
}

// relocate takes the port again, with another address to advertise.
func (p *Pool) relocate(ip string) (err error) {
	if p.transport, err = p.open(ip); err != nil {
		return err
	}
	if err := p.locate(); err != nil {
		return err
	}
	p.mu.Lock()
	p.members = slices.Clone(p.members) // shared with callers
	clear(p.tagged)
	for i, m := range p.members {
		if m.Name == p.cfg.Name {
			p.members[i].Addr = p.self.Addr().String()
		}
	}
	p.mu.Unlock()
	p.wake()
	return nil
}

// giveUpName announces that this host has left its address on purpose. The others then
// accept its name from a new address at once, instead of after it has been dead for a
// while. This is not a serf leave, which would take the host out of the mesh. It returns
// false, and does nothing, if the host has left.
func (p *Pool) giveUpName(s *serf.Serf) bool {
	alone := p.alone()
	p.refreshMu.Lock() // a refresh that is under way ends first
	p.mu.Lock()
	left := p.left
	p.held = !left && !alone
	p.mu.Unlock()
	p.refreshMu.Unlock()
	if left {
		return false
	}
	if err := s.Memberlist().Leave(giveUpNameMax); err != nil {
		p.cfg.Logger.Debug("the others may refuse this host at its new address for some seconds", "err", err)
	}
	return true
}

// others returns the addresses of the other hosts that have not left.
func (p *Pool) others() []netip.AddrPort {
	out := []netip.AddrPort{}
	for _, m := range p.Members() {
		if ip, err := netip.ParseAddr(m.Addr); err == nil && m.Status != StatusLeft && m.Name != p.cfg.Name {
			out = append(out, netip.AddrPortFrom(ip, uint16(m.Port)))
		}
	}
	return out
}

// release makes Members follow serf again.
func (p *Pool) release() {
	p.mu.Lock()
	p.held = false
	p.mu.Unlock()
	p.refresh()
}

func (p *Pool) hasLeft() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.left
}

func (p *Pool) holding() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.held
}

// rejoin joins after a move, and then makes Members follow serf again.
func (p *Pool) rejoin(ctx context.Context, known []netip.AddrPort) {
	ctx, cancel := context.WithTimeout(ctx, returnMax)
	defer cancel()
	stop := context.AfterFunc(ctx, p.release) // a join may take longer
	for !p.join(ctx, p.candidates(ctx, known)) && pause.For(ctx, returnEvery) {
	}
	if stop() {
		p.release()
	}
}
