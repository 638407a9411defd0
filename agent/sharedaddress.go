package agent

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"syscall"

	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/trust"
)

// Virtual machines on a desktop all have the same address behind the NAT of their default route,
// and reach each other through a second interface. A host cannot know that by itself, but a join
// shows it. The host that joins keeps to the network through which it reaches the members. The
// first host learns that its address is shared, and takes the one at which it was called.

// maxJoinAddrs bounds the addresses in a request to join.
const maxJoinAddrs = 64

// joinAddrs returns the values of trust.JoinRequest.Addrs and Advertise.
func (c *Config) joinAddrs() (addrs []netip.Addr, advertise netip.Addr) {
	if c.Seams.Network != nil {
		return nil, advertise
	}
	if !c.roams {
		advertise = addrOf(net.ParseIP(c.Advertise))
	}
	found, _ := interfaces() // without addresses the seed checks nothing
	addrs = addrsFrom(found, rankBridge)
	return addrs[:min(len(addrs), maxJoinAddrs)], advertise
}

// otherSeeds returns the value of api.InitResponse.OtherSeeds.
func (c *Config) otherSeeds(self *mesh.Self) (seeds []string) {
	if !c.roams {
		return nil
	}
	found, _ := interfaces() // the advertised address is the usual seed
	for _, addr := range addrsFrom(found, rankPrivate) {
		if addr.String() != self.IP() {
			seeds = append(seeds, withPort(addr.String(), self.Port))
		}
	}
	return seeds
}

// ownSeedHint explains a refused connection to a seed that has one of this host's addresses.
func ownSeedHint(seed string, own []netip.Addr, err error) string {
	at, bad := netip.ParseAddrPort(withPort(seed, 0))
	if bad != nil || !errors.Is(err, syscall.ECONNREFUSED) || !slices.Contains(own, at.Addr()) {
		return ""
	}
	return fmt.Sprintf(" (%s is an address of this host too; name the seed by its address in a network that the two share)", at.Addr())
}

// keepNetwork stores the network through which a joining host reaches the members at peers, if it
// would otherwise advertise an address elsewhere.
func (c *Config) keepNetwork(st *store, peers []string) error {
	if !c.roams {
		return nil
	}
	found, err := interfaces()
	if err != nil {
		return fmt.Errorf("list addresses: %w; set advertise", err)
	}
	var sources []net.IP
	for _, p := range peers {
		if at, err := netip.ParseAddrPort(p); err == nil {
			sources = append(sources, sourceTo(at.Addr()))
		}
	}
	if network := meshNetwork(found, sources); network.IsValid() {
		return st.save(fileNetwork, network)
	}
	return st.remove(fileNetwork) // left by an interrupted join
}

// meshNetwork returns the network to advertise an address in, given the source addresses of the
// routes to the members. It is zero if the likeliest address is one of them, or if only the default
// route or a bridge leads to the members.
func meshNetwork(found []iface, sources []net.IP) netip.Prefix {
	if best, _ := likeliest(found); slices.ContainsFunc(sources, best.Equal) {
		return netip.Prefix{}
	}
	for _, ip := range sources {
		if network, i := networkOf(found, addrOf(ip)); network.IsValid() && !i.outward && i.rank(ip) > rankBridge {
			return network
		}
	}
	return netip.Prefix{}
}

// meeting is a join between two machines, as the seed sees it.
type meeting struct {
	seed       string
	advertised netip.Addr   // by the seed
	shared     []netip.Addr // both machines have them
	via, from  netip.Addr   // the seed's end of the connection, and the other
}

// check returns why the two hosts would not reach each other, nil if they would. A seed that is
// free to change its address may have to move to via first.
func (m meeting) check(req trust.JoinRequest, free bool) (move bool, err error) {
	switch {
	case slices.Contains(m.shared, req.Advertise):
		return false, m.refuse(req.Host, m.seed, req.Advertise, m.from, slices.Contains(req.Addrs, m.from))
	case !slices.Contains(m.shared, m.advertised):
		return false, nil
	}
	usable := m.via.IsGlobalUnicast() && !slices.Contains(m.shared, m.via)
	if free && usable {
		return true, nil
	}
	return false, m.refuse(m.seed, req.Host, m.advertised, m.via, usable)
}

func (meeting) refuse(host, other string, advertised, better netip.Addr, usable bool) error {
	remedy := "connect both to a network in which each has an address of its own, set advertise to those addresses and restart the agents"
	if usable {
		remedy = fmt.Sprintf("on %s, set advertise = \"%s\" in agent.hcl and restart the agent", host, better)
	}
	return &trust.JoinRefused{Why: fmt.Sprintf("host %s advertises %s, but host %s has that address too and cannot reach it there; %s, then join again", host, advertised, other, remedy)}
}

// sharedAddresses keeps a host from joining through this one while one of the two advertises an
// address that both have.
type sharedAddresses struct {
	self       *mesh.Self
	cfg        *Config
	raft       *mesh.RaftSlot
	store      *store
	follower   *addressFollower
	gossipPort int

	moving sync.Mutex // held by a join that may change this host's address
}

// admit checks a request that came over conn, and passes it to enrol. This host changes its address
// only after enrol has accepted the token.
func (s *sharedAddresses) admit(ctx context.Context, conn net.Conn, req trust.JoinRequest, enrol func(context.Context, trust.JoinRequest) (trust.JoinResponse, error)) (trust.JoinResponse, error) {
	if len(req.Addrs) == 0 {
		return enrol(ctx, req)
	}
	found, _ := interfaces() // without addresses nothing is shared
	own := addrsFrom(found, rankNone)
	m := meeting{seed: s.self.Name, via: ipOf(conn.LocalAddr().String()), from: ipOf(conn.RemoteAddr().String())}
	if slices.Contains(own, m.from) { // two agents on one machine, or a tunnel
		return enrol(ctx, req)
	}
	m.shared = slices.DeleteFunc(own, func(a netip.Addr) bool { return !slices.Contains(req.Addrs, a) })
	if slices.Contains(m.shared, ipOf(s.self.Addr())) {
		s.moving.Lock()
		defer s.moving.Unlock()
	}
	m.advertised = ipOf(s.self.Addr())
	move, err := m.check(req, s.cfg.roams && s.onlyHost(req.Host))
	if err != nil {
		return trust.JoinResponse{}, err
	}
	resp, err := enrol(ctx, req)
	if err == nil && move {
		network, _ := networkOf(found, m.via)
		if err = s.store.save(fileNetwork, network); err == nil {
			err = s.follower.settle(ctx, m.via, network)
		}
	}
	for i, seed := range resp.Seeds { // gossip may still list this host where it was
		if slices.Contains(m.shared, ipOf(seed)) {
			resp.Seeds[i] = withPort(s.self.IP(), s.gossipPort)
		}
	}
	return resp, err
}

// onlyHost reports whether the mesh has no host but this one and the joiner, so that none relies on
// this host's address.
func (s *sharedAddresses) onlyHost(joiner string) bool {
	node := s.raft.Node()
	return node != nil && !slices.ContainsFunc(node.State().Hosts(), func(h topology.Host) bool { return h.Name != s.self.Name && h.Name != joiner })
}

// ipOf returns the address in IP:PORT; zero if there is none.
func ipOf(hostPort string) netip.Addr {
	at, _ := netip.ParseAddrPort(hostPort)
	return at.Addr().Unmap()
}
