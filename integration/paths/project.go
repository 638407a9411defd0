package paths

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/miekg/dns"

	"github.com/ganglion-mesh/ganglion/integration/images"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// Projects are two sets with several networks each, as Compose projects have them:
//
//	set    app    host  networks
//	store  proxy  H1    front, edge (external)
//	store  side   H1    the namespace of proxy
//	store  api    H2    front, back (internal); it never gets ready
//	store  db     H1    back (internal)
//	wiki   app    H2    default, edge (external)
type Projects struct {
	t       testing.TB
	mesh    Mesh
	mark    string
	release int
	served  map[string]bool // the network namespaces in which the test answers
}

const storeFile = `
app "store-proxy" {
  service = "Proxy"
  run {
    {image}
    args        = ["{mark}proxy"]
    network     = "own"
    env         = { RELEASE = "{release}" }
    extra_hosts = { "host.docker.internal" = "host-gateway", printer = "192.0.2.7" }
    dns         = ["{lan}"]
  }
  network "front" {}
  network "edge" { external = true }
  port "a" {
    static  = 80
    publish = "8081"
  }
  port "b" {
    static  = 80
    publish = "8082"
  }
  port "side" {
    static  = 8000
    publish = "8083"
  }
  port "rtp" {
    static   = 10000
    publish  = "10000"
    count    = 101
    protocol = "udp"
  }
  port "shifted" {
    static   = 30000
    publish  = "40000"
    count    = 16384
    protocol = "tcp+udp"
  }
  {h1}
}
app "store-side" {
  service = "side"
  run {
    {image}
    args    = ["{mark}side"]
    network = "app:store-proxy"
    env     = { PORT = "8000" }
  }
  {h1}
}
app "store-api" {
  service = "API_v1"
  run {
    {image}
    args    = ["{mark}api"]
    network = "own"
  }
  network "front" { aliases = ["api.example"] }
  network "back" { internal = true }
  port "main" { static = 80 }
  port "closed" { static = 81 }
  check "tcp" {
    port  = "closed"
    grace = "50m"
  }
  place { host = "{h2name}" }
  update { deadline = "1h" }
}
app "store-db" {
  service = "db"
  run {
    {image}
    args    = ["{mark}db"]
    network = "own"
  }
  network "back" { internal = true }
  port "main" {
    static  = 80
    publish = "8084"
  }
  {h1}
}`

const wikiFile = `
app "wiki-app" {
  service = "app"
  run {
    {image}
    args    = ["{mark}app"]
    network = "own"
  }
  network "default" {}
  network "edge" {
    external = true
    aliases  = ["wiki", "api.example"]
  }
  place { host = "{h2name}" }
}`

// DeployProjects applies the sets, and waits until all their paths are right. The mesh may have the
// apps of Deploy.
func DeployProjects(t testing.TB, m Mesh) *Projects {
	t.Helper()
	p := &Projects{t: t, mesh: m, mark: rand.Text(), served: map[string]bool{}}
	serve(t, place(m.LAN), ":90")
	serve(t, place(m.H1), ":40001") // within a published range
	serveDNS(t, place(m.LAN))
	p.apply("wiki", wikiFile)
	p.Update()
	return p
}

func place(m Machine) Place { return Place{Name: m.Name, Netns: m.Netns, Addr: m.Addr} }

func (p *Projects) apply(set, text string) {
	m := p.mesh
	text = strings.NewReplacer("{image}", fmt.Sprintf("image = %q\nexpose = false", m.Image), "{mark}", p.mark, "{release}", fmt.Sprint(p.release),
		"{lan}", m.LAN.Addr, "{h2name}", m.H2.Name, "{h1}", fmt.Sprintf("place { host = %q }\nupdate { healthy_for = \"100ms\" }", m.H1.Name)).Replace(text)
	m.Ganglion("apply", "--detach", "--set", set, m.File(set+".hcl", text))
}

// Update applies a new version of proxy, and waits until it runs and all paths are right.
func (p *Projects) Update() {
	p.t.Helper()
	p.release++
	p.apply("store", storeFile)
	waittest.For(p.t, "the paths of the projects are right", p.Check)
}

