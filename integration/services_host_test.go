package integration

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/network/resolver"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// neighbours is a mesh of three hosts. The app db runs on b, and shop on a and c. The agent of
// c cannot use nftables.
type neighbours struct {
	*testing.T
	r       *rig.Rig
	a, b, c *rig.Host
	db      string // its service address
	clean   string // traces of a before it had an agent
}

func TestAppsReachEachOtherByServiceAddress(t *testing.T) {
	t.Parallel()
	r := rig.New(t, 3)
	n := &neighbours{T: t, r: r, a: r.Hosts[0], b: r.Hosts[1], c: r.Hosts[2]}
	n.clean = n.traces()
	n.c.Under = []string{"setpriv", "--bounding-set=-net_admin"}
	startLabelled(r)
	shop := echoApp("shop", `TO = "${app.db.http}"`, "per_host = true\nafter = [\"db\"]\nplace { require = [\"name != 'h2'\"] }")
	if _, errs, code := n.a.CLI("plan", n.a.File("shop.hcl", shop)); code == 0 ||
		!strings.Contains(errs, `app.shop.run.env.TO: ${app.db.http}: app "db" is not declared`) {
		t.Errorf("plan without db: exit %d: %s", code, errs)
	}
	n.a.Must("apply", n.a.File("apps.hcl", shop+echoApp("db", "", on(n.b))+echoApp("shy", `LISTEN = "127.0.0.1"`, on(n.a))))
	n.db = awaitBackends(t, n.a, "db", 1)
	for _, step := range []func(){n.references, n.forwarder, n.names, n.loopback, n.flush, n.docker, n.firewall, n.redeclare, n.leave} {
		if step(); t.Failed() {
			return
		}
	}
}

func (n *neighbours) sh(h *rig.Host, script string) string {
	n.Helper()
	out, err := h.Run("sh", "-ec", script)
	if err != nil {
		n.Fatalf("on %s: %s: %v\n%s", h.Name, script, err, out)
	}
	return out
}

// reach calls an address until db answers.
func (n *neighbours) reach(from *rig.Host, network, addr string) (e echo) {
	n.Helper()
	rig.Await(n, func() (err error) {
		if e, err = call(from, network, addr, time.Second); err == nil && e.host != n.b.Name {
			return fmt.Errorf("%s answers", e.host)
		}
		return err
	})
	return e
}

// referenceOn returns the address that the copy of shop on a host has for db.
func (n *neighbours) referenceOn(h *rig.Host) string {
	n.Helper()
	st, _ := awaitReady(n.T, n.a, "shop", 2)
	for _, c := range st.Copies {
		if e, _ := call(h, "tcp", fmt.Sprintf("%s:%d", c.Addr, c.Ports["http"]), 5*time.Second); e.host == h.Name {
			return e.to
		}
	}
	n.Fatalf("no copy of shop answers on %s", h.Name)
	return ""
}

func (n *neighbours) references() {
	if got := n.referenceOn(n.a); got != n.db || got != "198.19.0.1:80" {
		n.Errorf("shop has %s, and db is at %s", got, n.db)
	}
	for _, network := range []string{"tcp", "udp"} {
		if e := n.reach(n.a, network, n.db); e.client != n.a.Addr {
			n.Errorf("%s: db sees the client %s", network, e.client)
		}
	}
	awaitOutput(n.T, n.a, "Service address: 198.19.0.1 (db.test.internal)  http=80", "status", "db")
	awaitOutput(n.T, n.a, "198.19.0.1:80  "+n.b.Addr+":", "services", "db")
}

// awaitNote waits until a command prints want on standard error, and returns the rest of that line.
func (n *neighbours) awaitNote(want string, args ...string) (rest string) {
	n.Helper()
	rig.Await(n, func() error {
		_, errs, _ := n.a.CLI(args...)
		_, after, found := strings.Cut(errs, want)
		if rest, _, _ = strings.Cut(after, "\n"); !found {
			return fmt.Errorf("%v does not say %q:\n%s", args, want, errs)
		}
		return nil
	})
	return rest
}

func (n *neighbours) forwarder() {
	addr := n.referenceOn(n.c)
	n.reach(n.c, "udp", addr)
	n.awaitNote("shop on h3 reaches other apps through a forwarder on loopback, because the agent lacks CAP_NET_ADMIN", "status", "shop")
	conn, err := n.c.Dial(context.Background(), "tcp", addr)
	if err != nil {
		n.Fatal(err)
	}
	defer conn.Close()
	n.c.Kill()
	n.reach(n.c, "tcp", addr)
	n.c.StartAgent()
	if e, err := askEcho(conn, 5*time.Second); e.host != n.b.Name || n.referenceOn(n.c) != addr {
		n.Errorf("a connection after a restart of the agent: %+v, %v", e, err)
	}
}

const getaddrinfo = `#include <netdb.h>
#include <stdio.h>
int main(int argc, char **argv) {
	struct addrinfo *found;
	char ip[64];
	return getaddrinfo(argv[1], 0, 0, &found) || getnameinfo(found->ai_addr, found->ai_addrlen, ip, sizeof ip, 0, 0, NI_NUMERICHOST) || puts(ip) < 0;
}
`

