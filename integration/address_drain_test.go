package integration

import (
	"bytes"
	"fmt"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// unhurried are timers of leases that do not expire on a busy machine, so that an address
// moves only when it is released.
var unhurried = state.Timers{Hold: 20 * time.Second, Kill: 500 * time.Millisecond, Grace: 26 * time.Second}

// An IPv6 address is usable as soon as it is added, and neighbours are notified when it moves.
// During a freeze the holder keeps the address even after its incident ends, and no host
// claims it. A drained host releases the address, frozen or not, and another host claims it as
// soon as that is allowed.
func TestIPv6AddressIsHeldInAFreezeAndLeavesWithADrain(t *testing.T) {
	t.Parallel()
	m := startAddressMesh(t, netip.MustParsePrefix("fd88::200/64"), unhurried)
	holder := m.claimed()
	token := m.shown(holder)
	m.known(holder)
	m.all("up")

	first := m.Hosts[0]
	first.Must("freeze")
	awaitFrozen(t, true, m.Hosts[:3]...)
	begun := time.Now()
	m.link(holder, "down")
	rig.Await(t, func() error { return m.eyes.renewed(holder, begun) })
	if now := m.shown(holder); now != token {
		t.Errorf("in a freeze the token is %d, not %d", now, token)
	}
	first.Must("drain", "--detach", holder.Name)
	m.eyes.await(nil)
	before := m.eyes.with()
	time.Sleep(3 * time.Second) // several times as long as another needs to claim it
	if n := m.eyes.with() - before; n > 0 {
		t.Errorf("in a freeze it was claimed: seen %d times", n)
	}
	first.Must("thaw")
	lost := holder
	holder = m.moves("a thaw", lost)
	m.known(holder)

	first.Must("undrain", lost.Name)
	m.link(lost, "up")
	first.Must("drain", holder.Name)
	m.known(m.moves("its host is drained", holder))
}

// known checks that the address is usable on a host, and waits until the bystander's neighbour
// table points to that host.
func (m *addressMesh) known(to *rig.Host) {
	m.t.Helper()
	mac, flags := m.eyes.on(to)
	if flags&unix.IFA_F_TENTATIVE != 0 || flags&unix.IFA_F_NODAD == 0 {
		m.t.Errorf("the address on %s has flags %#x: tentative, or to be probed for", to.Name, flags)
	}
	waittest.Within(m.t, heardWithin, "the address answers", func() error {
		list, err := m.eyes.at[3].NeighList(0, netlink.FAMILY_V6)
		if err != nil {
			return err
		}
		for _, n := range list {
			if n.IP.Equal(m.eyes.addr) && bytes.Equal(n.HardwareAddr, mac) {
				return nil
			}
		}
		return fmt.Errorf("the bystander does not know the address at %s: %v", mac, list)
	})
}

// on returns the hardware address, and the flags of the address, of a host that has it.
func (e *eyes) on(h *rig.Host) (mac net.HardwareAddr, flags int) {
	e.t.Helper()
	for i, at := range e.at {
		if e.hosts[i] != h {
			continue
		}
		link, err := at.LinkByName("eth0")
		if err != nil {
			e.t.Fatal(err)
		}
		addrs, err := at.AddrList(link, netlink.FAMILY_ALL)
		if err != nil {
			e.t.Fatal(err)
		}
		for _, a := range addrs {
			if a.IP.Equal(e.addr) {
				return link.Attrs().HardwareAddr, a.Flags
			}
		}
	}
	e.t.Fatalf("%s does not have the address", h.Name)
	return nil, 0
}

// await waits until a host has the address; nil: until none has.
func (e *eyes) await(h *rig.Host) {
	e.t.Helper()
	rig.Await(e.t, func() error {
		if now := e.holder(); now != h {
			return fmt.Errorf("the address is on %s", nameOf(now))
		}
		return nil
	})
}

// with returns the number of samples in which exactly one host had the address.
func (e *eyes) with() int {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.some
}
