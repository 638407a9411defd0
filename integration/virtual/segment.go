package virtual

import (
	"errors"
	"fmt"
	"net/netip"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/network/floating/vip"
)

// segment holds the interfaces of the hosts that are switched on, for the addresses that they
// claim. The zero value is ready.
type segment struct {
	mu    sync.Mutex
	hosts map[string]*interfaces
	twice []string
}

// interfaces are those of one kernel: eth0, with the host's own address. segment.mu guards them.
type interfaces struct {
	segment *segment
	host    string
	own     []netip.Prefix
	claimed map[netip.Prefix]time.Time // when the kernel removes each
	busy    bool
}

func (s *segment) plug(h *Host) *interfaces {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.hosts == nil {
		s.hosts = map[string]*interfaces{}
	}
	own := netip.PrefixFrom(netip.MustParseAddr(h.Addr), 16)
	s.hosts[h.Name] = &interfaces{segment: s, host: h.Name, own: []netip.Prefix{own}, claimed: map[netip.Prefix]time.Time{}}
	return s.hosts[h.Name]
}

func (s *segment) unplug(host string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.hosts, host)
}

// conflicts describes each time that a host added an address which another one had.
func (s *segment) conflicts() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.twice
}

// Holder returns the host whose kernel has a claimed address, or nil.
func (m *Mesh) Holder(a netip.Prefix) *Host {
	m.segment.mu.Lock()
	defer m.segment.mu.Unlock()
	for name, i := range m.segment.hosts {
		if time.Now().Before(i.claimed[a]) {
			return m.Host(name)
		}
	}
	return nil
}

// SetAddresses replaces the addresses that eth0 has by itself, until the next boot. The host stays
// reachable.
func (h *Host) SetAddresses(own ...netip.Prefix) {
	h.mesh.segment.mu.Lock()
	defer h.mesh.segment.mu.Unlock()
	h.links.own = own
}

// SetBusy sets whether requests to the host's claimed addresses are open.
func (h *Host) SetBusy(busy bool) {
	h.mesh.segment.mu.Lock()
	defer h.mesh.segment.mu.Unlock()
	h.links.busy = busy
}

// lifeInterfaces is the floating.Kernel of one run of an agent. A killed agent changes nothing.
type lifeInterfaces struct {
	*interfaces
	gone <-chan struct{}
}

// List implements floating.Kernel.
func (l lifeInterfaces) List() (list []vip.InterfaceAddress, err error) {
	l.segment.mu.Lock()
	defer l.segment.mu.Unlock()
	for _, a := range l.own {
		list = append(list, vip.InterfaceAddress{Device: "eth0", Address: a})
	}
	for a, until := range l.claimed {
		if time.Now().Before(until) {
			list = append(list, vip.InterfaceAddress{Device: "eth0", Address: a})
		}
	}
	return list, nil
}

// Put implements floating.Kernel. The kernel removes the address as late as it may.
func (l lifeInterfaces) Put(_ string, a netip.Prefix, life time.Duration) error {
	return l.change(func() {
		for name, other := range l.segment.hosts {
			if other != l.interfaces && time.Now().Before(other.claimed[a]) {
				l.segment.twice = append(l.segment.twice, fmt.Sprintf("%s added %s, which %s had", l.host, a, name))
			}
		}
		l.claimed[a] = time.Now().Add(life + vip.MaxExpiryDelay)
	})
}

// Remove implements floating.Kernel.
func (l lifeInterfaces) Remove(_ string, a netip.Prefix) error {
	return l.change(func() { delete(l.claimed, a) })
}

func (l lifeInterfaces) change(do func()) error {
	l.segment.mu.Lock()
	defer l.segment.mu.Unlock()
	select {
	case <-l.gone:
		return errors.New("the agent was killed")
	default:
		do()
		return nil
	}
}

// Announce implements floating.Kernel.
func (lifeInterfaces) Announce(string, netip.Addr) error { return nil }

// Busy implements floating.Kernel.
func (l lifeInterfaces) Busy(netip.Addr) bool {
	l.segment.mu.Lock()
	defer l.segment.mu.Unlock()
	return l.busy
}
