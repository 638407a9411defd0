package link

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os/exec"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
)

// space is a network namespace without a name. One thread lives in it.
type space struct {
	t    *testing.T
	work chan func()
	fd   netns.NsHandle
}

func newSpace(t *testing.T) *space {
	tiertest.Slow(t, "changes the links of a real kernel")
	s := &space{t: t, work: make(chan func())}
	made := make(chan error)
	go func() {
		runtime.LockOSThread() // for good: the thread ends with the goroutine
		var err error
		s.fd, err = netns.New()
		if made <- err; err == nil {
			for f := range s.work {
				f()
			}
		}
	}()
	if err := <-made; err != nil {
		t.Skip("needs root and network namespaces:", err)
	}
	t.Cleanup(func() { close(s.work); s.fd.Close() })
	s.sh("ip link set lo up")
	return s
}

func (s *space) try(f func() error) error {
	done := make(chan error)
	s.work <- func() { done <- f() }
	return <-done
}

func (s *space) do(f func() error) {
	s.t.Helper()
	if err := s.try(f); err != nil {
		s.t.Fatal(err)
	}
}

func (s *space) sh(script string) string {
	s.t.Helper()
	var out string
	if err := s.try(func() (err error) { out, err = tiertest.Stdout(exec.Command("sh", "-ec", script)); return err }); err != nil {
		s.t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return out
}

// host is a namespace on a LAN, with its part of the network.
type host struct {
	*space
	Config
}

// newLAN returns a bridge and its hosts h1, h2, …, which share one Network.
func newLAN(t *testing.T, kind string, hosts int) (lan *space, list []*host) {
	lan = newSpace(t)
	lan.sh("ip link add br0 up type bridge")
	n := &names.Network{Range: netip.MustParsePrefix("10.198.0.0/16"), Link: kind, Port: 7949, MTU: 1420, Hosts: map[string]names.Peer{}}
	for i := 1; i <= hosts; i++ {
		h := &host{newSpace(t), Config{Network: n, Host: fmt.Sprint("h", i), Local: netip.AddrFrom4([4]byte{192, 0, 2, byte(i)})}}
		rand.Read(h.Key[:])
		n.Hosts[h.Host] = names.Peer{Block: n.Settings().Subnet(i + 1), Addr: h.Local, Key: h.Key.Public()}
		lan.do(func() error {
			return netlink.LinkAdd(&netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: h.Host}, PeerName: "eth0", PeerNamespace: netlink.NsFd(h.fd)})
		})
		lan.sh("ip link set " + h.Host + " up master br0")
		h.sh(fmt.Sprintf("ip link set eth0 addrgenmode none; ip link set eth0 up; ip addr add %s/24 dev eth0", h.Local))
		list = append(list, h)
	}
	return lan, list
}

// eachLink runs a test with VXLAN, and with WireGuard if the kernel has it, as under make qemu.
func eachLink(t *testing.T, test func(t *testing.T, kind string)) {
	t.Run(state.LinkVXLAN, func(t *testing.T) { test(t, state.LinkVXLAN) })
	if HasWireGuard() {
		t.Run(state.LinkWireGuard, func(t *testing.T) { test(t, state.LinkWireGuard) })
	}
}

func apply(hosts ...*host) {
	for _, h := range hosts {
		h.t.Helper()
		h.do(func() error { return Apply(h.Config) })
	}
}

const secret = "a text that the link carries"

// send sends one datagram to the gateway of another host, and returns an error unless it arrives
// from this host's gateway.
func (h *host) send(to *host) error {
	var in, out *net.UDPConn
	to.do(func() (err error) {
		in, err = net.ListenUDP("udp4", &net.UDPAddr{IP: to.self().Gateway().AsSlice()})
		return err
	})
	defer in.Close()
	if err := h.try(func() (err error) { out, err = net.DialUDP("udp4", nil, in.LocalAddr().(*net.UDPAddr)); return err }); err != nil {
		return err
	}
	defer out.Close()
	if _, err := out.Write([]byte(secret)); err != nil {
		return err
	}
	_ = in.SetReadDeadline(time.Now().Add(time.Second))
	_, from, err := in.ReadFromUDPAddrPort(make([]byte, 100))
	if err == nil && from.Addr() != h.self().Gateway() {
		err = fmt.Errorf("the datagram came from %s", from)
	}
	return err
}

func (h *host) reaches(to *host) {
	h.t.Helper()
	waittest.For(h.t, h.Host+" reaches "+to.Host, func() error { return h.send(to) })
}

const dump = "ip -o link | cut -d: -f2; ip -4 -o addr; ip -4 route show table all; ip rule"

