package kernel

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"go.uber.org/goleak"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
)

const insideVariable = "GANGLION_TEST_OWN_NETWORK"

// TestMain runs the tests in a network namespace of their own, where it may.
func TestMain(m *testing.M) {
	if tiertest.Full && os.Getenv(insideVariable) == "" && os.Getuid() == 0 {
		cmd := exec.Command("/proc/self/exe", os.Args[1:]...)
		cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), insideVariable+"=1"), os.Stdout, os.Stderr
		cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET, Pdeathsig: syscall.SIGKILL}
		if cmd.Run(); cmd.ProcessState != nil {
			os.Exit(cmd.ProcessState.ExitCode())
		}
	}
	goleak.VerifyTestMain(m)
}

// host is the network namespace of the tests, with a Balancer.
type host struct {
	testing.TB
	*Balancer
	self    netip.Addr
	prefix  netip.Prefix
	changed chan struct{}
}

func (h *host) sh(script string) string {
	h.Helper()
	out, err := exec.Command("sh", "-ec", script).CombinedOutput()
	if err != nil {
		h.Fatalf("%s: %v\n%s", script, err, out)
	}
	return string(out)
}

func newHost(t testing.TB, self, prefix string) *host {
	tiertest.Slow(t, "changes the rules of a real kernel")
	if _, err := exec.LookPath("nft"); err != nil || os.Getenv(insideVariable) == "" {
		t.Skip("needs root, network namespaces and the nft command")
	}
	h := &host{TB: t, self: netip.MustParseAddr(self), prefix: netip.MustParsePrefix(prefix), changed: make(chan struct{}, 1)}
	h.sh("ip link set lo up; ip link add eth0 type veth peer name eth1; ip link set eth0 up; " +
		"ip link set eth1 up; ip addr add 10.77.0.1/24 dev eth0; ip addr add fd77::1/64 dev eth0 nodad")
	// The kernel adds the local route of an IPv6 address in the background.
	waittest.For(t, "the local route", waittest.True(func() bool { return strings.Contains(h.sh("ip -6 route show table local"), "fd77::1") }))

	var err error
	if h.Balancer, err = Open(); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var watching sync.WaitGroup
	watching.Go(func() {
		if err := h.Watch(ctx, func() {
			select {
			case h.changed <- struct{}{}:
			default:
			}
		}); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(func() {
		cancel()
		watching.Wait()
		if err := h.Remove(); err != nil {
			t.Error(err)
		}
		h.Close()
		if left := h.sh("nft list tables; ip route show table all; ip rule; ip -6 rule"); strings.Contains(left, tableName) ||
			strings.Contains(left, fmt.Sprint("proto ", routeProtocol)) {
			t.Errorf("left after Remove:\n%s", left)
		}
		if left := h.sh("ip rule; ip -6 rule"); strings.Contains(left, " to ") || strings.Contains(left, "fwmark") {
			t.Errorf("left after Remove:\n%s", left)
		}
		h.sh("ip link del eth0; nft flush ruleset")
		if err := netlink.ConntrackTableFlush(netlink.ConntrackTable); err != nil { // the next test has the same namespace
			t.Error(err)
		}
	})
	return h
}

func bothFamilies(t *testing.T, f func(t *testing.T, h *host)) {
	t.Run("IPv4", func(t *testing.T) { f(t, newHost(t, "10.77.0.1", "198.19.0.0/17")) })
	t.Run("IPv6", func(t *testing.T) { f(t, newHost(t, "fd77::1", "fd19::/64")) })
}

// copyOf starts a copy that answers each line or datagram with its name.
func (h *host) copyOf(name string) netip.AddrPort {
	var tcp net.Listener
	var udp net.PacketConn
	for err := errors.ErrUnsupported; err != nil; udp, err = net.ListenPacket("udp", tcp.Addr().String()) {
		if tcp != nil {
			tcp.Close()
		}
		if tcp, err = net.Listen("tcp", netip.AddrPortFrom(h.self, 0).String()); err != nil {
			h.Fatal(err)
		}
	}
	h.Cleanup(func() { tcp.Close(); udp.Close() })
	go func() {
		for conn, err := tcp.Accept(); err == nil; conn, err = tcp.Accept() {
			h.Cleanup(func() { conn.Close() })
			go func() {
				for lines := bufio.NewScanner(conn); lines.Scan(); {
					fmt.Fprint(conn, name)
				}
			}()
		}
	}()
	go func() {
		buf := make([]byte, 16)
		for _, from, err := udp.ReadFrom(buf); err == nil; _, from, err = udp.ReadFrom(buf) {
			udp.WriteTo([]byte(name), from)
		}
	}()
	return netip.MustParseAddrPort(tcp.Addr().String())
}

// service is the app in a slot, with port 80 for TCP and UDP.
func (h *host) service(slot int, backends ...netip.AddrPort) names.Service {
	p := names.Port{ServicePort: topology.ServicePort{Name: "http", Number: 80, Protocol: intent.ProtocolBoth}}
	for _, b := range backends {
		p.Backends = append(p.Backends, names.Backend{Addr: b})
	}
	return names.Service{App: fmt.Sprintf("%05d", slot), Addr: state.ServiceAddr(h.prefix, slot), Ports: []names.Port{p}}
}

func (h *host) apply(services ...names.Service) (view names.View, replaced bool) {
	h.Helper()
	view = names.View{Range: h.prefix, Services: services}
	replaced, err := h.Apply(view, h.self)
	if err != nil {
		h.Fatal(err)
	}
	return view, replaced
}

func (h *host) dial(network string, slot int) (net.Conn, error) {
	conn, err := net.DialTimeout(network, netip.AddrPortFrom(state.ServiceAddr(h.prefix, slot), 80).String(), 20*time.Second)
	if err == nil {
		h.Cleanup(func() { conn.Close() })
		conn.SetDeadline(time.Now().Add(20 * time.Second))
	}
	return conn, err
}

// ask returns the name of the copy that answers, or the error.
func ask(conn net.Conn, err error) string {
	buf, n := make([]byte, 16), 0
	if err == nil {
		_, err = fmt.Fprintln(conn)
	}
	if err == nil {
		n, err = conn.Read(buf)
	}
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		return errno.Error()
	}
	return cmp.Or(string(buf[:n]), fmt.Sprint(err))
}

func TestBalancesConnectionsAndRejectsWithoutBackends(t *testing.T) {
	bothFamilies(t, func(t *testing.T, h *host) {
		a, b := h.copyOf("a"), h.copyOf("b")
		h.apply(h.service(1, a, b), h.service(2), h.service(3, a))
		for _, network := range []string{"tcp", "udp"} {
			seen := map[string]int{}
			for range 100 {
				seen[ask(h.dial(network, 1))]++
			}
			if len(seen) != 2 || seen["a"] < 20 || seen["b"] < 20 {
				t.Errorf("%s: %v", network, seen)
			}
		}
		if got := ask(h.dial("tcp", 2)) + ", " + ask(h.dial("udp", 2)); got != "connection refused, operation not permitted" {
			t.Errorf("without a copy: %s", got)
		}
		moved := h.service(3, b) // the slot of a deleted app goes to another
		moved.App = "other"
		if _, replaced := h.apply(h.service(2, b), moved); replaced {
			t.Error("a change has replaced the whole table")
		}
		if got := ask(h.dial("tcp", 1)) + ask(h.dial("tcp", 2)) + ask(h.dial("tcp", 3)); got != "connection refusedbb" {
			t.Errorf("after a change: %s", got)
		}
	})
}

// The table does not change here, as in a mesh without a quorum.
func TestAConnectionToADeadCopyIsBalancedAgain(t *testing.T) {
	bothFamilies(t, func(t *testing.T, h *host) {
		a := h.copyOf("a")
		h.apply(h.service(1, append(slices.Repeat([]netip.AddrPort{a}, 9), netip.AddrPortFrom(h.self, 1))...))
		var clients sync.WaitGroup
		for range 100 {
			clients.Go(func() {
				if got := ask(h.dial("tcp", 1)); got != "a" {
					t.Error(got)
				}
			})
		}
		clients.Wait()
	})
}

func TestStaleConntrackFlowsAreClosed(t *testing.T) {
	bothFamilies(t, func(t *testing.T, h *host) {
		a, b := h.copyOf("a"), h.copyOf("b")
		h.apply(h.service(1, a), h.service(2, a))
		tcp, _ := h.dial("tcp", 1)
		udp, _ := h.dial("udp", 1)
		other, _ := h.dial("tcp", 2)
		direct, _ := net.Dial("tcp", a.String())
		defer direct.Close()
		all := func() string { return ask(tcp, nil) + ask(udp, nil) + ask(other, nil) + ask(direct, nil) }
		all()
		view, _ := h.apply(h.service(1, b), h.service(2, a))
		if got := all(); got != "aaaa" {
			t.Fatalf("before a sweep: %s", got)
		}
		if left, err := EndFlows(view, nil); err != nil || len(left) != 1 || left[0] != h.self || all() != "abaa" {
			t.Fatalf("the host lives: %s, left %v, %v", all(), left, err)
		}
		if _, err := EndFlows(view, []netip.Addr{h.self}); err != nil {
			t.Fatal(err)
		}
		if _, err := tcp.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNABORTED) || ask(other, nil)+ask(direct, nil) != "aa" {
			t.Errorf("the host is dead: a reader gets %v", err)
		}
	})
}

