package floating

import (
	"net"
	"os"
	"runtime"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/network/floating/vip"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// A network manager may remove the host's address and add it again. The floating address becomes the primary one meanwhile,
// by promotion or by a renewal. The host must return to sending from its own address, and must never lose that.
func TestHostsOwnIPBecomesPrimaryAgainAheadOfTheFloatingIP(t *testing.T) {
	const setting = "/proc/sys/net/ipv4/conf/eth0/promote_secondaries"
	for _, next := range []struct {
		name  string
		do    func(*host)
		holds bool
	}{
		{"check", func(h *host) { h.ScheduleInterfaceCheck(); h.Reconcile() }, true},
		{"renewal", func(h *host) { h.now += s; h.renew() }, true},
		{"release", func(h *host) { h.grant(0); h.Reconcile() }, false},
	} {
		for _, promote := range []string{"0", "1"} {
			t.Run(next.name+" with promote_secondaries="+promote, func(t *testing.T) {
				eth0 := enterNewNetwork(t)
				mustSucceed(t, os.WriteFile(setting, []byte(promote), 0))
				own := &netlink.Addr{IPNet: &net.IPNet{IP: net.IPv4(10, 0, 0, 1), Mask: net.CIDRMask(24, 32)}}
				mustSucceed(t, netlink.AddrAdd(eth0, own))
				h := newHost(t)
				h.claim(7)
				h.cfg.Kernel, h.network.kernel = vip.AddressManager{}, vip.AddressManager{}

				mustSucceed(t, netlink.AddrDel(eth0, own))
				h.now += s
				h.renew()
				mustSucceed(t, netlink.AddrAdd(eth0, own))
				mustSucceed(t, netlink.RouteAdd(&netlink.Route{Gw: net.IPv4(10, 0, 0, 254)}))
				next.do(h)

				routes, err := netlink.RouteGet(net.IPv4(192, 0, 2, 1))
				if err != nil || !routes[0].Src.Equal(own.IP) {
					t.Errorf("want a route from %s, got %v, %v", own.IP, routes, err)
				}
				if holds := !h.network.isAbsent(&heldAddress{Address: shared}); holds != next.holds {
					t.Errorf("the floating address is on the interface: %t", holds)
				}
				if now, _ := os.ReadFile(setting); string(now) != promote+"\n" {
					t.Errorf("promote_secondaries is left at %q", now)
				}
			})
		}
	}
}

// enterNewNetwork moves the test's goroutine into a new network namespace, and returns its interface eth0.
func enterNewNetwork(t *testing.T) netlink.Link {
	tiertest.Heavy(t, "makes a network namespace")
	runtime.LockOSThread() // never unlocked, so the thread ends with the test
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		t.Skipf("needs a network namespace: %v", err)
	}
	mustSucceed(t, os.WriteFile("/proc/sys/net/ipv4/conf/all/promote_secondaries", []byte("0"), 0))
	eth0 := &netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: "eth0"}, PeerName: "peer"}
	mustSucceed(t, netlink.LinkAdd(eth0))
	mustSucceed(t, netlink.LinkSetUp(eth0))
	return eth0
}

func mustSucceed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
