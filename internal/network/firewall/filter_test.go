package firewall

import (
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/wire/names"
)

var (
	alone  = RequiredTraffic{Range: netip.MustParsePrefix("10.198.0.0/16")}
	linked = RequiredTraffic{Range: alone.Range, Port: 7949, Peers: []netip.Addr{netip.MustParseAddr("10.77.0.2")}}
)

// network has the hosts h1 to hN at 10.77.0.1 and up.
func network(link string, hosts int) *names.Network {
	n := &names.Network{Range: alone.Range, Link: link, Port: 7949, Hosts: map[string]names.Peer{}}
	for i := 1; i <= hosts; i++ {
		n.Hosts["h"+strconv.Itoa(i)] = names.Peer{Addr: netip.AddrFrom4([4]byte{10, 77, 0, byte(i)})}
	}
	return n
}

func TestTunnelPortAdmitsMeshHostsForVXLANAndAnyoneForWireGuard(t *testing.T) {
	for _, c := range []struct {
		link  string
		hosts int
		want  string
	}{
		{"", 3, ""},
		{"vxlan", 1, ""},
		{"vxlan", 3, "10.77.0.2/32 10.77.0.3/32"},
		{"vxlan", 40, "10.77.0.0/26"},
		{"wireguard", 3, "0.0.0.0/0"},
	} {
		need := RequiredTrafficFor(network(c.link, c.hosts), "h1")
		var got []string
		for _, s := range need.sourcePrefixes() {
			got = append(got, s.String())
		}
		if strings.Join(got, " ") != c.want || (need.Port == 0) != (c.want == "") {
			t.Errorf("%q with %d hosts: port %d from %v, want %s", c.link, c.hosts, need.Port, got, c.want)
		}
	}
}

// forwardChain returns a table whose chain FORWARD has a policy and rules. "ours" stands for the
// agent's rules, and a rule that begins with -A belongs to another chain.
func forwardChain(policy string, rules ...string) filter {
	saved := "*filter\n:FORWARD " + policy + " [0:0]\n"
	for _, r := range rules {
		switch {
		case r == "ours":
			for _, a := range alone.acceptRules(chainForward, nil) {
				saved += "-A FORWARD " + a.String() + "\n"
			}
		case strings.HasPrefix(r, "-A"):
			saved += r + "\n"
		default:
			saved += "-A FORWARD " + r + "\n"
		}
	}
	return parseFilter(saved + "COMMIT\n")
}

func TestAgentRulesGoAfterUserRulesAndBeforeACatchAllDrop(t *testing.T) {
	const deny = "-s 10.0.0.9/32 -j DROP"
	for name, c := range map[string]struct {
		filter
		want string // the beginning of each change
	}{
		"open":                 {forwardChain("ACCEPT", deny), ""},
		"policy":               {forwardChain("DROP", "-j DOCKER-USER", "-A DOCKER-USER -j RETURN"), "-A -A"},
		"done":                 {forwardChain("DROP", deny, "ours"), ""},
		"disabled again":       {forwardChain("ACCEPT", "ours"), ""},
		"later denial":         {forwardChain("DROP", "ours", deny), "-D -D -A -A"},
		"twice":                {forwardChain("DROP", "ours", "ours"), "-D -D -D -D -A -A"},
		"last rule":            {forwardChain("ACCEPT", deny, "-j REJECT --reject-with icmp-host-prohibited"), "2 3"},
		"behind the last rule": {forwardChain("ACCEPT", "-j DROP", "ours"), "-D -D 1 2"},
		"logged":               {forwardChain("DROP", "-j LOG", deny, `-m limit --limit 5/min -j LOG --log-prefix "-j DROP "`), "3 4"},
		"by protocol":          {forwardChain("ACCEPT", "-m conntrack --ctstate INVALID -j DROP", "-p udp -j REJECT", "-p tcp -j REJECT"), "2 3"},
		"negated":              {forwardChain("ACCEPT", "-m conntrack ! --ctstate NEW -j DROP", "! -p tcp -j DROP", "-f -j DROP"), ""},
		"in a chain":           {forwardChain("ACCEPT", deny, "-j wall", "-A wall -i eth1 -j ACCEPT", "-A wall -j DROP"), "2 3"},
		"chain that returns":   {forwardChain("ACCEPT", "-j wall", "-A wall -i eth1 -j RETURN", "-A wall -j DROP"), ""},
		"ufw":                  {forwardChain("DROP", "-j ufw-before-forward", "-j ufw-after-forward", "-j ufw-reject-forward"), "2 3"},
		"comments of the user": {
			forwardChain("DROP", `-i gln+ -m comment --comment ganglion -j ACCEPT`, `-m comment --comment "x\" --comment \"ganglion-agent: " -j ACCEPT`, "ours"),
			"",
		},
		"ufw before our return": {forwardChain("DROP", "ours", "-j ufw-before-forward", "-j ufw-after-forward"), "-D -D 2 3"},
	} {
		var got []string
		for _, line := range c.changes(&alone) {
			if w := strings.Fields(line); w[0] == "-I" {
				got = append(got, w[2])
			} else {
				got = append(got, w[0])
			}
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: %q, want %s", name, c.changes(&alone), c.want)
		}
		for _, line := range c.changes(nil) {
			if !strings.HasPrefix(line, "-D FORWARD -") || !strings.Contains(line, "gln+") || !strings.Contains(line, commentPrefix) {
				t.Errorf("%s: the removal has %s", name, line)
			}
		}
	}
}

func TestWhichFirewalldZoneEntriesAreAdded(t *testing.T) {
	type zone = map[string][]string
	join := zoneEntry{Zone: trustedZone, Kind: kindInterface, Value: linkPattern}
	for name, c := range map[string]struct {
		zoneAssignments
		added []zoneEntry
		want  string // the zone of each entry
	}{
		"default zone":   {zoneAssignments{"public", nil}, nil, "trusted trusted public"},
		"all is trusted": {zoneAssignments{trustedZone, nil}, nil, ""},
		"zone of uplink": {zoneAssignments{"public", map[string]zone{"work": {"interfaces": {"eth0"}}}}, nil, "trusted trusted work"},
		"zone of source": {
			zoneAssignments{"public", map[string]zone{"work": {"interfaces": {"eth0"}}, "home": {"sources": {"10.77.0.0/24"}}}},
			nil, "trusted trusted home",
		},
		"trusted peer":      {zoneAssignments{"public", map[string]zone{trustedZone: {"sources": {"10.77.0.2"}}}}, nil, "trusted trusted"},
		"links of the user": {zoneAssignments{"public", map[string]zone{trustedZone: {"interfaces": {linkPattern}}}}, nil, "public"},
		"our links":         {zoneAssignments{"public", map[string]zone{trustedZone: {"interfaces": {linkPattern}}}}, []zoneEntry{join}, "trusted trusted public"},
		"moved links":       {zoneAssignments{"public", map[string]zone{"dmz": {"interfaces": {linkPattern}}}}, []zoneEntry{join}, "public"},
	} {
		entries := c.entries(linked, c.added, func(netip.Addr) string { return "eth0" })
		var got []string
		for _, e := range entries {
			got = append(got, e.Zone)
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: %v, want %s", name, entries, c.want)
		}
		if i := slices.Index(entries, join); i == 0 || i > 0 && !strings.HasSuffix(entries[i-1].Value, "reject") {
			t.Errorf("%s: the links are trusted before the host's ports are closed: %v", name, entries)
		}
	}
}
