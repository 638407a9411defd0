package gossip

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"time"

	"github.com/hashicorp/memberlist"
)

// tryMsg is an empty message that only tests delivery. The receiver would log a connection
// without a message as a fault.
const tryMsg = 0xF5

// Answers tries the gossip port of another host, by UDP or by TCP, and returns why it does
// not answer in time. memberlist falls back from one to the other, so that a host with one
// of them closed looks healthy.
func (p *Pool) Answers(host string, udp bool, timeout time.Duration) error {
	members := p.Members()
	at := slices.IndexFunc(members, func(m Member) bool { return m.Name == host })
	if at < 0 {
		return fmt.Errorf("try gossip port of host %s: it is not in the mesh", host)
	}
	ip, err := netip.ParseAddr(members[at].Addr)
	if err != nil {
		return fmt.Errorf("try gossip port of host %s: %w", host, err)
	}
	node := &memberlist.Node{Name: host, Addr: net.IP(ip.AsSlice()), Port: uint16(members[at].Port)}
	answer := make(chan error, 1)
	if !p.begin(func(m *memberlist.Memberlist) {
		if udp {
			_, err := m.Ping(host, &net.UDPAddr{IP: node.Addr, Port: int(node.Port)})
			answer <- err
		} else {
			answer <- m.SendReliable(node, []byte{tryMsg})
		}
	}) {
		return errors.New("try gossip port: this host is not in the mesh")
	}
	select {
	case err = <-answer:
	case <-time.After(timeout):
		err = os.ErrDeadlineExceeded
	}
	if err != nil {
		return fmt.Errorf("try gossip port of host %s: %w", host, err)
	}
	return nil
}

// Seek exchanges state, in the background, with some failed members and peers of an earlier run.
// It is for a caller that waits for them: serf tries only one failed member at a time, and rarely.
func (p *Pool) Seek(ctx context.Context) {
	p.mu.Lock()
	known := slices.Clone(p.earlier)
	p.mu.Unlock()
	for _, m := range p.Members() {
		if ip, err := netip.ParseAddr(m.Addr); err == nil && m.Status == StatusFailed {
			known = append(known, netip.AddrPortFrom(ip, uint16(m.Port)))
		}
	}
	absent := p.candidates(ctx, known)
	for _, at := range absent[:min(len(absent), maxAsked)] {
		p.begin(func(m *memberlist.Memberlist) { _, _ = m.Join([]string{at.String()}) }) // Members shows the result
	}
}

// begin runs f in the background, unless the pool does not run. Run waits for it.
func (p *Pool) begin(f func(*memberlist.Memberlist)) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.serf == nil || p.left {
		return false
	}
	m := p.serf.Memberlist()
	p.tries.Go(func() { f(m) })
	return true
}

// deafAfter is how long no packet may arrive before a host counts as deaf. Others probe
// it far more often.
const deafAfter = 10 * time.Second

// Deaf reports whether gossip by UDP has not reached this host for a while.
func (p *Pool) Deaf() bool {
	t, ok := p.transport.(*netTransport)
	return ok && time.Since(t.made)-time.Duration(t.heard.Load()) > deafAfter
}