// names asks glibc and musl, through /etc/hosts and through dnsmasq with the lines of the docs.
func (n *neighbours) names() {
	for _, tool := range []string{"cc", "musl-gcc", "dnsmasq"} {
		if _, err := exec.LookPath(tool); err != nil {
			n.Skipf("needs the %s command", tool)
		}
	}

	awaitFile(n.T, n.a.HostsFile(), "198.19.0.1 db.test.internal\n")

	n.a.Start(nil, "dnsmasq.log", "dnsmasq", "--keep-in-foreground", "--conf-file=/dev/null", "--pid-file=", "--no-resolv", "--no-hosts", "--stop-dns-rebind",
		"--server=/test.internal/"+strings.Replace(resolver.Addr, ":", "#", 1), "--rebind-domain-ok=/test.internal/")
	var records []dns.RR
	rig.Await(n, func() (err error) {
		records, err = lookUp(n.a, "127.0.0.1:53", "_http._tcp.db.test.internal.", dns.TypeSRV)
		return err
	})
	srv := records[0].(*dns.SRV)
	n.reach(n.a, "tcp", fmt.Sprintf("%s:%d", n.b.Addr, srv.Port))

	source, resolv := n.a.File("lookup.c", getaddrinfo), n.a.File("resolv.conf", "nameserver 127.0.0.1\n")
	for _, cc := range []string{"cc", "musl-gcc"} {
		bin := filepath.Join(n.a.Dir, "lookup-"+cc)
		got := n.sh(n.a, fmt.Sprintf(`%[1]s -o %[2]s %[3]s; unshare -m sh -ec 'mount --bind %[4]s /etc/hosts; mount --bind %[5]s /etc/resolv.conf
			%[2]s db.test.internal; %[2]s copies.db.test.internal; %[2]s %[6]s'`, cc, bin, source, n.a.HostsFile(), resolv, srv.Target))
		if want := fmt.Sprintf("198.19.0.1\n%s\n%[1]s\n", n.b.Addr); got != want {
			n.Errorf("with %s:\n%swant:\n%s", cc, got, want)
		}
	}
}

func (n *neighbours) loopback() {
	if e, err := call(n.a, "tcp", awaitBackends(n, n.a, "shy", 1), 5*time.Second); err != nil {
		n.Errorf("on its own host: %+v, %v", e, err)
	}
	awaitBackends(n, n.b, "shy", 0)
	n.awaitNote("port http of shy/0: it listens on 127.0.0.1 alone", "status")
	awaitOutput(n.T, n.b, "no       it listens on 127.0.0.1 alone", "endpoints", "shy")
	awaitOutput(n.T, n.b, "yes", "endpoints", "db")
}

// flush replaces the ruleset, the routes and /etc/hosts, as other programs do.
func (n *neighbours) flush() {
	n.flushUnderAReader()
	n.sh(n.a, "ip route flush proto 71; echo '127.0.0.1 localhost' >"+n.a.HostsFile()+"; nft flush ruleset")
	n.reach(n.a, "tcp", n.db)
	awaitFile(n.T, n.a.HostsFile(), "198.19.0.1 db.test.internal\n")
}

// flushUnderAReader has a copy answer while the table of the client's host is missing.
func (n *neighbours) flushUnderAReader() {
	conn, err := n.a.Dial(n.Context(), "tcp", n.db)
	if err != nil {
		n.Fatal(err)
	}
	defer conn.Close()
	conn.(*net.TCPConn).SetKeepAlive(false) // a probe would find the break too
	// The copy repeats its answer, which its host drops until the table is gone.
	n.sh(n.b, fmt.Sprintf("nft 'add table ip hold; add chain ip hold out { type filter hook output priority 0; }; "+
		"add rule ip hold out tcp dport %d tcp flags & psh == psh counter drop'", conn.LocalAddr().(*net.TCPAddr).Port))
	fmt.Fprintln(conn)
	waittest.Until(n.T, "the copy has answered", func() bool { return !strings.Contains(n.sh(n.b, "nft list table ip hold"), "packets 0 ") })
	n.a.Signal(syscall.SIGSTOP)
	n.sh(n.a, "nft flush ruleset")
	n.sh(n.b, "nft delete table ip hold")
	waittest.Until(n.T, "the copy's end is reset", func() bool { return n.sh(n.b, "ss -Htn dst "+conn.LocalAddr().String()) == "" })
	n.a.Signal(syscall.SIGCONT)
	conn.SetDeadline(time.Now().Add(waittest.Timeout))
	if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
		n.Errorf("a client that only reads gets %v", err)
	}
}

