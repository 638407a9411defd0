// Package paths checks who reaches whom when copies have networks of their own. It deploys two sets
// of apps on a mesh of two hosts, and connects from inside the copies, the hosts and a neighbour on
// their LAN. The tests of both drivers and of other firewalls share it.
package paths

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// Machine is a host or a neighbour.
type Machine struct {
	Name  string // of a host in the mesh
	Netns string // the path of its network namespace
	Addr  string
}

// Mesh is a mesh of two hosts without apps. Deploy gives the neighbour routes to the ranges of
// services and copies, through H1.
type Mesh struct {
	H1, H2, LAN Machine
	Image       string // the image "static" of package images, as H1 names it
	// Firewalled is set if another firewall may drop what ganglion would refuse.
	Firewalled bool

	Ganglion func(args ...string) string       // runs a command on H1, which has to succeed
	File     func(name, content string) string // writes a file on H1, and returns its path there
}

// Place is an end of a path.
type Place struct {
	Name, Netns string
	Addr        string // its own
	Service     string // of a copy's app
}

// Net is a deployed Mesh. Web and Cache run on H1, and DB on H2; they are the set shop. Blog runs
// on H1 and BlogDB on H2; they are the set blog, and BlogDB refers to Cache.
type Net struct {
	Web, Cache, DB, Blog, BlogDB Place
	H1, H2, LAN                  Place

	firewalled bool
}

// Deploy applies the apps, and waits until all open paths work. The test's own process answers in
// the networks of the copies, at ports 80, 5432 and 9999.
func Deploy(t testing.TB, m Mesh) *Net {
	t.Helper()
	mark := rand.Text()
	app := func(name string, on Machine, run, rest string) string {
		return fmt.Sprintf("app %q {\nrun {\nimage = %q\nnetwork = \"own\"\nargs = [%q]\n%s\n}\nplace {\nhost = %q\n}\nupdate {\nhealthy_for = \"100ms\"\n}\n%s\n}\n",
			name, m.Image, mark+name, run, on.Name, rest)
	}
	port := func(number int, more string) string {
		return fmt.Sprintf("port \"main\" {\nstatic = %d\n%s\n}", number, more)
	}
	m.Ganglion("apply", "--set", "shop", m.File("shop.hcl",
		app("web", m.H1, "", port(80, "publish = \"8080\"\nprotocol = \"tcp+udp\""))+
			app("cache", m.H1, "", port(80, ""))+
			app("db", m.H2, "", port(5432, `publish = "127.0.0.1:15432"`))))
	m.Ganglion("apply", "--set", "blog", m.File("blog.hcl",
		app("blog", m.H1, "expose = false", "")+
			app("blogdb", m.H2, `env = { CACHE = "${app.cache.main}" }`, port(5432, ""))))
	var services api.Services
	if err := json.Unmarshal([]byte(m.Ganglion("services", "--json")), &services); err != nil {
		t.Fatal(err)
	}
	n := &Net{
		H1: Place{"h1", m.H1.Netns, m.H1.Addr, ""}, H2: Place{"h2", m.H2.Netns, m.H2.Addr, ""}, LAN: Place{"lan", m.LAN.Netns, m.LAN.Addr, ""},
		firewalled: m.Firewalled,
	}
	for name, p := range map[string]*Place{"web": &n.Web, "cache": &n.Cache, "db": &n.DB, "blog": &n.Blog, "blogdb": &n.BlogDB} {
		service, _ := services.Service(name)
		dir, err := processOf(mark + name)
		if *p = (Place{Name: name, Netns: dir + "/ns/net", Service: service.Addr.String()}); err == nil {
			p.Addr, err = addrOf(t.Context(), *p)
		}
		if err != nil {
			t.Fatal(err)
		}
		for _, at := range []string{":80", ":5432", ":9999"} {
			serve(t, *p, at)
		}
	}
	serve(t, n.LAN, ":80")
	serve(t, n.H1, ":2222")
	serve(t, n.H1, "127.0.0.1:2525")
	for _, to := range []netip.Prefix{services.Range, services.Network.Range} {
		Sh(t, n.LAN, fmt.Sprintf("ip route replace %s via %s", to, n.H1.Addr))
	}
	waittest.For(t, "the open paths work", n.Open)
	return n
}

// processOf returns the directory in /proc of the process that has a last argument.
func processOf(arg string) (string, error) {
	files, _ := filepath.Glob("/proc/[0-9]*/cmdline")
	for _, file := range files {
		if args, _ := os.ReadFile(file); strings.HasSuffix(string(args), "\x00"+arg+"\x00") {
			return filepath.Dir(file), nil
		}
	}
	return "", fmt.Errorf("no process has the argument %s", arg)
}

// addrOf returns the address of a copy.
func addrOf(ctx context.Context, p Place) (string, error) {
	conn, err := rig.DialIn(ctx, p.Netns, "udp", "192.0.2.1:9") // sends nothing
	if err != nil {
		return "", err
	}
	defer conn.Close()
	return netip.MustParseAddrPort(conn.LocalAddr().String()).Addr().String(), nil
}

// gateway returns the address that the host of a copy has in its block.
func (p Place) gateway() string { return p.Addr[:strings.LastIndex(p.Addr, ".")] + ".1" }

