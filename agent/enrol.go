package agent

import (
	"context"
	"fmt"
	"net"
	"net/netip"

	"github.com/ganglion-mesh/ganglion/agent/internal/host/address"
	"github.com/ganglion-mesh/ganglion/agent/internal/host/enrolment"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

// maxJoinAddrs bounds the addresses in a request to join.
const maxJoinAddrs = 64

// enrol exchanges a join token for an identity of the host that cfg describes.
func enrol(ctx context.Context, cfg *Config, key enrolment.HostKeyAndCSR, seeds []string, token string) (*trust.Identity, []string, error) {
	host := enrolment.Config{Host: cfg.Name, Key: key, Dialer: cfg.network(), DefaultPort: DefaultPorts().Mesh}
	host.Addrs, host.Advertise = cfg.addrsForJoinRequest()
	return enrolment.Enrol(ctx, host, seeds, token)
}

// newJoinPort builds the server that handles join requests from new hosts. If a new host cannot reach this host's advertised
// address, the server may switch to another one through addressUpdater.
func (m *meshMember) newJoinPort(addressUpdater *advertisedAddressUpdater) *enrolment.JoinServer {
	return enrolment.NewJoinServer(enrolment.JoinServerConfig{
		Listener: m.mux.Listener(trust.ALPNJoin), Self: m.self, Links: m.connections, Raft: m.raft, GossipPort: m.ports.Gossip, Logger: m.log,
		AddressMayChange: m.cfg.addressMayChange,
		SwitchAddress: func(ctx context.Context, addr netip.Addr, network netip.Prefix) error {
			if err := m.store.save(fileNetwork, network); err != nil {
				return err
			}
			return addressUpdater.switchTo(ctx, addr, network)
		},
	})
}

// addrsForJoinRequest returns the IP addresses that this host sends in the fields Addrs and Advertise of its trust.JoinRequest. addrs
// are the addresses of its interfaces. advertise is set only if the advertised address is fixed.
func (c *Config) addrsForJoinRequest() (addrs []netip.Addr, advertise netip.Addr) {
	if c.seams().Network != nil {
		return nil, advertise
	}
	if !c.addressMayChange {
		advertise = address.FromIP(net.ParseIP(c.Advertise))
	}
	found, _ := address.Interfaces() // on an error, no addresses are sent and the seed host skips its address check
	addrs = address.AddrsRankedAtLeast(found, address.RankBridge)
	return addrs[:min(len(addrs), maxJoinAddrs)], advertise
}

// alternativeSeedAddrs returns this host's addresses other than the advertised one, at which hosts may try to join it. It
// returns nil if the advertised address is fixed. The result is api.InitResponse.OtherSeeds.
func (c *Config) alternativeSeedAddrs(self *mesh.Self) (seeds []string) {
	if !c.addressMayChange {
		return nil
	}
	found, _ := address.Interfaces() // an error is harmless: hosts usually join through the advertised address
	for _, addr := range address.AddrsRankedAtLeast(found, address.RankPrivate) {
		if addr.String() != self.IP() {
			seeds = append(seeds, address.WithPort(addr.String(), self.Port))
		}
	}
	return seeds
}

// saveMeshNetwork records which local IP network leads to the mesh's existing members, so that this joining host advertises
// an address in that network. It saves nothing if the default choice of address is already right.
func (c *Config) saveMeshNetwork(st *store, memberAddrs []string) error {
	if !c.addressMayChange {
		return nil
	}
	found, err := address.Interfaces()
	if err != nil {
		return fmt.Errorf("list addresses: %w; set advertise", err)
	}
	var sources []net.IP
	for _, p := range memberAddrs {
		if at, err := netip.ParseAddrPort(p); err == nil {
			sources = append(sources, address.RouteSource(at.Addr()))
		}
	}
	if network := address.MeshNetwork(found, sources); network.IsValid() {
		return st.save(fileNetwork, network)
	}
	return st.remove(fileNetwork) // left by an interrupted join
}
