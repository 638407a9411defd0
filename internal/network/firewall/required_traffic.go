package firewall

import (
	"net/netip"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
	"github.com/ganglion-mesh/ganglion/internal/workload/netns"
)

// linkPattern matches the names of the copies' interfaces and of the link between hosts, in the syntax of iptables and
// firewalld.
const linkPattern = netns.LinkPrefix + "+"

// maxSources is the largest number of other hosts for which each host gets a firewall rule of its own.
const maxSources = 16

// RequiredTraffic describes the traffic that the firewalls of a host must pass.
type RequiredTraffic struct {
	Range netip.Prefix // the address range of all copies in the mesh
	Port  int          // UDP port of the link; 0: there is no link
	Peers []netip.Addr // sorted addresses of the other hosts on the overlay link; not empty if Port is set
	// Signed is set if the link authenticates its packets. Its port is then opened to all sources, because a host with
	// several addresses may send from any of them.
	Signed bool
}

// RequiredTrafficFor returns the traffic that the firewalls of the named host must pass for network n.
func RequiredTrafficFor(n *names.Network, host string) RequiredTraffic {
	need := RequiredTraffic{Range: n.Range}
	if n.Link == "" {
		return need
	}
	for name, p := range n.Hosts {
		if name != host && p.Addr.Is4() {
			need.Peers, need.Port, need.Signed = append(need.Peers, p.Addr), n.Port, n.Link == state.LinkWireGuard
		}
	}
	slices.SortFunc(need.Peers, netip.Addr.Compare)
	need.Peers = slices.Compact(need.Peers)
	return need
}

// sourcePrefixFor returns the source prefix of the rule that opens the link's port for the other host at address peer.
func (t RequiredTraffic) sourcePrefixFor(peer netip.Addr) netip.Prefix {
	if t.Signed || len(t.Peers) > maxSources {
		return t.prefixCoveringPeers()
	}
	return netip.PrefixFrom(peer, peer.BitLen())
}

// sourcePrefixes returns the distinct source prefixes that must be allowed to reach the overlay tunnel's UDP port.
func (t RequiredTraffic) sourcePrefixes() (out []netip.Prefix) {
	for _, peer := range t.Peers {
		out = append(out, t.sourcePrefixFor(peer))
	}
	return slices.Compact(out)
}

// prefixCoveringPeers returns the smallest prefix that contains all addresses from which the other hosts may send.
func (t RequiredTraffic) prefixCoveringPeers() netip.Prefix {
	for bits := t.Peers[0].BitLen(); ; bits-- {
		if p, _ := t.Peers[0].Prefix(bits); bits == 0 || !t.Signed && p.Contains(t.Peers[len(t.Peers)-1]) {
			return p
		}
	}
}