func TestExternalRulesetChangesAreRepaired(t *testing.T) {
	bothFamilies(t, func(t *testing.T, h *host) {
		services := []names.Service{h.service(1, h.copyOf("a"), h.copyOf("a")), h.service(2)}
		h.apply(services...)
		family := map[bool]string{true: "ip", false: "ip6"}[h.self.Is4()]
		for script, damages := range map[string]bool{
			"nft add table inet other":                          false,
			"nft flush ruleset":                                 true,
			"nft flush chain " + family + " ganglion app-00001": true,
			// An administrator saves the ruleset, and the host loads it again.
			`saved=$(nft list ruleset); printf 'flush ruleset\n%s\n' "$saved" | nft -f -`: true,
		} {
			h.sh(script)
			<-h.changed
			if _, replaced := h.apply(services...); replaced != damages || ask(h.dial("tcp", 1)) != "a" {
				t.Errorf("after %s: replaced %v, answer %s", script, replaced, ask(h.dial("tcp", 1)))
			}
		}
		h.sh("ip route flush proto 71; ip -6 route flush proto 71")
		if err := h.RestoreRoutes(); err != nil || ask(h.dial("tcp", 1)) != "a" {
			t.Errorf("after the routes were removed: %v", err)
		}
	})
}

func TestServicesStayReachableWhenTheHostLosesItsIPAddress(t *testing.T) {
	h := newHost(t, "10.77.0.1", "198.19.0.0/17")
	h.self = netip.MustParseAddr("127.0.0.1")
	a := h.copyOf("a")
	h.self = netip.MustParseAddr("10.77.0.1")
	h.apply(h.service(1, a))
	h.sh("ip route add blackhole 198.18.0.0/15 table 52; ip rule add pref 5270 lookup 52") // a VPN
	defer h.sh("ip rule del pref 5270; ip route flush table 52")
	advertised := h.self
	h.sh("ip addr del 10.77.0.1/24 dev eth0; ip addr add 10.77.0.2/24 dev eth0")
	if got := ask(h.dial("tcp", 1)); got != "a" || h.RestoreRoutes() != nil || LocalAddr(advertised).String() != "10.77.0.2" {
		t.Errorf("with another address: %s, %v, %s", got, h.RestoreRoutes(), LocalAddr(advertised))
	}
	h.sh("ip addr del 10.77.0.2/24 dev eth0")
	h.self = LocalAddr(advertised)
	if h.apply(h.service(1, a)); ask(h.dial("tcp", 1)) != "a" {
		t.Errorf("without an address: %s", h.sh("ip route"))
	}
	h.sh("ip addr add 10.77.0.1/24 dev eth0")
	h.self = LocalAddr(advertised)
	if h.apply(h.service(1, a)); !isRouted(h.prefix, advertised) {
		t.Errorf("with the address again: %s", h.sh("ip route"))
	}
}

