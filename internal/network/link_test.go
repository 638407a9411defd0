package network

import (
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/network/link"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

// startLink returns the report of a new agent of h1, after a table with n.
func startLink(dir string, n names.Network) peerapi.LinkReport {
	log := slog.New(slog.DiscardHandler)
	l := newOverlayLink(Config{Host: HostSettings{Dir: dir, Mode: ModeSimulated}, Notes: mesh.NewHostWarnings(log, nil), Logger: log})
	l.ensureNetwork(&servicesSnapshot{
		table:    names.Table{Network: &n},
		observer: names.LocalHostState{Name: "h1", Reported: names.Reported{Addr: netip.MustParseAddr("192.0.2.1")}},
	}, true)
	return l.report(api.ServicesKernel)
}

func TestTunnelKeySurvivesRestartsAndChangesOnRotation(t *testing.T) {
	dir := t.TempDir()
	path, block := filepath.Join(dir, linkKeyFile), netip.MustParsePrefix("10.9.0.0/24")
	n := names.Network{Range: block, Generation: 1, Hosts: map[string]names.Peer{"h1": {Block: block}}}
	last := ""
	expect := func(when string, changed bool) {
		t.Helper()
		key := startLink(dir, n).Key
		if info, err := os.Stat(path); err != nil || info.Mode() != 0o600 || !state.ValidLinkKey(key) || (key != last) != changed {
			t.Fatalf("%s: the key went from %q to %q; file %v, %v", when, last, key, info, err)
		}
		last = key
	}
	expect("first", true)
	expect("after a restart", false)
	n.Generation++
	expect("after a rotation", true)
	os.Truncate(path, 20)
	expect("with a damaged file", true)
	if err := removeLink(dir); err != nil {
		t.Fatal(err)
	}
	expect("after leave", true)
}

func TestHostWithoutASubnetReportsThatTheAddressRangeIsExhausted(t *testing.T) {
	n := names.Network{Range: netip.MustParsePrefix("10.9.0.0/23"), Hosts: map[string]names.Peer{"h2": {}, "h3": {}}}
	if got := startLink(t.TempDir(), n); !strings.Contains(got.Why, "10.9.0.0/23 has blocks for 2 hosts") {
		t.Errorf("got %+v", got)
	}
	delete(n.Hosts, "h3")
	if got := startLink(t.TempDir(), n); got.Why == "" || strings.Contains(got.Why, "taken") {
		t.Errorf("a host that is leaving: got %+v", got)
	}
}

func TestTunnelProbeWarnings(t *testing.T) {
	own, outer := netip.MustParseAddr("192.168.1.5"), netip.MustParseAddr("203.0.113.7")
	for _, c := range []struct {
		link             string
		advertised, seen netip.Addr
		arrived          link.ProbeResult
		want             string
	}{
		{state.LinkVXLAN, own, own, link.ProbeResult{Port: true, Largest: 1420}, ""},
		{state.LinkVXLAN, outer, outer, link.ProbeResult{Port: true, Largest: 1420}, ""},
		{state.LinkVXLAN, own, own, link.ProbeResult{Largest: 1420}, ""},
		{state.LinkWireGuard, own, own, link.ProbeResult{Largest: 1420}, "UDP port 7949 of the link is closed to host h2"},
		{state.LinkVXLAN, own, own, link.ProbeResult{}, "for its own firewall, COMMAND"},
		{state.LinkVXLAN, own, outer, link.ProbeResult{}, "behind NAT: host h2 sees it as 203.0.113.7"},
		{state.LinkVXLAN, outer, outer, link.ProbeResult{}, "forward and open that port"},
		{state.LinkWireGuard, own, own, link.ProbeResult{Port: true}, "although UDP port 7949 is open"},
		{state.LinkVXLAN, own, own, link.ProbeResult{Port: true, Largest: 1350}, "ganglion mesh set link_mtu=1350"},
	} {
		o := probeOutcome{
			peer: "h2", link: c.link, port: 7949, advertised: c.advertised, behindNAT: c.seen != own,
			sent: peerapi.TryLinkResponse{MTU: 1420, Caller: c.seen}, arrived: c.arrived,
		}
		if got := o.describeFault(func() string { return "COMMAND" }); !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
