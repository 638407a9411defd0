package paths

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// OverSecondUplinks gives each host a second link to the neighbour, which a source rule chooses,
// and checks the published port there. The neighbour drops replies that take the first link.
func (n *Net) OverSecondUplinks(t testing.TB) {
	t.Helper()
	const client = "10.77.200.1"
	Sh(t, n.LAN, "echo 1 >/proc/sys/net/ipv4/conf/all/rp_filter; ip addr add "+client+" dev lo")
	var list []path
	for i, u := range []struct {
		host               Place
		rule, filter, seen string
	}{
		{n.H1, "from $net.1 table 7", "echo 2 >rp_filter", client}, // ip puts this rule before all others
		{n.H2, "from $net.0/24 table 7 pref 10000", "echo 1 | tee rp_filter src_valid_mark", n.DB.gateway()},
	} {
		vars := fmt.Sprintf("net=10.77.%d peer=up%[1]d client=%s lan=%s ns=%s; ", i, client, n.LAN.Addr, n.LAN.Netns)
		Sh(t, u.host, vars+`ip link add wan up type veth peer name $peer netns $ns; ip addr add $net.1/24 dev wan
			ip route add $client via $lan; ip route add default via $net.2 table 7; cd /proc/sys/net/ipv4/conf/wan; `+u.filter+"; ip rule add "+u.rule)
		Sh(t, n.LAN, vars+"ip addr add $net.2/24 dev $peer; ip link set $peer up; ip route add $net.1 dev $peer src $client")
		defer Sh(t, u.host, vars+"ip link del wan; ip route del $client; ip rule del "+u.rule)
		for _, network := range []string{"tcp", "udp"} {
			list = append(list, path{"second uplink", n.LAN, network, fmt.Sprintf("10.77.%d.1:8080", i), "web sees " + u.seen})
		}
	}
	list = append(list,
		path{"host to its second address", n.H1, "tcp", "10.77.0.1:8080", "web sees " + n.Web.gateway()},
		path{"copy to that address", n.Blog, "tcp", "10.77.0.1:8080", "web sees " + n.Blog.Addr})
	waittest.For(t, "published ports answer at second uplinks", func() error { return check(list, true) })
	if err := errors.Join(n.Open(), n.Closed()); err != nil {
		t.Fatalf("beside second uplinks:\n%v", err)
	}
}

// BesideLaterRoutes routes parts of both default ranges away from H1, as a VPN may. hosts returns
// the output of ganglion hosts, and restart restarts the agent of H1.
func (n *Net) BesideLaterRoutes(t testing.TB, hosts func() string, restart func()) {
	t.Helper()
	routes := func(verb string, third int) {
		Sh(t, n.H1, fmt.Sprintf("for net in 10.198 198.19; do ip route %s $net.%d.0/24 via %s; done", verb, third, n.LAN.Addr))
	}
	noted := func(text string, times int) {
		t.Helper()
		waittest.For(t, "the notes of overlaps", func() error {
			if out := hosts(); strings.Count(out, text) != times {
				return fmt.Errorf("want %q %d times in:\n%s", text, times, out)
			}
			return nil
		})
		if err := n.Open(); err != nil {
			t.Fatalf("beside later routes:\n%v", err)
		}
	}
	routes("add", 40)
	noted(".40.0/24 overlaps", 2)
	routes("add", 41) // so that the notes of the next agent differ
	routes("del", 40)
	restart()
	noted(".41.0/24 overlaps", 2)
	routes("del", 41)
	noted("overlaps", 0)
}
