package agent

import (
	"context"
	"net"
	"net/netip"

	"github.com/ganglion-mesh/ganglion/internal/network/kernel"
	"github.com/ganglion-mesh/ganglion/internal/seams"
)

// meshDialer returns the Network through which this agent calls mesh ports. port is its own mesh port.
func (c *Config) meshDialer(port int) seams.Network {
	advertised, err := netip.ParseAddr(c.Advertise)
	// Do not redirect connections for the advertised address to this host. An address that is not fixed may later belong to
	// another host.
	if err != nil || c.addressMayChange || c.seams().Network != nil {
		return c.network()
	}
	bind, _ := netip.ParseAddr(c.Bind)
	return selfDialer{c.network(), netip.AddrPortFrom(advertised, uint16(port)), bind}
}

// selfDialer reaches the agent's own mesh port locally. Behind 1:1 NAT, only other hosts reach the
// advertised address.
type selfDialer struct {
	seams.Network
	self netip.AddrPort
	bind netip.Addr
}

func (d selfDialer) Dial(ctx context.Context, addr string) (net.Conn, error) {
	if to, _ := netip.ParseAddrPort(addr); to == d.self {
		local := d.bind
		if !local.IsValid() || local.IsUnspecified() {
			local = kernel.LocalAddr(to.Addr())
		}
		addr = netip.AddrPortFrom(local, to.Port()).String()
	}
	return d.Network.Dial(ctx, addr)
}
