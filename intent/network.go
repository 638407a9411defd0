package intent

import "net/netip"

// The values of Run.Network.
const (
	NetworkHost = "host" // the copy uses the network of its host
	NetworkOwn  = "own"  // the copy has a network namespace and an address of its own
	NetworkNone = "none" // the copy has a network namespace with loopback alone
)

// OwnNetwork reports whether each copy has an address of its own.
func (r Run) OwnNetwork() bool { return r.Network == NetworkOwn }

// HostNetwork reports whether the copies use the network of their hosts.
func (r Run) HostNetwork() bool { return r.Network == "" || r.Network == NetworkHost }

// Published returns the address of the hosts at which the port is published. Its IP address is
// 0.0.0.0 for all addresses of a host. It is not valid if the port is not published.
func (p Port) Published() netip.AddrPort {
	at, err := netip.ParseAddrPort(p.Publish)
	if err != nil {
		at, _ = netip.ParseAddrPort("0.0.0.0:" + p.Publish)
	}
	return at
}