func TestTunnelCarriesTrafficAndIsRepaired(t *testing.T) {
	eachLink(t, func(t *testing.T, kind string) {
		_, hosts := newLAN(t, kind, 3)
		h1, h2, h3 := hosts[0], hosts[1], hosts[2]
		clean := h1.sh(dump)
		apply(hosts...)
		h1.reaches(h2)
		h3.reaches(h1)
		h1.do(func() error { return CheckNoNetworkOverlap(h1.Network) })

		whole := h1.sh(dump)
		for _, damage := range []string{
			"ip link del gln-mesh", "ip link set gln-mesh down", "ip route flush proto 71", "ip addr del 10.198.1.1/32 dev lo",
			"ip neigh flush dev gln-mesh nud permanent", "ip link del gln-mesh; ip link add gln-mesh type bridge",
		} {
			h1.sh(damage)
			if apply(h1); h1.sh(dump) != whole {
				t.Fatalf("after %s:\n%s\nwant:\n%s", damage, h1.sh(dump), whole)
			}
			h1.reaches(h2)
		}

		h2.sh("ip addr flush dev eth0; ip addr add 192.0.2.22/24 dev eth0")
		moved := h2.self()
		moved.Addr = netip.MustParseAddr("192.0.2.22")
		h2.Local, h2.Network.Hosts["h2"], h2.Network.Port = moved.Addr, moved, 7950
		apply(hosts...)
		h1.reaches(h2)

		removed := h3.Config
		h1.Network = &names.Network{Range: removed.Network.Range, Link: kind, Port: 7950, MTU: 1420, Hosts: map[string]names.Peer{"h1": h1.self(), "h2": h2.self()}}
		apply(h1)
		if err := h1.send(h3); !errors.Is(err, unix.EHOSTUNREACH) {
			t.Errorf("a datagram to a removed host: %v", err)
		}
		if err := h3.send(h1); err == nil {
			t.Error("a removed host still reaches this one")
		}
		if left := h1.sh("bridge fdb show dev gln-mesh; ip neigh show dev gln-mesh"); strings.Contains(left, "192.0.2.3") || strings.Contains(left, "10.198.3.1") {
			t.Errorf("the removed host is left:\n%s", left)
		}

		if h1.do(Remove); h1.sh(dump) != clean {
			t.Errorf("after Remove:\n%s\nwant:\n%s", h1.sh(dump), clean)
		}
	})
}

// The agent applies the network every few seconds, and each change wakes it.
func TestSecondApplyChangesNothing(t *testing.T) {
	eachLink(t, func(t *testing.T, kind string) {
		_, hosts := newLAN(t, kind, 2)
		h := hosts[0]
		apply(h)
		var fd int
		h.do(func() (err error) {
			if fd, err = unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.NETLINK_ROUTE); err != nil {
				return err
			}
			const groups = unix.RTMGRP_IPV4_IFADDR | unix.RTMGRP_IPV4_ROUTE | unix.RTMGRP_IPV4_RULE | unix.RTMGRP_NEIGH | 1<<(unix.RTNLGRP_IPV4_NETCONF-1)
			return unix.Bind(fd, &unix.SockaddrNetlink{Family: unix.AF_NETLINK, Groups: groups})
		})
		defer unix.Close(fd)
		apply(h)
		if buf := make([]byte, 4096); !errors.Is(second(unix.Read(fd, buf)), unix.EAGAIN) {
			t.Errorf("the kernel reports a change of type %d", buf[4])
		}
	})
}

func second(_ int, err error) error { return err }

func TestOnlyWireGuardHidesThePayload(t *testing.T) {
	eachLink(t, func(t *testing.T, kind string) {
		lan, hosts := newLAN(t, kind, 2)
		var fd int
		lan.do(func() (err error) {
			fd, err = unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.ETH_P_ALL<<8)
			return err
		})
		defer unix.Close(fd)
		apply(hosts...)
		hosts[0].reaches(hosts[1])
		var wire []byte
		for buf := make([]byte, 2000); ; {
			n, err := unix.Read(fd, buf)
			if err != nil {
				break
			}
			wire = append(wire, buf[:n]...)
		}
		if !bytes.Contains(wire, []byte{7949 >> 8, 7949 & 0xff}) || bytes.Contains(wire, []byte(secret)) != (kind == state.LinkVXLAN) {
			t.Errorf("the LAN has seen %q", wire)
		}
	})
}

