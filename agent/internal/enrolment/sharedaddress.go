package enrolment

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/internal/hostaddr"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/trust"
)

// Virtual machines on a desktop all have the same address behind the NAT of their default route, and reach each other
// through a second interface. A host cannot detect that by itself, but a join reveals it. The joining host then
// advertises an address in the network through which it reaches the members. The first host learns that its address is
// shared, and switches to the one at which the joining host reached it.

// joinAddresses holds the addresses of a seed and a joining host, as the seed sees them.
type joinAddresses struct {
	seed       string
	advertised netip.Addr   // the address that the seed advertises
	shared     []netip.Addr // the addresses that both machines have
	via, from  netip.Addr   // the ends of the join connection: via is the seed's, from is the joining host's
}

// check returns an error if either host advertises an address that both have, because they could not reach each other. If
// the seed may change its address (free) and advertising m.via solves the problem, check returns move = true and no error.
func (m joinAddresses) check(req trust.JoinRequest, free bool) (move bool, err error) {
	switch {
	case slices.Contains(m.shared, req.Advertise):
		return false, m.sharedAddressError(req.Host, m.seed, req.Advertise, m.from, slices.Contains(req.Addrs, m.from))
	case !slices.Contains(m.shared, m.advertised):
		return false, nil
	}
	usable := m.via.IsGlobalUnicast() && !slices.Contains(m.shared, m.via)
	if free && usable {
		return true, nil
	}
	return false, m.sharedAddressError(m.seed, req.Host, m.advertised, m.via, usable)
}

func (joinAddresses) sharedAddressError(host, other string, advertised, better netip.Addr, usable bool) error {
	remedy := "connect both to a network in which each has an address of its own, set advertise to those addresses and restart the agents"
	if usable {
		remedy = fmt.Sprintf("on %s, set advertise = \"%s\" in agent.hcl and restart the agent", host, better)
	}
	return &trust.JoinRefused{Why: fmt.Sprintf("host %s advertises %s, but host %s has that address too and cannot reach it there; %s, then join again", host, advertised, other, remedy)}
}

// admit refuses a request that came over conn if either host advertises an address that both have, and otherwise
// forwards it. This host changes its address only after the leader has accepted the token.
func (p *Port) admit(ctx context.Context, conn net.Conn, req trust.JoinRequest) (trust.JoinResponse, error) {
	if len(req.Addrs) == 0 {
		return p.forward(ctx, req)
	}

	found, _ := hostaddr.Interfaces() // on an error the list is empty, so no address counts as shared
	own := hostaddr.WithMinRank(found, hostaddr.RankNone)
	m := joinAddresses{seed: p.cfg.Self.Name, via: ipOf(conn.LocalAddr().String()), from: ipOf(conn.RemoteAddr().String())}
	if slices.Contains(own, m.from) { // two agents on one machine, or a tunnel
		return p.forward(ctx, req)
	}

	m.shared = slices.DeleteFunc(own, func(a netip.Addr) bool { return !slices.Contains(req.Addrs, a) })
	if slices.Contains(m.shared, ipOf(p.cfg.Self.Addr())) {
		p.moving.Lock()
		defer p.moving.Unlock()
	}
	m.advertised = ipOf(p.cfg.Self.Addr())
	move, err := m.check(req, p.cfg.AddressMayChange && p.isOnlyHost(req.Host))
	if err != nil {
		return trust.JoinResponse{}, err
	}

	resp, err := p.forward(ctx, req)
	if err == nil && move {
		network, _ := hostaddr.NetworkOf(found, m.via)
		err = p.cfg.SwitchAddress(ctx, m.via, network)
	}
	for i, seed := range resp.Seeds { // gossip may still list this host under its old address
		if slices.Contains(m.shared, ipOf(seed)) {
			resp.Seeds[i] = hostaddr.WithPort(p.cfg.Self.IP(), p.cfg.GossipPort)
		}
	}
	return resp, err
}

// isOnlyHost reports whether the mesh has no host but this one and the joiner, so that no host relies on this one's address.
func (p *Port) isOnlyHost(joiner string) bool {
	node := p.cfg.Raft.Node()
	return node != nil && !slices.ContainsFunc(node.State().Hosts(), func(h topology.Host) bool { return h.Name != p.cfg.Self.Name && h.Name != joiner })
}

// ipOf returns the address in IP:PORT; zero if there is none.
func ipOf(hostPort string) netip.Addr {
	at, _ := netip.ParseAddrPort(hostPort)
	return at.Addr().Unmap()
}
