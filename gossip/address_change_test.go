package gossip

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"
)

// movable lets a host of the test mesh have other addresses of its network.
func (m *mesh) movable(h *host) {
	h.openTransport = func(ip string) (memberlist.NodeAwareTransport, error) {
		return m.net.Transport(h.cfg.Name, net.JoinHostPort(ip, "7946")), nil
	}
}

func (h *host) sees(name string) (out Member) {
	for _, m := range h.Members() {
		if m.Name == name {
			out = m
		}
	}
	return out
}

// All hosts learn the new address of a host within seconds. The host keeps its full member
// list meanwhile.
func TestAllHostsLearnANewAdvertisedAddress(t *testing.T) {
	inMesh(t, func(m *mesh) {
		hosts := m.five()
		pass(20 * time.Second)
		moved, rest := hosts[2], append(slices.Clone(hosts[:2]), hosts[3:]...)
		m.movable(moved)
		for _, ip := range []string{"10.0.0.33", "10.0.0.34", "10.0.0.3"} {
			moved.SetAdvertiseIP(ip)
			took := m.within(6*time.Second, "all know the new address", func() bool {
				if n := len(moved.names(StatusAlive)); n != 5 {
					t.Errorf("the host that moves sees %d hosts", n)
				}
				return !slices.ContainsFunc(hosts, func(h *host) bool { x := h.sees("h3"); return x.Addr != ip || x.Status != StatusAlive })
			})
			t.Logf("known at %s after %s", ip, took)
			pass(time.Minute)
			if !allSee(hosts, StatusAlive, "h1", "h2", "h3", "h4", "h5") {
				t.Errorf("a minute after the move to %s not all see all", ip)
			}
			for _, h := range hosts {
				if err := h.NameConflict(); err != nil {
					t.Errorf("%s: %v", h.cfg.Name, err)
				}
			}
		}
		if ip, port := moved.LocalAddr(); ip != "10.0.0.3" || port != 7946 || len(rest) != 4 {
			t.Errorf("it says that it is at %s:%d", ip, port)
		}
	})
}

// A host that was cut off before it got another address was failed meanwhile.
func TestAddressChangeAfterAPartition(t *testing.T) {
	for _, silence := range []time.Duration{3 * time.Second, 5 * time.Second, 8 * time.Second, time.Minute} {
		// Each round has its own network: a stopped host can still send its last packets.
		inMesh(t, func(m *mesh) {
			hosts := m.five()
			pass(10 * time.Second)
			m.net.Isolate("h3")
			pass(silence)
			m.movable(hosts[2])
			hosts[2].SetAdvertiseIP("10.0.0.33")
			m.net.Cut(nil)
			took := m.within(20*time.Second, "it is back", func() bool {
				return allSee(hosts, StatusAlive, "h1", "h2", "h3", "h4", "h5") && hosts[0].sees("h3").Addr == "10.0.0.33"
			})
			t.Logf("back %s after a silence of %s", took, silence)
		})
	}
}

// A clone takes the name and address of a machine that is cut off. The machine returns at
// another address. It must report a name conflict, and not mistake the clone for its own old
// entry.
func TestAddressChangeWhileACloneTakesTheOldAddress(t *testing.T) {
	inMesh(t, func(m *mesh) {
		hosts := m.five()
		m.net.Isolate("h3")
		pass(30 * time.Second)
		m.movable(hosts[2])
		hosts[2].SetAdvertiseIP("10.0.0.33")
		pass(5 * time.Second)
		cfg := m.config(3, 1)
		cfg.Transport = m.net.Transport("copy", addr(3))
		m.start(cfg)
		m.within(20*time.Second, "the mesh knows the copy", func() bool {
			for _, i := range []int{0, 1, 3, 4} {
				if h := hosts[i].sees("h3"); h.Status != StatusAlive || h.Addr != "10.0.0.3" {
					return false
				}
			}
			return true
		})
		m.net.Cut(nil)
		m.within(2*time.Minute, "the machine knows that its name is taken", func() bool {
			_, err := hosts[2].JoinState()
			c, ok := errors.AsType[*ConflictError](err)
			return ok && c.Refused && c.Addr == addr(3) && len(hosts[2].LastRefusedMemberList()) == 5
		})
	})
}

// A host whose mesh is gone knows its own new address at once.
func TestAddressChangeOfAnIsolatedHost(t *testing.T) {
	inMesh(t, func(m *mesh) {
		hosts := m.five()
		for _, h := range hosts[1:] {
			h.stop()
		}
		m.movable(hosts[0])
		hosts[0].SetAdvertiseIP("10.0.0.11")
		m.within(3*time.Second, "it knows its address", func() bool { return hosts[0].sees("h1").Addr == "10.0.0.11" })
		m.within(30*time.Second, "it knows that it is alone", func() bool { return len(hosts[0].names(StatusAlive)) == 1 })
	})
}

// The resolver is silent at first, and all hosts get other addresses at once. They
// find each other by the name of the first, which has no seed itself. They must not need the
// regular exchange, which meets the right host only by chance.
func TestHostsReconnectByDNSNameAfterAllAddressesChange(t *testing.T) {
	inMesh(t, func(m *mesh) {
		var first atomic.Pointer[netip.Addr] // of the name; nil: no answer
		var hosts []*host
		for i := 1; i <= 5; i++ {
			cfg := m.config(i)
			cfg.Timing.PushPullInterval = 24 * time.Hour
			if i > 1 {
				cfg.Seeds = []string{"first.example"}
			}
			p, err := New(cfg)
			if err != nil {
				t.Fatal(err)
			}
			p.lookup = func(ctx context.Context, _, name string) ([]netip.Addr, error) {
				if a := first.Load(); a != nil && name == "first.example" {
					return []netip.Addr{*a}, nil
				}
				<-ctx.Done()
				return nil, ctx.Err()
			}
			h := runPool(t, p)
			m.hosts, hosts = append(m.hosts, h), append(hosts, h)
			m.movable(h)
		}
		pass(10 * time.Minute)
		if len(hosts[1].names(StatusAlive)) != 1 {
			t.Error("joined though no name was resolved")
		}
		all := func() bool { return allSee(hosts, StatusAlive, "h1", "h2", "h3", "h4", "h5") }
		first.Store(new(netip.MustParseAddr("10.0.0.1")))
		m.within(30*time.Second, "all have joined the first", func() bool { return len(hosts[0].names(StatusAlive)) == 5 })
		pass(30 * time.Second)
		for n := range 10 { // in about one move of ten, a host learns an old address from another
			network := fmt.Sprintf("10.%d.0.", n+1)
			ip := netip.MustParseAddr(network + "1")
			for i, h := range hosts {
				h.SetAdvertiseIP(fmt.Sprintf("%s%d", network, i+1))
			}
			first.Store(&ip)
			took := m.within(30*time.Second, "they find each other in "+network, func() bool {
				return all() && !slices.ContainsFunc(hosts, func(h *host) bool { return h.sees("h1").Addr != ip.String() })
			})
			t.Logf("all see all in %s after %s", network, took)
			pass(30 * time.Second)
			if !all() {
				t.Errorf("30 s later not all see all in %s", network)
			}
		}
	})
}