func TestALargeTableIsWrittenWhole(t *testing.T) {
	bothFamilies(t, func(t *testing.T, h *host) {
		a := h.copyOf("a")
		var services []names.Service
		for slot := 1; slot <= 3000; slot++ {
			services = append(services, h.service(slot))
		}
		services[2999] = h.service(3000, slices.Repeat([]netip.AddrPort{a}, names.MaxBackends)...)
		h.apply(services...)
		for range 50 {
			if got := ask(h.dial("tcp", 3000)); got != "a" {
				t.Fatal(got)
			}
		}
		h.sh("nft add table inet other")
		<-h.changed
		if _, replaced := h.apply(services...); replaced {
			t.Error("the Balancer has taken its own changes for damage")
		}
	})
}

func TestSecondAgentCannotOpenTheNftablesTable(t *testing.T) {
	newHost(t, "10.77.0.1", "198.19.0.0/17")
	if _, err := Open(); err == nil || !strings.Contains(err.Error(), "another agent") {
		t.Errorf("got %v", err)
	}
}

func TestAddressRangeThatOverlapsAHostNetworkIsRefused(t *testing.T) {
	h := newHost(t, "10.77.0.1", "198.19.0.0/17")
	h.apply(h.service(1))
	h.sh("ip route add default via 10.77.0.9; ip route add 10.0.0.0/8 via 10.77.0.9; " +
		"ip route add 10.5.5.0/24 via 10.77.0.9; ip addr add 10.6.0.254/32 dev eth1; ip addr add 172.16.0.1/12 dev eth1")
	for prefix, free := range map[string]bool{"198.19.0.0/17": true, "10.6.0.0/24": true, "10.77.0.0/16": false, "10.5.0.0/16": false, "172.20.0.0/16": false} {
		p := netip.MustParsePrefix(prefix)
		if err := CheckNoNetworkOverlap(p, state.ReservedLastAddr(p)); (err == nil) != free {
			t.Errorf("%s: %v", prefix, err)
		}
	}
}

