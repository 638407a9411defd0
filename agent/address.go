package agent

import (
	"context"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/internal/host/address"
	"github.com/ganglion-mesh/ganglion/agent/internal/reflexer"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/network/floating/vip"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

const (
	// goneAfter is how long the advertised address must be missing before it counts as gone. The delay rides out a flapping
	// link. replacedAfter applies instead if the same interface already has a new address, as after a DHCP change. It is
	// shorter so that the new address is announced before other hosts declare this one lost, which takes 5 s.
	goneAfter     = 3 * time.Second
	replacedAfter = time.Second
	// pollInterval is how often the interfaces are read without a notification from the kernel.
	pollInterval = time.Minute
	// coalesceDelay is how long to wait after an address change, so that a burst of changes is handled once.
	coalesceDelay = 100 * time.Millisecond
)

// addressWatch chooses the advertised address from this host's interfaces. It does no I/O.
type addressWatch struct {
	ip            net.IP
	mayChange     bool      // whether the agent may advertise another address in place of ip
	everPresent   bool      // the host has had ip at some time since the agent started; never true behind NAT
	lastInterface string    // name of the interface on which the advertised address was last seen
	missingSince  time.Time // when ip went missing; zero while it is present
	gone          bool      // ip is missing and has no replacement
}

// observeInterfaces takes the current interfaces. It returns the new address to advertise, nil if
// unchanged, and the longest time until the next call.
func (w *addressWatch) observeInterfaces(interfaces []address.Interface, now time.Time) (next net.IP, recheckAfter time.Duration) {
	present, rank := false, address.RankNone
	for _, i := range interfaces {
		if slices.ContainsFunc(i.Addrs, w.ip.Equal) {
			present, rank, w.lastInterface = true, max(rank, i.Rank(w.ip)), i.Name
		}
	}

	// Keep the advertised address while an interface has it. The exception is an address on a bridge, which may be replaced
	// by a better one. Also keep an address that no interface ever had, as behind NAT.
	best, bestRank := address.Best(interfaces)
	if present && (!w.mayChange || rank > address.RankBridge || bestRank <= address.RankBridge) || !present && !w.everPresent {
		w.everPresent, w.missingSince, w.gone = w.everPresent || present, time.Time{}, false
		return nil, pollInterval
	}

	if w.missingSince.IsZero() {
		w.missingSince = now
	}
	grace := goneAfter
	if !present && w.mayChange && w.isOnLastUsedInterface(interfaces, best) {
		grace = replacedAfter
	}
	if left := grace - now.Sub(w.missingSince); left > 0 {
		return nil, left
	}

	if !w.mayChange || best == nil {
		w.gone = true
		return nil, pollInterval
	}
	w.ip, w.everPresent, w.missingSince, w.gone = best, true, time.Time{}, false
	return best, pollInterval
}

// isOnLastUsedInterface reports whether ip is on the interface that last had the advertised address.
func (w *addressWatch) isOnLastUsedInterface(interfaces []address.Interface, ip net.IP) bool {
	return slices.ContainsFunc(interfaces, func(i address.Interface) bool {
		return i.Name == w.lastInterface && slices.ContainsFunc(i.Addrs, ip.Equal)
	})
}

// advertisedAddressUpdater updates the advertised address when the host's IP address changes.
type advertisedAddressUpdater struct {
	self     *mesh.Self
	cfg      *Config
	warnings *mesh.HostWarnings
	reflexes *reflexer.Runtime
	log      *slog.Logger

	moveTo func(ip string)

	network  netip.Prefix // preferred network for the advertised address (see fileNetwork); used only by run
	requests chan *addressSwitchRequest
}

// addressSwitchRequest carries the arguments of switchTo to the updater's goroutine.
type addressSwitchRequest struct {
	addr    netip.Addr
	network netip.Prefix
	done    chan struct{}
}

// switchTo changes the advertised address to addr. Later automatic changes prefer addresses in the given network. It returns
// once the new address is advertised or ctx has ended.
func (u *advertisedAddressUpdater) switchTo(ctx context.Context, addr netip.Addr, network netip.Prefix) error {
	s := &addressSwitchRequest{addr: addr, network: network, done: make(chan struct{})}
	select {
	case u.requests <- s:
		<-s.done
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// run advertises another address when the current one leaves this host's interfaces, until ctx ends.
func (u *advertisedAddressUpdater) run(ctx context.Context) error {
	if u.cfg.seams().Network != nil {
		return waitForContextEnd(ctx) // the addresses of a simulated network are on no interface
	}

	changed := make(chan struct{}, 1)
	var watching sync.WaitGroup
	defer watching.Wait()
	watching.Go(func() {
		if err := (vip.AddressManager{}).Watch(ctx, func() { wakeup.Send(changed); u.reflexes.Addresses().ScheduleInterfaceCheck() }); err != nil {
			u.log.Warn("cannot watch addresses; polling every minute instead", "error", err)
		}
	})

	w := addressWatch{ip: net.ParseIP(u.self.IP()), mayChange: u.cfg.addressMayChange, everPresent: u.cfg.addressMayChange}
	for {
		recheckAfter := pollInterval
		if found, err := address.Interfaces(); err != nil {
			u.log.Warn("list the addresses of this host", "error", err)
		} else {
			var next net.IP
			next, recheckAfter = w.observeInterfaces(address.RestrictToNetwork(u.withoutFloatingAddresses(found), u.network), time.Now())
			if next != nil {
				u.moveTo(next.String())
			}
		}
		u.updateMissingIPWarning(&w)

		timer := time.NewTimer(recheckAfter)
		select {
		case <-ctx.Done():
		case <-timer.C:
		case s := <-u.requests:
			u.network, w.ip = s.network, s.addr.AsSlice()
			u.moveTo(s.addr.String())
			close(s.done)
		case <-changed:
			sleep.For(ctx, coalesceDelay)
		}
		timer.Stop()
		if ctx.Err() != nil {
			return nil
		}
	}
}

// updateMissingIPWarning shows a warning in this host's status while its advertised IP address is on none of its interfaces.
// Otherwise it clears the warning.
func (u *advertisedAddressUpdater) updateMissingIPWarning(w *addressWatch) {
	switch {
	case !w.gone:
		u.warnings.Set(troubles.HostNetwork, "address", "")
	case w.mayChange:
		u.warnings.Set(troubles.HostNetwork, "address", "its address "+w.ip.String()+" is gone and it has no other; connect it to a network")
	default:
		u.warnings.Set(troubles.HostNetwork, "address", "advertise or bind is "+w.ip.String()+
			", which this host no longer has; set advertise to another address or remove it, then restart the agent")
	}
}

// withoutFloatingAddresses strips floating IP addresses from the given interfaces, in place. A floating address moves
// between hosts on failover, so it must not be advertised as this host's own.
func (u *advertisedAddressUpdater) withoutFloatingAddresses(interfaces []address.Interface) []address.Interface {
	for i := range interfaces {
		interfaces[i].Addrs = slices.DeleteFunc(interfaces[i].Addrs, func(ip net.IP) bool {
			a, ok := netip.AddrFromSlice(ip)
			return ok && u.reflexes.Addresses().Has(a.Unmap())
		})
	}
	return interfaces
}

// findAdvertiseIP returns the IP address to advertise. Unless the address is fixed, it chooses one again, because the host's
// addresses may have changed since the agent was configured.
func (c *Config) findAdvertiseIP(network netip.Prefix) string {
	if c.addressMayChange {
		if ip, err := address.Choose(c.Bind, network); err == nil {
			return ip
		}
	}
	return c.Advertise
}
