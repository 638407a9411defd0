package resolver

import (
	"bytes"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/miekg/dns"
	"go.uber.org/goleak"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// testZone has the app web with a copy on each of n hosts, and an app dns without copies.
func testZone(n int) Zone {
	z := Zone{Name: "main.internal", Hosts: map[string]netip.Addr{}}
	http := names.Port{ServicePort: topology.ServicePort{Name: "http", Number: 80}}
	for i := 1; i <= n; i++ {
		host, addr := fmt.Sprint("h", i), netip.AddrFrom4([4]byte{10, 0, 0, byte(i)})
		z.Hosts[host] = addr
		http.Backends = append(http.Backends, names.Backend{Host: host, Addr: netip.AddrPortFrom(addr, uint16(20000+i))})
	}
	z.View = names.View{Range: netip.MustParsePrefix("198.19.0.0/17"), Services: []names.Service{
		{
			App: "dns", Addr: netip.MustParseAddr("198.19.0.2"), Ports: []names.Port{
				{ServicePort: topology.ServicePort{Name: "dns", Number: 53, Protocol: intent.ProtocolUDP}},
			},
		},
		{App: "web", Addr: netip.MustParseAddr("198.19.0.1"), Ports: []names.Port{http}},
	}}
	return z
}

func summary(m *dns.Msg) string {
	out := dns.RcodeToString[m.Rcode]
	for _, rr := range m.Answer {
		out += " " + strings.TrimPrefix(rr.String(), rr.Header().String())
	}
	if len(m.Ns) == 1 {
		out += " in " + m.Ns[0].Header().Name
	}
	return out
}

func TestZoneAnswersQueries(t *testing.T) {
	for question, want := range map[string]string{
		"A web.main.internal.":                  "NOERROR 198.19.0.1",
		"A wEb.MAIN.internal.":                  "NOERROR 198.19.0.1",
		"AAAA web.main.internal.":               "NOERROR in main.internal.",
		"A copies.web.main.internal.":           "NOERROR 10.0.0.1 10.0.0.2",
		"A copies.dns.main.internal.":           "NOERROR in main.internal.",
		"SRV _http._tcp.web.main.internal.":     "NOERROR 0 1 20001 h1.host.main.internal. 0 1 20002 h2.host.main.internal.",
		"SRV _http._udp.web.main.internal.":     "NXDOMAIN in main.internal.",
		"SRV _dns._udp.dns.main.internal.":      "NOERROR in main.internal.",
		"A _tcp.web.main.internal.":             "NOERROR in main.internal.",
		"A h2.host.main.internal.":              "NOERROR 10.0.0.2",
		"A host.main.internal.":                 "NOERROR in main.internal.",
		"A h3.host.main.internal.":              "NXDOMAIN in main.internal.",
		"A shop.main.internal.":                 "NXDOMAIN in main.internal.",
		"A main.internal.":                      "NOERROR in main.internal.",
		"PTR 1.0.19.198.in-addr.arpa.":          "NOERROR web.main.internal.",
		"PTR 9.0.19.198.in-addr.arpa.":          "NXDOMAIN in 0.19.198.in-addr.arpa.",
		"PTR 1.249.19.198.in-addr.arpa.":        "REFUSED",
		"A web.other.internal.":                 "REFUSED",
		"A web.main.internal.search.lan.test.":  "REFUSED",
		`A web\.main.internal.`:                 "REFUSED",
		"A deep.copies.web.copy.main.internal.": "NXDOMAIN in main.internal.",
	} {
		kind, name, _ := strings.Cut(question, " ")
		m := testZone(2).Answer(new(dns.Msg).SetQuestion(name, dns.StringToType[kind]))
		if got := summary(m); got != want || len(m.Answer) > 0 && m.Answer[0].Header().Name != name {
			t.Errorf("%s: got %s, want %s\n%v", question, got, want, m)
		}
	}
}

func TestZoneAnswersQueriesForIPv6Services(t *testing.T) {
	z := Zone{
		Name: "main.internal", View: names.View{
			Range:    netip.MustParsePrefix("fd12:3456::/64"),
			Services: []names.Service{{App: "web", Addr: netip.MustParseAddr("fd12:3456::1")}},
		},
	}
	reverse, _ := dns.ReverseAddr("fd12:3456::1")
	got := summary(z.Answer(new(dns.Msg).SetQuestion("web.main.internal.", dns.TypeAAAA))) +
		", " + summary(z.Answer(new(dns.Msg).SetQuestion(reverse, dns.TypePTR)))
	if got != "NOERROR fd12:3456::1, NOERROR web.main.internal." || z.ReverseZones()[0] != "0.0.0.0.0.0.0.0.6.5.4.3.2.1.d.f.ip6.arpa" {
		t.Errorf("got %s in %s", got, z.ReverseZones())
	}
}

func TestALargeAnswerComesOverTCP(t *testing.T) {
	var addr string
	var server *Server
	for server == nil { // until a port is free for both protocols
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		addr = l.Addr().String()
		l.Close()
		server, _ = Listen(addr, testZone(100))
	}
	defer server.Close()
	query := new(dns.Msg).SetQuestion("copies.web.main.internal.", dns.TypeA)
	for _, c := range []struct {
		network string
		query   *dns.Msg
		records int
	}{{"udp", query, 29}, {"udp", query.Copy().SetEdns0(4096, false), 73}, {"tcp", query, 100}} {
		m, _, err := (&dns.Client{Net: c.network}).Exchange(c.query, addr)
		if err != nil || len(m.Answer) != c.records || m.Truncated != (c.records < 100) {
			t.Errorf("%s, want %d records: %v, %v", c.network, c.records, m, err)
		}
	}
}

func FuzzAnswer(f *testing.F) {
	for _, name := range []string{"_http._tcp.web.main.internal.", "1.0.19.198.in-addr.arpa.", "."} {
		wire, _ := new(dns.Msg).SetQuestion(name, dns.TypeANY).Pack()
		f.Add(wire)
	}
	f.Fuzz(func(t *testing.T, wire []byte) {
		if query := new(dns.Msg); query.Unpack(wire) == nil {
			if m := testZone(2).Answer(query); m.Id != query.Id || m.Rcode == dns.RcodeRefused && len(m.Answer) > 0 {
				t.Errorf("%v to %v", m, query)
			}
		}
	})
}

func TestHostsFileSectionLeavesOtherLinesAlone(t *testing.T) {
	block := string(testZone(0).HostsBlock())
	begin := block[:strings.Index(block, "\n")+1]
	old := begin + "198.19.0.9 old.main.internal\n"
	for name, c := range map[string]struct{ file, with, without string }{
		"empty":             {"", block, ""},
		"no final newline":  {"::1 a", "::1 a\n" + block, "::1 a"},
		"CRLF and BOM":      {"\ufeff::1 a\r\n" + strings.ReplaceAll(old+blockEnd+"\n", "\n", "\r\n"), "\ufeff::1 a\r\n" + block, "\ufeff::1 a\r\n"},
		"in the middle":     {"::1 a\n" + old + blockEnd + "\n::2 b.x.internal\n", "::1 a\n" + block + "::2 b.x.internal\n", "::1 a\n::2 b.x.internal\n"},
		"a user's line":     {old + "10.0.0.1 nas\n" + blockEnd + "\n", block + "10.0.0.1 nas\n", "10.0.0.1 nas\n"},
		"the end is gone":   {old + "10.0.0.1 nas\n", block + "10.0.0.1 nas\n", "10.0.0.1 nas\n"},
		"the block doubled": {block + "::1 a\n" + block, block + "::1 a\n", "::1 a\n"},
	} {
		if got := replaceHostsBlock([]byte(c.file), []byte(block)); string(got) != c.with {
			t.Errorf("%s: got %q, want %q", name, got, c.with)
		}
		if got := replaceHostsBlock([]byte(c.file), nil); string(got) != c.without {
			t.Errorf("%s, removed: got %q, want %q", name, got, c.without)
		}
	}
}

func FuzzHostsFile(f *testing.F) {
	block := testZone(0).HostsBlock()
	f.Add([]byte("127.0.0.1 localhost\r\n" + string(block) + "x"))
	f.Fuzz(func(t *testing.T, file []byte) {
		once := replaceHostsBlock(file, block)
		if twice := replaceHostsBlock(once, block); !bytes.Equal(once, twice) {
			t.Errorf("%q, then %q", once, twice)
		}
		if a, b := replaceHostsBlock(once, nil), replaceHostsBlock(file,
			nil); !bytes.Equal(bytes.TrimSuffix(a, []byte("\n")), bytes.TrimSuffix(b, []byte("\n"))) && !bytes.Equal(a, append(b, '\n')) {
			t.Errorf("removed: %q, want %q", a, b)
		}
	})
}

func TestHostsFileIsUpdatedWithItsModeAndThroughLinks(t *testing.T) {
	const own = "127.0.0.1 localhost\n"
	block := testZone(0).HostsBlock()
	for _, name := range []string{"hosts", "link"} { // a link is changed in place
		dir := t.TempDir()
		file := filepath.Join(dir, "hosts")
		os.Symlink("hosts", filepath.Join(dir, "link"))
		h := HostsFile{Path: filepath.Join(dir, name)}
		want := func(block []byte, content string) {
			t.Helper()
			err := h.Set(block)
			got, _ := os.ReadFile(file)
			info, _ := os.Stat(file)
			if entries, _ := os.ReadDir(dir); err != nil || string(got) != content || info.Mode() != 0o640 || len(entries) != 2 {
				t.Fatalf("%s: %v, mode %v, %d files: %q", name, err, info.Mode(), len(entries), got)
			}
		}
		for _, content := range []string{own, "# by cloud-init\n" + own} {
			os.WriteFile(file, []byte(content), 0o640)
			os.Chmod(file, 0o640) // whatever the umask
			want(block, content+string(block))
			want(block, content+string(block))
		}
		want(nil, "# by cloud-init\n"+own)
	}
}