// dockerRules are those that Docker sets for its default bridge, with port 80 published.
const dockerRules = `iptables-restore --noflush <<END
*filter
:FORWARD DROP
-A FORWARD -o docker0 -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A FORWARD -i docker0 -j ACCEPT
COMMIT
*nat
:DOCKER -
-A PREROUTING -m addrtype --dst-type LOCAL -j DOCKER
-A OUTPUT ! -d 127.0.0.0/8 -m addrtype --dst-type LOCAL -j DOCKER
-A POSTROUTING -s 172.17.0.0/16 ! -o docker0 -j MASQUERADE
-A DOCKER -i docker0 -j RETURN
-A DOCKER ! -i docker0 -p tcp --dport 80 -j DNAT --to-destination 172.17.0.2:80
COMMIT
END`

// docker calls db from containers of both hosts, without and with Docker's rules.
func (n *neighbours) docker() {
	if _, err := exec.LookPath("iptables-restore"); err != nil {
		n.Skip("needs the iptables-restore command")
	}
	for _, h := range []*rig.Host{n.a, n.b} {
		container := rig.New(n.T, 1).Hosts[0]
		container.IP("link", "del", "eth0")
		h.IP("link", "add", "docker0", "type", "veth", "peer", "name", "eth0", "netns", filepath.Base(container.Netns()))
		n.sh(h, "ip addr add 172.17.0.1/16 dev docker0; ip link set docker0 up; echo 1 >/proc/sys/net/ipv4/ip_forward")
		n.sh(container, "ip addr add 172.17.0.2/16 dev eth0; ip link set eth0 up; ip route add default via 172.17.0.1")
		for _, rules := range []string{"true", dockerRules} {
			n.sh(h, rules)
			for _, network := range []string{"tcp", "udp"} {
				n.reach(container, network, n.db)
				n.reach(h, network, n.db)
			}
		}
	}
}

// firewall closes all but the mesh's own ports, and runs the command that status names.
func (n *neighbours) firewall() {
	n.sh(n.b, `nft 'add table inet wall; add chain inet wall input { type filter hook input priority 0; policy drop; }
		add rule inet wall input ct state established accept; add rule inet wall input iif lo accept; add rule inet wall input th dport { 4222, 6222, 7946, 7947 } accept'`)
	command := n.awaitNote("of a copy; on h2 run: ", "status")
	awaitOutput(n.T, n.a, "a firewall blocks it; on h2 run: "+command, "endpoints", "db")
	if e, err := call(n.a, "tcp", n.db, 200*time.Millisecond); err == nil {
		n.Fatalf("%s answers through the firewall", e.host)
	}
	n.sh(n.b, command)
	n.reach(n.a, "tcp", n.db)
	n.r.AwaitHosts(len(n.r.Hosts)) // without notes
}

// redeclare deletes db, and brings it back with another service number. Copies of shop keep
// their processes and their addresses.
func (n *neighbours) redeclare() {
	before, _ := awaitReady(n.T, n.a, "shop", 2)
	if _, errs, _ := n.a.CLI("delete", "db", "--yes"); !strings.Contains(errs, "shop refers to ${app.db.http}, which is no longer declared") {
		n.Errorf("delete db: %s", errs)
	}
	n.a.Must("apply", n.a.File("db.hcl", strings.Replace(echoApp("db", "", on(n.b)),
		`port "http" { protocol = "tcp+udp" }`, "port \"http\" {\nprotocol = \"tcp+udp\"\nservice = 5432\n}", 1)))
	n.reach(n.a, "tcp", "198.19.0.1:5432")
	n.reach(n.a, "tcp", n.referenceOn(n.a))
	n.reach(n.c, "tcp", n.referenceOn(n.c))
	if now, _ := awaitReady(n.T, n.a, "shop", 2); fmt.Sprint(allPids(now)) != fmt.Sprint(allPids(before)) {
		n.Errorf("shop was restarted: %+v, before %+v", now.Copies, before.Copies)
	}
}

// traces returns all that service addresses may change on host a.
func (n *neighbours) traces() string {
	hosts, _ := os.ReadFile(n.a.HostsFile())
	return string(hosts) + n.sh(n.a, "nft list tables | grep ganglion || true; ip route show dev lo; ip rule; ss -Hlnu sport = 7953")
}

func (n *neighbours) leave() {
	awaitTraces := func(gone func(traces string) bool) {
		n.Helper()
		rig.Await(n, func() error {
			if got := n.traces(); !gone(got) {
				return fmt.Errorf("left on the host:\n%s", got)
			}
			return nil
		})
	}

	n.a.StopAgent()
	n.a.StartAgent("--dns", "off")
	awaitTraces(func(got string) bool { return !strings.Contains(got, ".internal") && !strings.Contains(got, "7953") })
	n.reach(n.a, "tcp", n.db)

	n.a.StopAgent()
	n.a.StartAgent()
	awaitFile(n.T, n.a.HostsFile(), "db.test.internal")

	for _, h := range []*rig.Host{n.c, n.a} {
		h.Must("leave", "--yes")
	}
	awaitTraces(func(got string) bool { return got == n.clean })
	rig.Await(n.T, func() error {
		if left := n.c.Pids(); len(left) != 1 {
			return fmt.Errorf("beside the agent, processes are left on %s: %v", n.c.Name, left)
		}
		return nil
	})
}
