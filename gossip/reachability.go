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

// portProbeMsg is the type of an empty message that only tests delivery. The receiver would log an error for a connection
// that carries no message.
const portProbeMsg = 0xF5

// ProbeGossipPort checks that another host's gossip port is reachable over one protocol, UDP or TCP. It returns an error if no reply
// arrives in time. memberlist's own probes fall back from UDP to TCP, so they do not reveal a blocked protocol.
func (p *Pool) ProbeGossipPort(host string, udp bool, timeout time.Duration) error {
	members := p.Members()
	index := slices.IndexFunc(members, func(m Member) bool { return m.Name == host })
	if index < 0 {
		return fmt.Errorf("try gossip port of host %s: it is not in the mesh", host)
	}

	ip, err := netip.ParseAddr(members[index].Addr)
	if err != nil {
		return fmt.Errorf("try gossip port of host %s: %w", host, err)
	}

	node := &memberlist.Node{Name: host, Addr: net.IP(ip.AsSlice()), Port: uint16(members[index].Port)}
	answer := make(chan error, 1)
	if !p.runInBackground(func(m *memberlist.Memberlist) {
		if udp {
			_, err := m.Ping(host, &net.UDPAddr{IP: node.Addr, Port: int(node.Port)})
			answer <- err
		} else {
			answer <- m.SendReliable(node, []byte{portProbeMsg})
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

// ContactMissingHosts exchanges state in the background with some failed members and some hosts known from an earlier run. Call it
// while waiting for such hosts, because serf retries only one failed member at a time, and rarely.
func (p *Pool) ContactMissingHosts(ctx context.Context) {
	p.mu.Lock()
	known := slices.Clone(p.previousPeers)
	p.mu.Unlock()
	for _, m := range p.Members() {
		if ip, err := netip.ParseAddr(m.Addr); err == nil && m.Status == StatusFailed {
			known = append(known, netip.AddrPortFrom(ip, uint16(m.Port)))
		}
	}
	p.contactInBackground(p.joinCandidates(ctx, known))
}

// contactInBackground exchanges state with the first few of the given hosts.
func (p *Pool) contactInBackground(hosts []netip.AddrPort) {
	for _, addr := range hosts[:min(len(hosts), maxHostsPerAttempt)] {
		p.runInBackground(func(m *memberlist.Memberlist) { _, _ = m.Join([]string{addr.String()}) }) // a successful join shows up in Members
	}
}

// Contact exchanges state with the host at a gossip address, given as HOST:PORT. That merges two parts of a mesh that have
// lost each other.
func (p *Pool) Contact(ctx context.Context, addr string) error {
	hosts, err := p.lookup.resolve(ctx, addr)
	if err != nil {
		return fmt.Errorf("contact %s: %w", addr, err)
	}

	answer := make(chan error, 1)
	if !p.runInBackground(func(m *memberlist.Memberlist) {
		_, err := m.Join(addrStrings(hosts))
		answer <- err
	}) {
		return fmt.Errorf("contact %s: gossip does not run on this host", addr)
	}
	select {
	case err = <-answer:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// runInBackground runs f in a goroutine that Run waits for. It returns false, without running f, if the pool is not
// running or has left.
func (p *Pool) runInBackground(f func(*memberlist.Memberlist)) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.serf == nil || p.left {
		return false
	}
	m := p.serf.Memberlist()
	p.backgroundCalls.Go(func() { f(m) })
	return true
}

// udpSilenceTimeout is how long this host must receive no UDP packet before it assumes that incoming UDP is blocked. Other hosts
// probe it far more often than that.
const udpSilenceTimeout = 10 * time.Second

// ReceivesNoUDP reports whether gossip by UDP has not reached this host for a while.
func (p *Pool) ReceivesNoUDP() bool {
	t, ok := p.transport.(*netTransport)
	return ok && time.Since(t.created)-time.Duration(t.lastPacket.Load()) > udpSilenceTimeout
}
