package names

import (
	"maps"
	"math"
	"net/netip"

	"github.com/ganglion-mesh/ganglion/consensus/state"
)

// Network describes the addresses of copies that have a network of their own, and the link that
// carries their traffic between hosts.
type Network struct {
	Range netip.Prefix    `json:"range"`
	Link  string          `json:"link,omitempty"` // tunnel type between hosts, WireGuard or VXLAN; empty until one is first needed
	Port  int             `json:"port,omitempty"` // UDP port of the link
	MTU   int             `json:"mtu,omitempty"`  // upper bound for the MTU of each host's link
	Hosts map[string]Peer `json:"hosts,omitempty"`
	// Generation counts the rotations of the gossip key. Each rotation makes the hosts replace their WireGuard keys too.
	Generation uint64 `json:"generation,omitempty"`
}

// Peer is one host's part of the Network.
type Peer struct {
	Block netip.Prefix `json:"block"`         // subnet from which the host's copies get their addresses
	Addr  netip.Addr   `json:"addr,omitzero"` // address of the host's end of the link
	Key   string       `json:"key,omitempty"` // its public key for WireGuard, in base64
}

// Gateway returns the host's own address in its block, which is the gateway of its copies.
func (p Peer) Gateway() netip.Addr { return p.Block.Addr().Next() }

// PublicSource returns the source that a host gives to the connections of public clients, when it forwards them to a copy on
// another host. It is the last address of the block, which no copy gets.
func (p Peer) PublicSource() netip.Addr {
	addr := p.Block.Addr().As4()
	addr[3] = math.MaxUint8
	return netip.AddrFrom4(addr)
}

// Resolver returns the address to which the host's copies send their DNS queries, at port 53. It is the first address of the
// host's subnet, and is not assigned to any interface.
func (p Peer) Resolver() netip.Addr { return p.Block.Addr() }

// Equal reports whether n and o are the same. Either may be nil.
func (n *Network) Equal(o *Network) bool {
	if n == o || n == nil || o == nil {
		return n == o
	}
	return n.Range == o.Range && n.Link == o.Link && n.Port == o.Port && n.MTU == o.MTU && n.Generation == o.Generation && maps.Equal(n.Hosts, o.Hosts)
}

// Peer returns a host of the network. n may be nil.
func (n *Network) Peer(host string) (Peer, bool) {
	if n == nil {
		return Peer{}, false
	}
	p, ok := n.Hosts[host]
	return p, ok
}

// Linked reports whether enough is known about a host to open a tunnel to it: its address and, for WireGuard, its public
// key.
func (n *Network) Linked(p Peer) bool {
	return p.Addr.IsValid() && (n.Link == state.LinkVXLAN || n.Link == state.LinkWireGuard && p.Key != "")
}

// Settings returns the mesh settings from which n was built.
func (n *Network) Settings() state.NetworkSettings {
	return state.NetworkSettings{Range: n.Range.String(), Link: n.Link, Port: n.Port, MTU: n.MTU}
}

// buildNetwork describes the overlay network between the hosts, or returns nil if no app needs it. If a host has not
// reported, its address is taken from the previous result.
func buildNetwork(state *state.State, reports map[string]Reported, previous *Network) *Network {
	if !state.NetworkInUse() {
		return nil
	}
	settings := state.Network()
	n := &Network{Range: settings.Prefix(), Link: settings.Link, Port: settings.Port, MTU: settings.MTU, Hosts: map[string]Peer{}}
	n.Generation = state.Trust().Rotation.Generation()

	for h := range state.EachHost() {
		if h.Block == 0 {
			continue
		}
		p := Peer{Block: settings.Subnet(h.Block), Key: h.LinkKey}
		if r, ok := reports[h.Name]; ok && r.Addr.Is4() {
			p.Addr = r.Addr
		} else if old, _ := previous.Peer(h.Name); !ok && old.Block == p.Block {
			p.Addr = old.Addr
		}
		n.Hosts[h.Name] = p
	}
	return n
}