// path is one connection with its outcome: "SERVER sees CLIENT", refused or silence.
type path struct {
	what    string
	from    Place
	network string
	to      string
	want    string
}

// Open checks the paths that must work, and the address that each server sees.
func (n *Net) Open() error {
	sees := func(server Place, client string) string { return server.Name + " sees " + client }
	h1, h2 := n.Web.gateway(), n.DB.gateway()
	list := []path{
		{"first 5432 of h2", n.Web, "tcp", n.DB.Service + ":5432", sees(n.DB, n.Web.Addr)},
		{"second 5432 of h2", n.Blog, "tcp", n.BlogDB.Service + ":5432", sees(n.BlogDB, n.Blog.Addr)},
		{"app without a port", n.BlogDB, "tcp", n.Blog.Service + ":9999", sees(n.Blog, n.BlogDB.Addr)},
		{"reference to another set", n.BlogDB, "tcp", n.Cache.Service + ":80", sees(n.Cache, n.BlogDB.Addr)},
		{"address of a copy", n.Web, "tcp", n.DB.Addr + ":5432", sees(n.DB, n.Web.Addr)},
		{"own published port", n.Web, "tcp", n.H1.Addr + ":8080", sees(n.Web, h1)},
		{"published port of another set", n.Blog, "tcp", n.H1.Addr + ":8080", sees(n.Web, n.Blog.Addr)},
		{"port published at 127.0.0.1, copy elsewhere", n.H1, "tcp", "127.0.0.1:15432", sees(n.DB, h1)},
		{"host to a service", n.H1, "tcp", n.DB.Service + ":5432", sees(n.DB, h1)},
		{"host to a copy", n.H1, "tcp", n.Web.Addr + ":80", sees(n.Web, h1)},
	}
	if !n.firewalled {
		list = append(list, path{"copy to a program of its host", n.Web, "tcp", h1 + ":2222", sees(n.H1, n.Web.Addr)})
	}
	for _, network := range []string{"tcp", "udp"} {
		list = append(list, []path{
			{"other host, undeclared port", n.Web, network, n.DB.Service + ":9999", sees(n.DB, n.Web.Addr)},
			{"same host, undeclared port", n.Web, network, n.Cache.Service + ":9999", sees(n.Cache, n.Web.Addr)},
			{"own service address", n.Web, network, n.Web.Service + ":80", sees(n.Web, h1)},
			{"LAN to a published port", n.LAN, network, n.H1.Addr + ":8080", sees(n.Web, n.LAN.Addr)},
			{"the same, at a host without a copy", n.LAN, network, n.H2.Addr + ":8080", sees(n.Web, h2)},
			{"published port at 127.0.0.1", n.H1, network, "127.0.0.1:8080", sees(n.Web, h1)},
			{"copy to the outside", n.Web, network, n.LAN.Addr + ":80", sees(n.LAN, n.H1.Addr)},
		}...)
	}
	return check(list, true)
}

// Closed checks the paths that must not work.
func (n *Net) Closed() error {
	return check(append(n.closed(), path{"nobody listens", n.Web, "tcp", n.DB.Service + ":1", refused}), !n.firewalled)
}

// ClosedWithoutRules checks the same paths while the hosts have no nftables table. Besides, a copy
// that changes its routes must not reach the loopback of its host.
func (n *Net) ClosedWithoutRules(t testing.TB) error {
	Sh(t, n.Blog, "echo 1 >/proc/sys/net/ipv4/conf/eth0/route_localnet; ip addr del 127.0.0.1/8 dev lo")
	defer Sh(t, n.Blog, "ip addr add 127.0.0.1/8 dev lo")
	return check(append(n.closed(), path{"copy to the loopback of its host", n.Blog, "tcp", "127.0.0.1:2525", silence}), false)
}

func (n *Net) closed() []path {
	return []path{
		{"other set, service", n.Blog, "tcp", n.DB.Service + ":5432", refused},
		{"other set, service that only another app refers to", n.Blog, "tcp", n.Cache.Service + ":80", refused},
		{"other set, copy elsewhere", n.Blog, "tcp", n.DB.Addr + ":5432", refused},
		{"other set, copy here", n.Blog, "tcp", n.Cache.Addr + ":5432", refused},
		{"LAN with a route, to a copy", n.LAN, "tcp", n.Cache.Addr + ":5432", silence},
		{"LAN with a route, to a service", n.LAN, "tcp", n.DB.Service + ":5432", refused},
		{"LAN to a port published at 127.0.0.1", n.LAN, "tcp", n.H1.Addr + ":15432", refused},
	}
}

// check tries all paths at once. Unless exact is set, any failure to connect is as good as another.
func check(list []path, exact bool) error {
	errs := make([]error, len(list))
	var all sync.WaitGroup
	for i, p := range list {
		all.Go(func() {
			limit := answerLimit
			if !exact || p.want == silence {
				limit = silenceLimit
			}
			if got := ask(p.from, p.network, p.to, limit); got != p.want && (exact || strings.Contains(got, " sees ")) {
				errs[i] = fmt.Errorf("%s: %s from %s to %s: %s, want %s", p.what, p.network, p.from.Name, p.to, got, p.want)
			}
		})
	}
	all.Wait()
	return errors.Join(errs...)
}
