package enrolment

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/internal/host/address"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

// This file handles hosts that have the same IP address. For example, virtual machines on a desktop often all get the same
// address on their NAT interface, and can reach each other only through a second interface. The clash first shows during a
// join. The joining host avoids it by advertising an address in the network that leads to the mesh. The seed host, if it is
// still the only member, switches to the address at which the joining host reached it.

// joinAddresses holds the addresses of a seed and a joining host, as the seed sees them.
type joinAddresses struct {
	seed             string
	advertised       netip.Addr   // the address that the seed advertises
	shared           []netip.Addr // the addresses that both machines have
	seedIP, joinerIP netip.Addr   // the two ends of the join connection
}

// checkAddressClash rejects a join if either host advertises an IP address that exists on both machines, because the other host could
// not reach it there. The seed can often fix its own clash by advertising the address at which the join request arrived. If
// it can and is allowed to, check returns mustSwitch = true and no error.
func (a joinAddresses) checkAddressClash(req trust.JoinRequest, canSwitchAddr bool) (mustSwitch bool, err error) {
	switch {
	case slices.Contains(a.shared, req.Advertise):
		return false, a.sharedAddressError(req.Host, a.seed, req.Advertise, a.joinerIP, slices.Contains(req.Addrs, a.joinerIP))
	case !slices.Contains(a.shared, a.advertised):
		return false, nil
	}
	usable := a.seedIP.IsGlobalUnicast() && !slices.Contains(a.shared, a.seedIP)
	if canSwitchAddr && usable {
		return true, nil
	}
	return false, a.sharedAddressError(a.seed, req.Host, a.advertised, a.seedIP, usable)
}

func (joinAddresses) sharedAddressError(host, other string, advertised, better netip.Addr, usable bool) error {
	remedy := "connect both to a network in which each has an address of its own, set advertise to those addresses and restart the agents"
	if usable {
		remedy = fmt.Sprintf("on %s, set advertise = \"%s\" in agent.hcl and restart the agent", host, better)
	}
	return &trust.JoinRefused{
		Why: fmt.Sprintf("host %s advertises %s, but host %s has that address too and cannot reach it there; %s, then join again", host, advertised, other, remedy),
	}
}

// admit checks a join request for an IP address clash between the two hosts, and then forwards it to the leader. This host
// may resolve a clash by advertising another address, but only after the leader has accepted the join token. A clash that it
// cannot resolve fails the join.
func (s *JoinServer) admit(ctx context.Context, conn net.Conn, req trust.JoinRequest) (trust.JoinResponse, error) {
	if len(req.Addrs) == 0 {
		return s.forward(ctx, req)
	}

	found, _ := address.Interfaces() // on an error the list is empty, so no address counts as shared
	localAddrs := address.AddrsRankedAtLeast(found, address.RankNone)
	addrs := joinAddresses{seed: s.cfg.Self.Name, seedIP: ipOf(conn.LocalAddr().String()), joinerIP: ipOf(conn.RemoteAddr().String())}
	if slices.Contains(localAddrs, addrs.joinerIP) { // two agents on one machine, or a tunnel
		return s.forward(ctx, req)
	}

	addrs.shared = slices.DeleteFunc(localAddrs, func(a netip.Addr) bool { return !slices.Contains(req.Addrs, a) })
	if slices.Contains(addrs.shared, ipOf(s.cfg.Self.Addr())) {
		s.moving.Lock()
		defer s.moving.Unlock()
	}
	addrs.advertised = ipOf(s.cfg.Self.Addr())
	mustSwitch, err := addrs.checkAddressClash(req, s.cfg.AddressMayChange && s.isOnlyHost(req.Host))
	if err != nil {
		return trust.JoinResponse{}, err
	}

	resp, err := s.forward(ctx, req)
	if err == nil && mustSwitch {
		network, _ := address.NetworkOf(found, addrs.seedIP)
		err = s.cfg.SwitchAddress(ctx, addrs.seedIP, network)
	}
	for i, seed := range resp.Seeds { // gossip may still list this host under its old address
		if slices.Contains(addrs.shared, ipOf(seed)) {
			resp.Seeds[i] = address.WithPort(s.cfg.Self.IP(), s.cfg.GossipPort)
		}
	}
	return resp, err
}

// isOnlyHost reports whether the mesh has no host but this one and the joiner, so that no host relies on this one's address.
func (s *JoinServer) isOnlyHost(joiner string) bool {
	node := s.cfg.Raft.Node()
	return node != nil && !slices.ContainsFunc(node.State().Hosts(), func(h state.Host) bool { return h.Name != s.cfg.Self.Name && h.Name != joiner })
}

// ipOf returns the address in IP:PORT; zero if there is none.
func ipOf(hostPort string) netip.Addr {
	at, _ := netip.ParseAddrPort(hostPort)
	return at.Addr().Unmap()
}
