package firewall

import (
	"net"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// host is a new network namespace, in which the test's thread and its children run.
type host struct {
	*testing.T
	Host
}

func newHost(t *testing.T) *host {
	tiertest.Slow(t, "changes the rules of a real kernel")
	runtime.LockOSThread() // the thread ends with the test
	if _, err := exec.LookPath("iptables-nft"); err != nil || unix.Unshare(unix.CLONE_NEWNET) != nil {
		t.Skip("needs root, network namespaces, iptables and nft")
	}
	t.Setenv("XTABLES_LOCKFILE", t.TempDir()+"/lock")
	return &host{t, Host{Dir: t.TempDir()}}
}

func (h *host) sh(script string) string {
	h.Helper()
	out, err := exec.Command("sh", "-ec", script).Output()
	if exit, ok := err.(*exec.ExitError); ok {
		h.Fatalf("%s: %v\n%s", script, err, exit.Stderr)
	}
	return string(out)
}

func (h *host) open(need RequiredTraffic) Result {
	h.Helper()
	result, err := h.AllowTraffic(h.Context(), need)
	if err != nil {
		h.Fatal(err)
	}
	return result
}

// follow runs the commands of the advice, after which there must be none.
func (h *host) follow(want int) {
	h.Helper()
	advice := h.open(linked).Advice
	if len(advice) != want {
		h.Fatalf("advice %q, want %d", advice, want)
	}
	for _, a := range advice {
		h.sh(strings.Join(a.Commands, " && "))
	}
	if again := h.open(linked); again.Changed || again.Advice != nil {
		h.Errorf("after the commands: %+v", again)
	}
}

func TestIPTablesRulesAreAddedAndRemoved(t *testing.T) {
	const opened = `-P INPUT ACCEPT
-P FORWARD DROP
-P OUTPUT ACCEPT
-A INPUT -p tcp -m tcp --dport 7946 -m comment --comment ganglion -j ACCEPT
-A INPUT -i gln+ -m conntrack --ctstate RELATED,ESTABLISHED,DNAT -m comment --comment "ganglion-agent: services and DNS" -j ACCEPT
-A INPUT -s 10.77.0.2/32 -p udp -m udp --dport 7949 -m comment --comment "ganglion-agent: link 7949 from 10.77.0.2/32" -j ACCEPT
-A INPUT -j DROP
-A FORWARD -d 10.0.0.9/32 -j DROP
-A FORWARD -i gln+ -m comment --comment "ganglion-agent: from copies" -j ACCEPT
-A FORWARD -o gln+ -m conntrack --ctstate RELATED,ESTABLISHED,DNAT -m comment --comment "ganglion-agent: to copies" -j ACCEPT
`
	for _, program := range []string{"iptables-nft", "iptables-legacy"} {
		t.Run(program, func(t *testing.T) {
			h := newHost(t)
			do := func(script string) string { return h.sh(strings.ReplaceAll(script, "ipt", program)) }
			if h.open(linked).Changed || hasLegacyTable() || h.sh("nft list ruleset") != "" {
				t.Fatal("a host without a firewall has changed")
			}
			do("ipt -P FORWARD DROP; ipt -A INPUT -p tcp --dport 7946 -m comment --comment ganglion -j ACCEPT; ipt -A INPUT -j DROP")
			h.open(alone)
			do("ipt -A FORWARD -d 10.0.0.9 -j DROP")
			if first, second := h.open(linked), h.open(linked); !first.Changed || second.Changed || second.Advice != nil || do("ipt -S") != opened {
				t.Fatalf("%+v, then %+v:\n%s", first, second, do("ipt -S"))
			}
			if err := (Host{Dir: t.TempDir()}).RemoveAgentRules(t.Context()); err != nil || do("ipt -S") != opened {
				t.Errorf("another agent has removed rules: %v", err)
			}
			before := do("ipt -S | grep -v ganglion-agent")
			if err := h.RemoveAgentRules(t.Context()); err != nil || do("ipt -S") != before {
				t.Errorf("after Remove: %v\n%s", err, do("ipt -S"))
			}

			h.open(linked)
			h.Forbidden = true
			if h.open(linked); do("ipt -S") != before {
				t.Errorf("forbidden rules stay:\n%s", do("ipt -S"))
			}
			h.follow(2)
			if left, _ := os.ReadDir(h.Dir); len(left) > 0 {
				t.Errorf("the data directory has %v", left)
			}
		})
	}
}

func TestLegacyIPTablesHashChangesWithRulesButNotWithCounters(t *testing.T) {
	h := newHost(t)
	seen := map[uint64]bool{HashLegacyIPTablesRules(): true}
	for _, change := range []string{"-A OUTPUT -p udp -m limit --limit 1/s -j ACCEPT", "-P FORWARD DROP", "-R OUTPUT 1 -p udp -m limit --limit 2/s -j ACCEPT"} {
		h.sh("ip link set lo up; iptables-legacy " + change)
		digest := HashLegacyIPTablesRules()
		conn, err := net.Dial("udp", "127.0.0.1:9")
		if err != nil {
			t.Fatal(err)
		}
		conn.Write([]byte("counted"))
		conn.Close()
		if seen[digest] || HashLegacyIPTablesRules() != digest {
			t.Errorf("%s: digest %d, after a packet %d, earlier %v", change, digest, HashLegacyIPTablesRules(), seen)
		}
		seen[digest] = true
	}
}

func TestUserFirewallChainsAreReportedAndUnchanged(t *testing.T) {
	for name, c := range map[string]struct {
		ruleset string
		advice  int
	}{
		"policies":          {`table inet filter { chain input { type filter hook input priority 0; policy drop; }; chain forward { type filter hook forward priority 0; policy drop; }; }`, 2},
		"last rule":         {`table ip wall { chain out { type filter hook output priority 0; counter reject; }; }`, 1},
		"table of iptables": {`table ip filter { chain forward { type filter hook forward priority 0; policy drop; }; }`, 1},
		"open":              {`table inet wall { chain through { type filter hook forward priority 0; ct state invalid drop; }; }`, 0},
		"IPv6":              {`table ip6 wall { chain through { type filter hook forward priority 0; policy drop; }; }`, 0},
		"opened": {
			`table inet wall { chain more { iifname { "gln*", "br0" } accept; }; chain through { type filter hook forward priority 0; policy drop; jump more; }; }`,
			0,
		},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHost(t)
			before := h.sh("nft '" + c.ruleset + "'; nft list ruleset")
			if h.open(linked); h.sh("nft list ruleset") != before {
				t.Errorf("the user's rules have changed:\n%s", h.sh("nft list ruleset"))
			}
			h.follow(c.advice)
		})
	}
}
