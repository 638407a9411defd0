package kernel

import (
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
)

var twoHosts = &names.Network{Range: netip.MustParsePrefix("10.198.0.0/16"), Link: state.LinkVXLAN, Port: 7949, Hosts: map[string]names.Peer{
	"h1": {Block: netip.MustParsePrefix("10.198.1.0/24"), Addr: netip.MustParseAddr("10.77.0.1")},
	"h2": {Block: netip.MustParsePrefix("10.198.2.0/24"), Addr: netip.MustParseAddr("10.77.0.2")},
}}

// randomView returns the view of h1 on a few apps. Copies of different apps may claim one address,
// as they do while a report is late.
func (h *host) randomView(r *rand.Rand) names.View {
	table := names.Table{Range: h.prefix, Network: twoHosts, Apps: map[string]names.App{}}
	if r.IntN(10) == 0 {
		table.Network = nil
	}
	observer := names.LocalHostState{Name: "h1", Reported: names.IndexReadyCopies(h.self, nil), Down: func(string) bool { return false }}
	for i, slot := range r.Perm(5)[:1+r.IntN(4)] {
		name := fmt.Sprint("a", i)
		a := names.App{Slot: slot + 1, Reach: names.Reach{
			Own: r.IntN(4) > 0, Set: []string{"", "shop", `my "blog"; {`}[r.IntN(3)], Refers: []string{fmt.Sprint("a", r.IntN(4))},
			Service: name, Networks: map[string]intent.Network{},
		}}
		for range r.IntN(3) {
			a.Networks[[]string{intent.DefaultNetwork, "Back.end"}[r.IntN(2)]] = intent.Network{Internal: r.IntN(2) == 0, External: r.IntN(2) == 0}
		}
		publish := []string{"", fmt.Sprint(8080 + slot), fmt.Sprint("127.0.0.1:", 8080+slot)}[r.IntN(3)]
		a.Ports = []topology.ServicePort{
			{Name: "http", Number: 80, Protocol: intent.ProtocolBoth, Publish: intent.Port{Publish: intent.HostPort(publish)}.Published()},
		}
		if r.IntN(2) == 0 {
			at := []string{"", "127.0.0.1:"}[r.IntN(2)] + fmt.Sprint(10000+10*slot)
			a.Ports = append(a.Ports, topology.ServicePort{
				Name: "rtp", Number: 10000, Protocol: intent.ProtocolBoth,
				Publish: intent.Port{Publish: intent.HostPort(at)}.Published(), Count: 2 + r.IntN(2),
			})
		}
		for n := range r.IntN(3) {
			at := byte(1 + r.IntN(2))
			c := names.Copy{N: n, Host: fmt.Sprint("h", at), Ready: true}
			c.Ports, c.Own = map[string]int{"http": 80, "rtp": 10000}, netip.AddrFrom4([4]byte{10, 198, at, byte(2 + r.IntN(3))})
			c.Unready = r.IntN(3) == 0
			c.Ready = !c.Unready
			a.Copies, observer.Ready[topology.CopyKey{App: name, N: n}] = append(a.Copies, c), c.Listening
		}
		table.Apps[name] = a
	}
	view := table.View(observer)
	view.Access = randomAccess(r)
	return view
}

func randomAccess(r *rand.Rand) names.Access {
	members := [][]netip.Addr{{netip.MustParseAddr("203.0.113.1")}, {netip.MustParseAddr("203.0.113.2"), netip.MustParseAddr("2001:db8::2")}}
	lists := [][]intent.Clients{{intent.ClientsPrivate}, {intent.ClientsPrivate, "10.1.0.0/16 fd00::/8"}, {intent.ClientsPrivate, "198.51.100.7"}}
	access := names.Access{Members: &names.Members{Addrs: map[string][]netip.Addr{"h2": members[r.IntN(6)/5]}}, Ports: map[names.HostPort][]intent.Clients{}}
	for range r.IntN(6) {
		access.Ports[names.HostPort{Number: uint16(20000 + r.IntN(3)), UDP: r.IntN(2) == 0}] = lists[max(0, r.IntN(6)-3)]
	}
	return access
}

// listing returns the blocks of the table, in an order that does not depend on its history.
func (h *host) listing() string {
	blocks := regexp.MustCompile(`(?ms)^\t\w.*?^\t}`).FindAllString(h.sh("nft list ruleset"), -1)
	slices.Sort(blocks)
	return strings.Join(blocks, "\n")
}