func TestListeningSocketsAreListed(t *testing.T) {
	bothFamilies(t, func(t *testing.T, h *host) {
		a := h.copyOf("a")
		for _, tcp := range []bool{true, false} {
			if all, err := Listeners(tcp); err != nil || !slices.Equal(all[int(a.Port())], []netip.Addr{h.self}) {
				t.Errorf("tcp %v: %v, %v", tcp, all, err)
			}
		}
	})
}

// The printed command must open the firewall that it was printed for.
func TestPrintedAllowCommandOpensTheFirewall(t *testing.T) {
	bothFamilies(t, func(t *testing.T, h *host) {
		h.apply(h.service(1, h.copyOf("a")))
		h.sh("nft add table inet wall; nft 'add chain inet wall gate { type filter hook input priority 0; policy drop; }; " +
			"add rule inet wall gate ct state established,related accept; add rule inet wall gate meta l4proto tcp reject'")
		if _, err := net.Dial("tcp", netip.AddrPortFrom(h.self, h.written.Services[0].Ports[0].Backends[0].Addr.Port()).String()); err == nil {
			t.Fatal("the firewall is open")
		}
		h.sh(AllowCommand(netip.PrefixFrom(h.self, h.self.BitLen())))
		if got := ask(h.dial("tcp", 1)); got != "a" {
			t.Error(got)
		}
	})
}