// find returns the copy of a service, and makes the test answer in its network.
func (p *Projects) find(service string) (Place, error) {
	dir, err := processOf(p.mark + service)
	if err != nil {
		return Place{}, err
	}
	at := Place{Name: service, Netns: dir + "/ns/net"}
	id, err := os.Readlink(at.Netns)
	if err != nil {
		return at, err
	}
	if at.Addr, err = addrOf(p.t.Context(), at); err != nil {
		return at, err
	}
	if env, _ := os.ReadFile(dir + "/environ"); service == "proxy" && !strings.Contains(string(env), fmt.Sprintf("RELEASE=%d\x00", p.release)) {
		return at, errors.New("proxy has an earlier version")
	}
	if service != "side" && !p.served[id] {
		p.served[id] = true
		for _, port := range []string{":80", ":10100", ":30000", ":30001", ":46383"} {
			serve(p.t, at, port)
		}
	}
	return at, nil
}

// Check checks the names and the paths. It needs agents.
func (p *Projects) Check() error {
	var proxy, side, api, db, wiki Place
	for service, at := range map[string]*Place{"proxy": &proxy, "side": &side, "api": &api, "db": &db, "app": &wiki} {
		var err error
		if *at, err = p.find(service); err != nil {
			return err
		}
	}
	if side.Addr != proxy.Addr {
		return fmt.Errorf("side has the address %s, and proxy %s", side.Addr, proxy.Addr)
	}
	var errs []error
	resolve := func(from Place, name string) string { // both ways must agree
		inFile, asked := inHostsFile(from, name), lookUp(p.t.Context(), from, name)
		if inFile != asked {
			errs = append(errs, fmt.Errorf("%s in %s is %q by /etc/hosts, and %q by DNS", name, from.Name, inFile, asked))
		}
		return asked
	}
	is := func(what, got, want string) {
		if got != want {
			errs = append(errs, fmt.Errorf("%s: %q, want %q", what, got, want))
		}
	}
	is("own name before the copy is ready", resolve(api, "api_V1"), api.Addr)
	is("own name in a guest", resolve(side, "proxy"), proxy.Addr)
	is("name in another network", resolve(db, "proxy"), "")
	is("name in another set", resolve(wiki, "API_v1"), "")
	is("the host in a guest", inHostsFile(side, "host.docker.internal"), proxy.gateway())
	is("the host", inHostsFile(proxy, "host.docker.internal"), proxy.gateway())
	is("extra host", inHostsFile(proxy, "printer"), "192.0.2.7")
	is("name at run.dns", lookUp(p.t.Context(), side, outsideName), outsideAddr)
	if err := errors.Join(errs...); err != nil {
		return err
	}
	h1, h2, lan := place(p.mesh.H1), place(p.mesh.H2), place(p.mesh.LAN)
	sees := func(server Place, client string) string { return server.Name + " sees " + client }
	toDB, toAPI := resolve(api, "db"), resolve(proxy, "API_v1")
	list := []path{
		{"copy that is not ready", proxy, "tcp", toAPI + ":80", sees(api, proxy.Addr)},
		{"the same, by its address", proxy, "tcp", api.Addr + ":80", sees(api, proxy.Addr)},
		{"the same, where it does not listen yet", proxy, "tcp", toAPI + ":81", refused},
		{"alias that another set has too", side, "tcp", resolve(side, "api.example") + ":80", sees(api, proxy.Addr)},
		{"internal network", api, "tcp", toDB + ":80", sees(db, api.Addr)},
		{"out of an internal network, by the app's name", db, "tcp", resolve(db, "store-api") + ":80", sees(api, db.Addr)},
		{"external network", proxy, "tcp", resolve(proxy, "wiki") + ":80", sees(wiki, proxy.Addr)},
		{"external network, back", wiki, "tcp", resolve(wiki, "Proxy") + ":80", sees(proxy, wiki.Addr)},
		{"outside, with one internal network of two", api, "tcp", lan.Addr + ":90", sees(lan, h2.Addr)},
		{"no common network", proxy, "tcp", toDB + ":80", refused},
		{"no common network, by address", db, "tcp", proxy.Addr + ":80", refused},
		{"no common network, other set", wiki, "tcp", toAPI + ":80", refused},
		{"internal to the outside", db, "tcp", lan.Addr + ":90", refused},
		{"internal to a published port", db, "tcp", db.gateway() + ":8081", refused},
		{"published port of an internal app", lan, "tcp", h1.Addr + ":8084", refused},
		{"published once", lan, "tcp", h1.Addr + ":8081", sees(proxy, lan.Addr)},
		{"published twice", lan, "tcp", h1.Addr + ":8082", sees(proxy, lan.Addr)},
		{"end of a range", lan, "udp", h1.Addr + ":10100", sees(proxy, lan.Addr)},
		{"other protocol of a range", lan, "tcp", h1.Addr + ":10100", refused},
		{"after a range", lan, "tcp", h1.Addr + ":56384", refused},
		{"program of the host within a range", lan, "tcp", h1.Addr + ":40001", sees(h1, lan.Addr)},
		{"the same port at another host", lan, "tcp", h2.Addr + ":40001", sees(proxy, api.gateway())},
		{"range at 127.0.0.1", h1, "tcp", "127.0.0.1:40000", sees(proxy, proxy.gateway())},
		{"end of a shifted range", lan, "tcp", h1.Addr + ":56383", sees(proxy, lan.Addr)},
		{"the same over UDP", lan, "udp", h1.Addr + ":56383", sees(proxy, lan.Addr)},
	}
	conn, err := rig.DialIn(p.t.Context(), lan.Netns, "tcp", h1.Addr+":8083")
	if err == nil {
		_, err = images.Ask("static", conn)
	}
	if err != nil {
		return fmt.Errorf("published port of proxy to side: %w", err)
	}
	return errors.Join(append(errs, check(list, true))...)
}