func TestSingleHostHasAGatewayAndNoTunnel(t *testing.T) {
	_, hosts := newLAN(t, state.LinkVXLAN, 1)
	h := hosts[0]
	h.sh("ip route add default via 192.0.2.9")
	apply(h)
	h.reaches(h)
	if got := h.sh("ip -o link; ip route get 10.198.7.7 2>&1 || true"); strings.Contains(got, "gln-mesh") || !strings.Contains(got, "No route to host") {
		t.Errorf("got:\n%s", got)
	}
	h.Network.Range = netip.MustParsePrefix("10.9.0.0/24")
	h.Network.Hosts["h1"] = names.Peer{Block: h.Network.Range}
	if apply(h); strings.Contains(h.sh(dump), "10.198.") {
		t.Errorf("the former range is left:\n%s", h.sh(dump))
	}
}

func TestMTUFollowsUplinkAndSetting(t *testing.T) {
	_, hosts := newLAN(t, state.LinkVXLAN, 2)
	h := hosts[0]
	for _, c := range []struct{ uplink, setting, want int }{{9000, 1420, 1420}, {1400, 1420, 1320}, {1400, 1200, 1200}, {1500, 1420, 1420}} {
		h.sh(fmt.Sprint("ip link set eth0 mtu ", c.uplink))
		h.Network.MTU = c.setting
		if apply(h); !strings.Contains(h.sh("ip link show gln-mesh"), fmt.Sprint(" mtu ", c.want, " ")) {
			t.Errorf("%+v: got %s", c, h.sh("ip link show gln-mesh"))
		}
	}
}

func TestTunnelSetupErrorNamesItsCause(t *testing.T) {
	_, hosts := newLAN(t, state.LinkVXLAN, 2)
	h := hosts[0]
	var taken *net.UDPConn
	h.do(func() (err error) { taken, err = net.ListenUDP("udp4", &net.UDPAddr{Port: 7949}); return err })
	defer taken.Close()
	if err := h.try(func() error { return Apply(h.Config) }); err == nil || !strings.Contains(err.Error(), "another program has UDP port 7949") {
		t.Errorf("with the port taken: %v", err)
	}
	h.reaches(h)
	if h.Network.Link = state.LinkWireGuard; !HasWireGuard() {
		if err := h.try(func() error { return Apply(h.Config) }); !errors.Is(err, ErrNoDriver) {
			t.Errorf("without WireGuard: %v", err)
		}
	}
}

func TestOverlapOfHostNetworksWithTheCopyAddressRangeIsDetected(t *testing.T) {
	_, hosts := newLAN(t, state.LinkVXLAN, 2)
	h := hosts[0]
	apply(h)
	h.sh("ip link add gln2 up type veth peer name other; ip addr add 10.198.1.1 peer 10.198.1.2 dev gln2; ip route add 10.0.0.0/8 via 192.0.2.9")
	check := func() error { return CheckNoNetworkOverlap(h.Network) }
	h.do(check)
	for _, use := range []string{"ip addr %s 10.198.200.1/24 dev eth0", "ip addr %s 10.1.1.1/8 dev eth0", "ip route %s 10.198.4.0/22 via 192.0.2.9"} {
		h.sh(fmt.Sprintf(use, "add"))
		if err := h.try(check); err == nil || !strings.Contains(err.Error(), "overlaps copy_range") {
			t.Errorf("%s: %v", use, err)
		}
		h.sh(fmt.Sprintf(use, "del"))
	}
	h.Network.Hosts["h9"] = names.Peer{Addr: netip.MustParseAddr("10.198.9.9")}
	if err := h.try(check); err == nil || !strings.Contains(err.Error(), "of host h9") {
		t.Errorf("a host in the range: %v", err)
	}
}

func TestProbeMeasuresThePathMTU(t *testing.T) {
	eachLink(t, func(t *testing.T, kind string) {
		lan, hosts := newLAN(t, kind, 2)
		from, to := hosts[0], hosts[1]
		apply(hosts...)
		from.reaches(to)
		expect := func(want ProbeResult) {
			t.Helper()
			waittest.For(t, "the outcome of a probe", func() error {
				var l *Listener
				to.do(func() (err error) { l, err = Listen(); return err })
				defer l.Close()
				from.do(func() error { return second(SendProbePackets(from.Local, to.self(), 7949, l.Nonce, true)) })
				ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
				defer cancel()
				if got := l.Await(ctx, 1420); got != want {
					return fmt.Errorf("got %+v, want %+v", got, want)
				}
				return nil
			})
		}
		expect(ProbeResult{Port: true, Largest: 1420})
		lan.sh("ip link set h1 mtu 1405") // the port drops larger packets silently
		expect(ProbeResult{Port: true, Largest: map[string]int{state.LinkVXLAN: 1350, state.LinkWireGuard: 1340}[kind]})
		lan.sh("ip link set h2 nomaster")
		expect(ProbeResult{})
	})
}