// BenchmarkApply writes apps of 10 copies: the whole table, as after a flush, and one change.
func BenchmarkApply(b *testing.B) {
	for _, apps := range []int{10, 100, 1000} {
		b.Run(fmt.Sprintf("%d apps", apps), func(b *testing.B) {
			h := newHost(b, "10.77.0.1", "198.19.0.0/17")
			backends := slices.Repeat([]netip.AddrPort{h.copyOf("a")}, 10)
			var services []names.Service
			for slot := 1; slot <= apps; slot++ {
				services = append(services, h.service(slot, backends...))
				services[slot-1].Ports[0].Protocol = ""
			}
			h.apply(services...)
			h.needsReplace.Store(true)
			begun := time.Now()
			h.apply(services...)
			whole := time.Since(begun)
			const changes = 20
			for i := range changes {
				services = slices.Clone(services)
				services[0] = h.service(1, backends[i%2:]...)
				h.apply(services...)
			}
			b.ReportMetric(whole.Seconds()*1000, "ms/table")
			b.ReportMetric((time.Since(begun)-whole).Seconds()*1000/changes, "ms/change")
			b.ReportMetric(0, "ns/op")
		})
	}
}

// With larger segments, a copy on a link with a higher MTU would send packets that never arrive.
func TestSYNAdvertisesTheMSSOfItsInterface(t *testing.T) {
	bothFamilies(t, func(t *testing.T, h *host) {
		h.apply(h.service(1, netip.AddrPortFrom(h.self.Next(), 8080))) // nobody answers; the SYN is enough
		h.sh(fmt.Sprintf(`nft 'add table inet look; add chain inet look last { type filter hook postrouting priority 1000; }
			add rule inet look last oifname eth0 tcp option maxseg size %d counter'`, map[bool]int{true: 1460, false: 1440}[h.self.Is4()]))
		waittest.Until(t, "a SYN with the segment size of eth0", func() bool {
			net.DialTimeout("tcp", netip.AddrPortFrom(state.ServiceAddr(h.prefix, 1), 80).String(), 10*time.Millisecond)
			return !strings.Contains(h.sh("nft list table inet look"), "packets 0 ")
		})
	})
}

func TestRemovedRoutesAreNoticed(t *testing.T) {
	h := newHost(t, "10.77.0.1", "198.19.0.0/17")
	h.sh("ip -6 addr flush dev eth0; ip -6 addr flush dev eth1") // or their probes would end in a notification
	h.apply(h.service(1))
	ctx, noticed := context.WithCancel(t.Context())
	go WatchAddrs(ctx, noticed)
	waittest.Until(t, "a notification", func() bool {
		h.sh("ip route flush proto 71")
		return h.RestoreRoutes() == nil && ctx.Err() != nil
	})
}

// firewall replaces the ruleset with one that drops invalid packets, even on lo.
func (h *host) firewall() {
	h.sh(`nft -f - <<END
flush ruleset
table inet filter {
	chain input { type filter hook input priority 0; ct state invalid drop; }
}
END`)
	<-h.changed
}

// stream returns both ends of a connection to the service in slot 1.
func (h *host) stream(l net.Listener) (client, server net.Conn) {
	client, err := h.dial("tcp", 1)
	if err == nil {
		server, err = l.Accept()
	}
	if err != nil {
		h.Fatal(err)
	}
	h.Cleanup(func() { server.Close() })
	server.SetDeadline(time.Now().Add(20 * time.Second))
	return client, server
}