func TestIncrementalUpdatesEqualARebuiltTable(t *testing.T) {
	h := newHost(t, "10.77.0.1", "198.19.0.0/17")
	r := rand.New(rand.NewPCG(1, 2))
	write := func(view names.View) (replaced bool) {
		replaced, err := h.Apply(view, h.self)
		if err != nil {
			t.Fatalf("%v\n%+v", err, view)
		}
		return replaced
	}
	h.sh("ip rule add from 10.77.0.0/24 table 7 pref 6000")
	defer h.sh("ip rule del from 10.77.0.0/24")
	var last names.View
	for range 40 {
		view := h.randomView(r)
		if write(view) && last.Network != nil && view.Network != nil {
			t.Error("a change of apps has replaced the whole table")
		}
		changed := h.listing()
		h.needsReplace.Store(true)
		if write(view); h.listing() != changed {
			t.Fatalf("after a change:\n%s\nwritten anew:\n%s", changed, h.listing())
		}
		if guards := strings.Count(h.sh("ip rule"), "to 10.198.0.0/16"); (guards == 4) != (view.Network != nil) || guards%4 != 0 {
			t.Fatalf("network %v, rules:\n%s", view.Network, h.sh("ip rule"))
		}
		if last = view; view.Network == nil {
			continue
		}
		// Users save the ruleset, and load it at the next boot. nft prints the keys of the maps of backends in two ways.
		h.sh(`cd ` + t.TempDir() + `; nft list ruleset >saved; unshare -n sh -ec 'nft -f saved; nft list ruleset' | diff -I 'dnat .* map {' saved -`)
	}
}

func TestForwardingIsTurnedOnAndRestored(t *testing.T) {
	h := newHost(t, "10.77.0.1", "198.19.0.0/17")
	const conf = "cd /proc/sys/net/ipv4/conf; "
	defer h.sh(conf + "echo 0 >all/forwarding")
	f := Forwarding{File: filepath.Join(t.TempDir(), "uplinks")}
	expect := func(when, uplinks, forwarding string) {
		t.Helper()
		plan, err := f.Plan()
		if got := strings.Join(slices.Sorted(slices.Values(plan.Uplinks)), " "); err != nil || got != uplinks {
			t.Errorf("%s: uplinks %q, want %q: %v", when, got, uplinks, err)
		}
		err = plan.TurnOn()
		if got := h.sh(conf + "cat all/forwarding eth0/forwarding eth1/forwarding | tr -d '\n'"); err != nil || got != forwarding {
			t.Errorf("%s: all, eth0 and eth1 have %s, want %s: %v", when, got, forwarding, err)
		}
	}
	h.sh(conf + "echo 0 | tee all/forwarding eth0/forwarding; echo 1 >eth1/forwarding")
	expect("first", "eth0", "011")
	expect("again", "eth0", "011")
	if err := f.Restore(); err != nil || h.sh(conf+"cat eth0/forwarding eth1/forwarding") != "0\n1\n" {
		t.Errorf("restore: %v", err)
	}
	expect("anew", "eth0", "011")
	h.sh(conf + "echo 1 >all/forwarding")
	expect("on a router", "", "111")
	h.sh(conf + "echo 0 >all/forwarding")
	expect("after ip_forward was turned off", "eth0 eth1", "011")
}

func TestVXLANPortAcceptsPacketsOnlyFromHostAddresses(t *testing.T) {
	h := newHost(t, "10.77.0.1", "198.19.0.0/17")
	table := names.Table{Range: h.prefix, Network: twoHosts}
	if _, err := h.Apply(table.View(names.LocalHostState{Name: "h1", Reported: names.IndexReadyCopies(h.self, nil)}), h.self); err != nil {
		t.Fatal(err)
	}
	link, err := net.ListenUDP("udp4", &net.UDPAddr{IP: h.self.AsSlice(), Port: twoHosts.Port})
	if err != nil {
		t.Fatal(err)
	}
	defer link.Close()
	for _, from := range []net.IP{{127, 0, 0, 1}, h.self.AsSlice()} {
		conn, err := net.DialUDP("udp4", &net.UDPAddr{IP: from}, link.LocalAddr().(*net.UDPAddr))
		if err != nil {
			t.Fatal(err)
		}
		conn.Write([]byte{0})
		conn.Close()
	}
	link.SetReadDeadline(time.Now().Add(time.Minute))
	if _, from, err := link.ReadFromUDPAddrPort(make([]byte, 1)); err != nil || from.Addr() != h.self {
		t.Errorf("the first datagram came from %s: %v", from, err)
	}
}
