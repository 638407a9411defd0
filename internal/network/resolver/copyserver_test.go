package resolver

import (
	"context"
	"maps"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/ganglion-mesh/ganglion/internal/wire/names"
)

// testSets has web in the set shop, and dns in the empty set. A copy of web has a network of its own.
func testSets() (Zone, AppNameIndex) {
	z := testZone(1)
	z.View.Network = &names.Network{Range: netip.MustParsePrefix("10.198.0.0/16")}
	http := &z.View.Services[1].Ports[0]
	http.Backends = append(http.Backends, names.Backend{N: 3, Host: "h1", Addr: netip.MustParseAddrPort("10.198.1.2:80")})
	return z, NewAppNameIndex(z.Name, names.Table{Apps: map[string]names.App{
		"web": {Reach: names.Reach{Set: "shop"}}, "job": {Reach: names.Reach{Set: "shop", Refers: []string{"dns"}}}, "dns": {},
	}}, z.View)
}

func TestDNSAnswersDependOnTheAskingCopy(t *testing.T) {
	zone, sets := testSets()
	for question, want := range map[string]string{
		"job A wEb.":                            "NOERROR 198.19.0.1",
		"job AAAA web.":                         "NOERROR in web.",
		"job A dns.":                            "REFUSED",
		"job A job.":                            "REFUSED",
		"dns A dns.":                            "NOERROR 198.19.0.2",
		"dns A web.":                            "REFUSED",
		"new A dns.":                            "REFUSED",
		"dns A web.main.internal.":              "NOERROR 198.19.0.1",
		"job A copies.web.main.internal.":       "NOERROR 10.0.0.1 10.198.1.2",
		"job SRV _http._tcp.web.main.internal.": "NOERROR 0 1 20001 h1.host.main.internal. 0 1 80 3.copies.web.main.internal.",
		"job A 3.copies.web.main.internal.":     "NOERROR 10.198.1.2",
		"job A 4.copies.web.main.internal.":     "NXDOMAIN in main.internal.",
		"job PTR 2.1.198.10.in-addr.arpa.":      "NOERROR 3.copies.web.main.internal.",
		"job PTR 3.1.198.10.in-addr.arpa.":      "NXDOMAIN in 1.198.10.in-addr.arpa.",
		"job PTR 3.1.199.10.in-addr.arpa.":      "REFUSED",
	} {
		q := strings.Fields(question)
		m := (&copyNames{zone, sets}).answerQueryFromCopy(q[0], false, netip.Addr{}, new(dns.Msg).SetQuestion(q[2], dns.StringToType[q[1]]))
		if got := summary(m); got != want || len(m.Answer) > 0 && dns.CountLabel(q[2]) == 1 && m.Answer[0].Header().Ttl != 600 {
			t.Errorf("%s: got %s, want %s\n%v", question, got, want, m)
		}
	}
	for app, want := range map[string]string{"job": "dns.main.internal web web.main.internal", "dns": "dns dns.main.internal", "new": ""} {
		if got := strings.Join(slices.Sorted(maps.Keys(sets.HostsFileEntries(app, false))), " "); got != want {
			t.Errorf("the hosts file of %s has %q, want %q", app, got, want)
		}
	}
	if _, again := testSets(); !sets.Equal(again) || sets.Equal(AppNameIndex{}) {
		t.Error("Equal is wrong")
	}
}

func TestMembersOfAClusteredAppHaveDNSNames(t *testing.T) {
	table := names.Table{Range: netip.MustParsePrefix("198.19.0.0/17"), Apps: map[string]names.App{
		"shop-db": {Slot: 1, Reach: names.Reach{Set: "shop", Service: "db"}}, "shop-db.0": {Slot: 2}, "shop-db.1": {Slot: 3}, "blog": {Slot: 4},
	}}
	zone := Zone{Name: "main.internal", View: table.View(names.LocalHostState{})}
	for question, want := range map[string]string{
		"shop-db A 1.copies.db.":                 "NOERROR 198.19.0.3",
		"blog A 1.copies.db.":                    "REFUSED",
		"blog A shop-db.1.":                      "REFUSED",
		"blog A 1.copies.shop-db.main.internal.": "NOERROR 198.19.0.3",
		"blog A 2.copies.shop-db.main.internal.": "NXDOMAIN in main.internal.",
		"blog A peers.shop-db.main.internal.":    "NOERROR 198.19.0.2 198.19.0.3",
		"blog PTR 2.0.19.198.in-addr.arpa.":      "NOERROR 0.copies.shop-db.main.internal.",
	} {
		q := strings.Fields(question)
		m := (&copyNames{zone, NewAppNameIndex(zone.Name, table, zone.View)}).answerQueryFromCopy(q[0],
			false, netip.Addr{}, new(dns.Msg).SetQuestion(q[2], dns.StringToType[q[1]]))
		if got := summary(m); got != want {
			t.Errorf("%s: got %s, want %s", question, got, want)
		}
	}
	if left := replaceHostsBlock(zone.HostsBlock(), nil); len(left) > 0 {
		t.Errorf("the hosts file keeps %q", left)
	}
}