func (h *host) streamService() (net.Listener, names.Service) {
	l, err := net.Listen("tcp", netip.AddrPortFrom(h.self, 0).String())
	if err != nil {
		h.Fatal(err)
	}
	h.Cleanup(func() { l.Close() })
	return l, h.service(1, netip.MustParseAddrPort(l.Addr().String()))
}

func read(conn net.Conn) error {
	_, err := conn.Read(make([]byte, 1))
	return err
}

func TestOnlyBrokenConnectionsAreReset(t *testing.T) {
	bothFamilies(t, func(t *testing.T, h *host) {
		l, service := h.streamService()
		h.apply(service)
		broken, sender := h.stream(l)
		idle, idleServer := h.stream(l)
		h.sh("nft flush ruleset")
		fmt.Fprint(sender, "x")
		if err := read(sender); !errors.Is(err, syscall.ECONNRESET) {
			t.Fatalf("a copy that sends while the table is missing gets %v", err)
		}
		h.firewall()
		h.needsReplace.Store(true)
		h.apply(service)
		if err := ResetBrokenConnections(h.prefix); err != nil {
			t.Fatal(err)
		}
		if err := read(broken); !errors.Is(err, syscall.ECONNRESET) {
			t.Errorf("its client gets %v", err)
		}
		fmt.Fprint(idleServer, "x")
		fmt.Fprint(idle, "x")
		if err := errors.Join(read(idle), read(idleServer)); err != nil {
			t.Errorf("a connection that was idle: %v", err)
		}
	})
}

// The kernel translates tracked connections as long as any table has a NAT chain.
func TestConnectionsSurviveAFirewallWithANATChain(t *testing.T) {
	docs, err := os.ReadFile("../../../docs/firewalls.md")
	lines := regexp.MustCompile(`(?s)table inet keep-nat \{.*?\n    \}`).Find(docs)
	if lines == nil {
		t.Fatalf("the documented table is not found: %v", err)
	}
	bothFamilies(t, func(t *testing.T, h *host) {
		l, service := h.streamService()
		h.apply(service)
		client, server := h.stream(l)
		h.sh("nft -f - <<END\nflush ruleset\n" + string(lines) + "\nEND")
		fmt.Fprint(server, "x")
		fmt.Fprint(client, "x")
		if err := errors.Join(read(client), read(server)); err != nil {
			t.Error(err)
		}
	})
}

// A packet may still be in a chain while a transaction removes the backends of that chain's rule.
func TestNoConnectionIsRefusedDuringAChange(t *testing.T) {
	tiertest.Timed(t) // it keeps all cores busy
	h := newHost(t, "10.77.0.1", "198.19.0.0/17")
	l, err := net.Listen("tcp", "10.77.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var all sync.WaitGroup
	defer all.Wait()
	defer l.Close()
	all.Go(func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			conn.Close()
		}
	})
	a := netip.MustParseAddrPort(l.Addr().String())
	service := func(copies int) names.Service { // the other ports keep a packet in the chain for longer
		s := h.service(1, slices.Repeat([]netip.AddrPort{a}, copies)...)
		for number := range 50 {
			other := s.Ports[len(s.Ports)-1]
			other.Number = 1000 + number
			s.Ports = slices.Insert(s.Ports, 0, other)
		}
		return s
	}
	h.apply(service(2))
	changing, done := context.WithCancel(t.Context())
	defer done()
	var clients sync.WaitGroup
	for range 4 {
		clients.Go(func() {
			for changing.Err() == nil {
				conn, err := new(net.Dialer).DialContext(changing, "tcp", "198.19.0.1:80")
				if err == nil {
					conn.SetDeadline(time.Now().Add(time.Second))
					io.Copy(io.Discard, conn)
					conn.Close()
				} else if errors.Is(err, syscall.ECONNREFUSED) {
					t.Error(err)
				}
			}
		})
	}
	for i := range 300 {
		h.apply(service(2 + i%2))
	}
	done()
	clients.Wait()
}
