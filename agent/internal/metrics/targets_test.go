package metrics

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/wire/names"
)

func TestScrapeTargetsAreListedForPrometheus(t *testing.T) {
	agent := func(name, addr, http string) Agent {
		return Agent{name, netip.MustParseAddr(addr), netip.MustParseAddrPort(http)}
	}
	agents := []Agent{
		agent("any", "10.0.0.1", "[::]:7980"), agent("six", "fd00::2", "0.0.0.0:7980"), agent("other", "10.0.0.3", "192.168.0.3:80"),
		agent("private", "10.0.0.4", "127.0.0.1:7980"), agent("dev", "127.0.0.1", "127.0.0.1:7981"),
	}
	ready := func(n int, host, addr string, l names.Listening) names.Copy {
		return names.Copy{N: n, Host: host, Ready: true, Addr: netip.MustParseAddr(addr), Listening: l}
	}
	ports := map[string]int{"http": 80, "m": 9100}
	table := names.Table{Apps: map[string]names.App{
		"plain": {Copies: []names.Copy{ready(0, "any", "10.0.0.1", names.Listening{Ports: ports})}},
		"web": {Scrape: map[string]string{"m": "/stats"}, Copies: []names.Copy{
			ready(0, "six", "fd00::2", names.Listening{Ports: ports}),
			ready(1, "private", "10.0.0.4", names.Listening{Ports: ports, Loopback: map[string]netip.Addr{"m": netip.IPv6Loopback()}}),
			ready(2, "any", "10.0.0.1", names.Listening{Ports: map[string]int{"http": 80}}), // of an earlier version
			{N: 3, Host: "any"},
			{N: 4, Host: "private", Ready: true, Listening: names.Listening{
				Ports: ports, Own: netip.MustParseAddr("10.198.4.2"), Loopback: map[string]netip.Addr{"m": netip.IPv6Loopback()},
			}},
		}},
	}}
	common := []string{
		"[10.198.4.2:9100] map[__metrics_path__:/stats app:web copy:4 host:private job:ganglion/web mesh:m]",
		"[10.0.0.1:7980] map[host:any job:ganglion mesh:m]",
		"[[fd00::2]:7980] map[host:six job:ganglion mesh:m]",
		"[192.168.0.3:80] map[host:other job:ganglion mesh:m]",
		"[127.0.0.1:7981] map[host:dev job:ganglion mesh:m]",
		"[[fd00::2]:9100] map[__metrics_path__:/stats app:web copy:0 host:six job:ganglion/web mesh:m]",
	}
	const confined = " map[__metrics_path__:/stats app:web copy:1 host:private job:ganglion/web mesh:m]"
	for self, more := range map[string][]string{
		"any":     {"[10.0.0.4:9100]" + confined},
		"private": {"[[::1]:9100]" + confined, "[127.0.0.1:7980] map[host:private job:ganglion mesh:m]"},
	} {
		var got []string
		for _, g := range Targets("m", self, agents, table) {
			got = append(got, fmt.Sprint(g.Targets, " ", g.Labels))
		}
		slices.Sort(got)
		if want := slices.Sorted(slices.Values(slices.Concat(common, more))); !slices.Equal(got, want) {
			t.Errorf("the list of %s:\n got %q\nwant %q", self, got, want)
		}
	}
}