// mockServer serves one protocol on loopback.
func mockServer(t *testing.T, network string, h dns.HandlerFunc) netip.AddrPort {
	udp, udpErr := net.ListenPacket("udp", "127.0.0.1:0")
	tcp, tcpErr := net.Listen("tcp", "127.0.0.1:0")
	if udpErr != nil || tcpErr != nil {
		t.Fatal(udpErr, tcpErr)
	}
	s := &dnsServers{}
	s.serve(udp, tcp, h)
	t.Cleanup(s.Close)
	return netip.MustParseAddrPort(map[string]net.Addr{"udp": udp.LocalAddr(), "tcp": tcp.Addr()}[network].String())
}

func TestDNSQueriesForNamesOutsideTheMeshAreForwardedUpstream(t *testing.T) {
	for _, network := range []string{"udp", "tcp"} {
		upstream := &Upstream{readAt: time.Now().Add(time.Hour), servers: []netip.AddrPort{
			mockServer(t, network, func(dns.ResponseWriter, *dns.Msg) {}),
			mockServer(t, network, func(w dns.ResponseWriter, q *dns.Msg) { reply(w, q, new(dns.Msg).SetRcode(q, dns.RcodeServerFailure)) }),
			mockServer(t, network, func(w dns.ResponseWriter, q *dns.Msg) {
				m := new(dns.Msg).SetReply(q)
				for i := range 100 {
					rr := addressRecord(netip.AddrFrom4([4]byte{192, 0, 2, byte(i)}), 1)
					rr.Header().Name = q.Question[0].Name
					m.Answer = append(m.Answer, rr)
				}
				reply(w, q, m)
			}),
		}}
		zone, sets := testSets()
		s, err := ListenForCopies(t.Context(), WorkloadDNSConfig{
			Addr: netip.MustParseAddrPort("127.0.0.1:0"), Block: netip.MustParsePrefix("127.0.0.0/30"), Upstream: upstream,
			AppAt: func(_ context.Context, addr netip.Addr) (string, bool, bool) { return "job", false, addr.As4()[3] != 2 },
		}, zone, sets)
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		ask := func(source byte, name string) *dns.Msg {
			var from, to net.Addr = &net.UDPAddr{IP: net.IP{127, 0, 0, source}}, s.udp.LocalAddr()
			if network == "tcp" {
				from, to = &net.TCPAddr{IP: net.IP{127, 0, 0, source}}, s.sockets.servers[1].Listener.Addr()
			}
			client := &dns.Client{Net: network, Dialer: &net.Dialer{LocalAddr: from, Timeout: time.Minute}, Timeout: time.Minute}
			m, _, err := client.Exchange(new(dns.Msg).SetQuestion(name, dns.TypeA), to.String())
			if err != nil {
				return &dns.Msg{MsgHdr: dns.MsgHdr{Rcode: dns.RcodeRefused}}
			}
			return m
		}
		if m := ask(1, "www.example.test."); m.Truncated != (network == "udp") || network == "tcp" && len(m.Answer) != 100 {
			t.Errorf("%s, an outside name: %v", network, m)
		}
		if m := ask(1, "web."); summary(m) != "NOERROR 198.19.0.1" || !m.RecursionAvailable {
			t.Errorf("%s, a bare name: %v", network, m)
		}
		for _, source := range []byte{2, 9} { // no copy, and outside of the block
			if got := summary(ask(source, "web.")); got != "REFUSED" {
				t.Errorf("%s from 127.0.0.%d: %s", network, source, got)
			}
		}
	}
}

func TestDNSQueriesAreLimitedPerCopy(t *testing.T) {
	var q copyQuota
	by := netip.MustParseAddr("10.198.1.2")
	for range maxTotal / maxPerCopy {
		for range maxPerCopy {
			q.tryAcquire(by)
		}
		if q.tryAcquire(by) {
			t.Fatal("a copy exceeds its quota")
		}
		by = by.Next()
	}
	if !q.tryAcquire(by) || q.tryAcquire(by) {
		t.Error("on a full server, a further copy must get exactly one query")
	}
	if q.release(by); !q.tryAcquire(by) {
		t.Error("a released query still counts")
	}
}

func TestFallbackResolverIsFoundBehindAStubResolver(t *testing.T) {
	dir := t.TempDir()
	for text, want := range map[string]string{
		"nameserver fd00::1\nnameserver 192.0.2.1 # first\nnameserver 192.0.2.2": "192.0.2.1",
		"#nameserver 192.0.2.1\nnameserver 127.0.0.53":                           "192.0.2.53",
		"": "invalid IP",
	} {
		for name, text := range map[string]string{"etc": text, "run": "nameserver 192.0.2.53"} {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if got := (&Upstream{path: dir + "/etc", stubUpstreamFiles: []string{dir + "/none", dir + "/run"}}).Fallback(); got.String() != want {
			t.Errorf("%q: got %s, want %s", text, got, want)
		}
	}
}