// inHostsFile returns the address of a name in the hosts file of a copy, or "".
func inHostsFile(p Place, name string) string {
	text, _ := os.ReadFile(filepath.Join(p.Netns, "../../root/etc/hosts"))
	for line := range strings.Lines(string(text)) {
		if fields := strings.Fields(line); len(fields) > 1 && slices.ContainsFunc(fields[1:], func(n string) bool { return strings.EqualFold(n, name) }) {
			return fields[0]
		}
	}
	return ""
}

// lookUp asks the resolver of a copy. It returns "" unless that has an address.
func lookUp(ctx context.Context, p Place, name string) string {
	conn, err := rig.DialIn(ctx, p.Netns, "udp", "127.0.0.11:53")
	if err != nil {
		return ""
	}
	defer conn.Close()
	m, _, _ := (&dns.Client{Timeout: answerLimit}).ExchangeWithConnContext(ctx, new(dns.Msg).SetQuestion(name+".", dns.TypeA), &dns.Conn{Conn: conn})
	if m == nil || len(m.Answer) == 0 {
		return ""
	}
	return dns.Field(m.Answer[0], 1)
}

// The only name that serveDNS knows.
const outsideName, outsideAddr = "outside.test", "192.0.2.9"

func serveDNS(t testing.TB, p Place) {
	var conn net.PacketConn
	if err := rig.In(p.Netns, func() (err error) { conn, err = net.ListenPacket("udp4", p.Addr+":53"); return err }); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	go func() {
		_ = dns.ActivateAndServe(nil, conn, dns.HandlerFunc(func(w dns.ResponseWriter, q *dns.Msg) { // ends with conn
			m := new(dns.Msg).SetRcode(q, dns.RcodeNameError)
			if rr, _ := dns.NewRR(outsideName + ". A " + outsideAddr); q.Question[0].Name == rr.Header().Name {
				m.Rcode, m.Answer = dns.RcodeSuccess, []dns.RR{rr}
			}
			_ = w.WriteMsg(m) // the client judges
		}))
	}()
}
