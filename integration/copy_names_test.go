package integration

import (
	"bufio"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/ganglion-mesh/ganglion/integration/images"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/network/resolver"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

const lookupInGo = "integration/testdata/lookup"

func TestBuildTheNameLookupProgram(t *testing.T) { tiertest.Program(t, lookupInGo) }

// proxyByName makes nginx pass /via/NAME and /brief/NAME on to the app NAME. For the second kind it
// forgets a name after a second.
const proxyByName = `listen 80;
resolver_timeout 2s;
location ~ ^/via/(.+)$ { resolver 127.0.0.11; proxy_pass http://$1/health; }
location ~ ^/brief/(.+)$ { resolver 127.0.0.11 valid=1s; proxy_pass http://$1/health; }
`

// The answers of two name servers for www.outside.test, which show the server that a query has reached.
const (
	byHostsStub = "192.0.2.1"
	byLANServer = "192.0.2.2"
)

// namedCopies is a host with copies of nginx, whose resolver is a stub at 127.0.0.53.
type namedCopies struct {
	*testing.T
	host  *rig.Host
	image string
}

func newNamedCopies(t *testing.T) *namedCopies {
	tiertest.Slow(t, "needs real hosts")
	for _, tool := range []string{"cc", "musl-gcc", "dnsmasq"} {
		if _, err := exec.LookPath(tool); err != nil {
			t.Skipf("needs the %s command", tool)
		}
	}
	r := rig.New(t, 2)
	n, lan := &namedCopies{T: t, host: r.Hosts[0]}, r.Hosts[1]
	files := map[string][]byte{"etc/nginx/listen.conf": []byte(proxyByName)}
	programs := map[string]string{"go": tiertest.Program(t, lookupInGo)}
	for libc, cc := range map[string]string{"glibc": "cc", "musl": "musl-gcc -static"} {
		programs[libc] = filepath.Join(n.host.Dir, libc)
		if out, err := n.host.Run("sh", "-c", cc+" -o "+programs[libc]+" "+n.host.File("lookup.c", getaddrinfo)); err != nil {
			t.Fatal(out, err)
		}
	}
	for name, path := range programs {
		var err error
		if files["lookup-"+name], err = os.ReadFile(path); err != nil {
			t.Fatal(err)
		}
	}
	n.image = images.Variant(t, "nginx", files)

	if err := errors.Join(os.MkdirAll(n.host.Dir+"/etc", 0o755), os.MkdirAll(n.host.Dir+"/run/systemd/resolve", 0o755)); err != nil {
		t.Fatal(err)
	}
	n.host.File("etc/resolv.conf", "nameserver 127.0.0.53\n")
	n.host.File("run/systemd/resolve/resolv.conf", "nameserver "+lan.Addr+"\n")
	for h, server := range map[*rig.Host][2]string{n.host: {"127.0.0.53", byHostsStub}, lan: {lan.Addr, byLANServer}} {
		h.Start(nil, "dnsmasq.log", "dnsmasq", "--keep-in-foreground", "--conf-file=/dev/null", "--pid-file=", "--no-resolv", "--no-hosts",
			"--bind-interfaces", "--listen-address="+server[0], "--local=/#/", "--host-record=www.outside.test,"+server[1])
		rig.Await(t, func() error {
			_, err := lookUp(n.host, server[0]+":53", "www.outside.test.", dns.TypeA)
			return err
		})
	}
	n.host.StartAgent()
	n.host.Must("init", "--name", "test")
	return n
}

// apply runs one copy of each app, and returns their service addresses.
func (n *namedCopies) apply(set string, apps ...string) (addrs []string) {
	text := ""
	for _, app := range apps {
		text += fmt.Sprintf(`app %q {
  run {
    image   = %q
    network = "own"
    command = ["sh", "-c", "echo 192.0.2.9 appended >>/etc/hosts && exec nginx -g 'daemon off;'"]
  }
  port "http" { static = 80 }
  check "tcp" { every = "200ms" }
  update { healthy_for = "200ms" }
}
`, app, n.image)
	}
	n.host.Must("apply", "--set", set, n.host.File(set+".hcl", text))
	for _, app := range apps {
		addrs = append(addrs, strings.TrimSuffix(awaitBackends(n, n.host, app, 1), ":80"))
	}
	return addrs
}

// resolves waits until glibc, musl and Go in the copy with a pid all find the addresses for the
// names. An empty address stands for a name that does not resolve.
func (n *namedCopies) resolves(pid int, want map[string]string) {
	n.Helper()
	rig.Await(n, func() (wrong error) {
		for name, addr := range want {
			for _, program := range []string{"/lookup-glibc", "/lookup-musl", "/lookup-go"} {
				out, err := exec.Command("nsenter", "-t", strconv.Itoa(pid), "-m", "-n", "-u", program, name).CombinedOutput()
				if strings.TrimSpace(string(out)) != addr {
					wrong = errors.Join(wrong, fmt.Errorf("%s %s: %q, %w, want %q", program, name, out, err, addr))
				}
			}
		}
		return wrong
	})
}

// proxies waits until the nginx at addr answers a request for a path with a status.
func (n *namedCopies) proxies(addr, path string, status int) {
	n.Helper()
	rig.Await(n, func() error {
		conn, err := n.host.Dial(n.Context(), "tcp", addr+":80")
		if err != nil {
			return err
		}
		defer conn.Close()
		conn.SetDeadline(time.Now().Add(10 * time.Second))
		fmt.Fprintf(conn, "GET %s HTTP/1.0\r\n\r\n", path)
		answer, err := http.ReadResponse(bufio.NewReader(conn), nil)
		if err != nil {
			return err
		}
		if answer.Body.Close(); answer.StatusCode != status {
			return fmt.Errorf("nginx answers %s for %s, want %d", answer.Status, path, status)
		}
		return nil
	})
}

// TestDNSNamesResolveInsideCopies asks four resolvers in a copy with a network of its own, with and without an agent.
func TestDNSNamesResolveInsideCopies(t *testing.T) {
	t.Parallel()
	n := newNamedCopies(t)
	blog, shop := n.apply("blog", "blog")[0], n.apply("shop", "web", "db")
	st, _ := awaitReady(t, n.host, "web", 1)
	web, pid := shop[0], st.Copies[0].Pid
	var records []dns.RR
	rig.Await(t, func() (err error) {
		records, err = lookUp(n.host, resolver.Addr, "0.copies.web.test.internal.", dns.TypeA)
		return err
	})
	own := records[0].(*dns.A).A.String()
	n.resolves(pid, map[string]string{
		"db": shop[1], "blog": "", "web-0": own, "www.outside.test": byHostsStub, "blog.test.internal": blog, "copies.web.test.internal": own,
	})
	n.proxies(web, "/via/db", http.StatusOK)
	n.proxies(blog, "/via/blog", http.StatusOK)

	// Without an agent, the hosts file has the set, and the host's name server gets all queries.
	n.host.Kill()
	withoutAgent := map[string]string{
		"db": shop[1], "db.test.internal": shop[1], "blog": "", "web-0": own, "appended": "192.0.2.9", "www.outside.test": byLANServer,
	}
	rig.Await(t, func() error { // a query would wait for its timeout until then
		if out, err := n.host.Run("nft", "list", "set", "ip", "ganglion", "dns-alive"); err != nil || strings.Contains(out, "elements") {
			return fmt.Errorf("the kernel still sends queries to the agent: %s, %w", out, err)
		}
		return nil
	})
	n.resolves(pid, withoutAgent)
	n.proxies(web, "/via/db", http.StatusOK)

	// The next agent adopts the copy, and gives it the name of a new app although dns is off.
	n.host.StartAgent("--dns", "off")
	withoutAgent["cache"] = n.apply("shop", "web", "db", "cache")[2]
	n.resolves(pid, map[string]string{"cache": withoutAgent["cache"], "www.outside.test": byHostsStub})
	n.proxies(web, "/brief/cache", http.StatusOK)

	// nginx keeps its socket. Its queries follow an agent that stops, and one that returns.
	n.host.StopAgent()
	n.resolves(pid, withoutAgent)
	n.proxies(web, "/brief/db", http.StatusBadGateway)
	n.host.StartAgent()
	n.proxies(web, "/brief/db", http.StatusOK)
}
