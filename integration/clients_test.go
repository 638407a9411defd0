package integration

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/images"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/network/kernel"
)

// The clients of besideTheInternet, and the prefixes of its hosts' addresses.
const (
	publicClient, publicHost = "203.0.113.99", "203.0.113."
	publicHost6              = "2001:db8::"
	vpnClient, vpnHost       = "100.64.0.99", "100.64.0."
	localHost6               = "fd88::"
)

// besideTheInternet returns a mesh of two hosts, and a machine without an agent. All have private and public addresses of both
// families. The hosts advertise public addresses, and connect from other public ones.
func besideTheInternet(t *testing.T) (h1, h2, outside *rig.Host) {
	r := rig.New(t, 3)
	all := r.Hosts
	for i, h := range all {
		last := []string{"1", "2", "99"}[i]
		h.IP("addr", "add", publicHost+last+"/24", "dev", "eth0")
		h.IP("addr", "add", vpnHost+last+"/24", "dev", "eth0")
		h.IP("addr", "add", publicHost6+last+"/64", "dev", "eth0", "nodad")
		h.IP("addr", "add", localHost6+last+"/64", "dev", "eth0", "nodad")
		h.Addr = publicHost + "1" + last
		h.IP("addr", "add", h.Addr+"/24", "dev", "eth0")
	}
	r.Hosts = all[:2]
	defer func() { r.Hosts = all }()
	startLabelled(r)
	return all[0], all[1], all[2]
}

func TestDynamicPortAdmitsOnlyHostsAndPrivateClients(t *testing.T) {
	t.Parallel()
	h1, h2, outside := besideTheInternet(t)
	apply := func(port, more string) {
		h1.Must("apply", h1.File("echo.hcl", strings.Replace(echoApp("echo", "", on(h1)+"\n"+more), `{ protocol = "tcp+udp" }`, "{\nprotocol = \"tcp+udp\"\n"+port+"\n}", 1)))
	}
	apply("", "")
	first, service := readyCopies(t, h1, "echo", 1)[0], awaitBackends(t, h2, "echo", 1)
	port := strconv.Itoa(first.Ports["http"])

	// The clients that must get an answer go first, so that silence afterwards is no slow machine.
	expect := func(when string, admitted, dropped []string) {
		t.Helper()
		rig.Await(t, func() error {
			for _, network := range []string{"tcp", "udp"} {
				if _, err := call(h2, network, net.JoinHostPort(publicHost+"1", port), time.Second); err != nil {
					return fmt.Errorf("%s: h2 is not admitted: %w", when, err)
				}
				for _, host := range admitted {
					if _, err := call(outside, network, net.JoinHostPort(host+"1", port), time.Second); err != nil {
						return fmt.Errorf("%s: %w", when, err)
					}
				}
				for _, host := range dropped {
					if got, err := call(outside, network, net.JoinHostPort(host+"1", port), 300*time.Millisecond); err == nil {
						return fmt.Errorf("%s: the copy answers %s over %s", when, got.client, network)
					}
				}
			}
			return nil
		})
	}
	private, public := []string{"10.88.0.", vpnHost, localHost6}, []string{publicHost, publicHost6}
	expect("by default", private, public)

	// A neighbour can route the service addresses to a host.
	at := netip.MustParseAddrPort(service).Addr().String()
	outside.IP("route", "add", at, "via", vpnHost+"1")
	if _, err := call(outside, "tcp", service, 5*time.Second); err != nil {
		t.Errorf("a private neighbour: %v", err)
	}
	if out, err := h2.Run("sh", "-ec", "echo 1 >/proc/sys/net/ipv4/ip_forward"); err != nil {
		t.Fatal(out, err)
	}
	outside.IP("route", "replace", at, "via", publicHost+"2")
	if got, err := call(outside, "tcp", service, time.Second); err == nil {
		t.Errorf("a public neighbour reaches the copy as %s", got.client)
	}

	h1.StopAgent()
	expect("without an agent", private, public)
	h1.StartAgent()
	if out, err := h1.Run("nft", "flush ruleset"); err != nil {
		t.Fatal(out, err)
	}
	expect("after a reload of the firewall", private, public)

	h2.Must("mesh", "set", "private_ranges=2001:db8::/32")
	expect("with private_ranges", append(private, publicHost6), []string{publicHost})
	apply("", `route "echo.example.com" {`+"\ntls = \"off\"\nclients = [\""+vpnClient+"\", \""+publicClient+"\"]\n}")
	expect("with clients of a route", []string{vpnHost}, []string{"10.88.0.", localHost6, publicHost, publicHost6})
	apply(`clients = ["0.0.0.0/0", "::/0"]`, "")
	expect("opened", append(private, public...), nil)
	if now := readyCopies(t, h1, "echo", 1)[0]; now.Pid != first.Pid {
		t.Error("the copy has restarted")
	}
}

func TestPublicClientOfAPublishedPortNeverLooksPrivate(t *testing.T) {
	t.Parallel()
	image := images.Archive(t, "static")
	h1, h2, outside := besideTheInternet(t)
	app := serverApp("web", image, "own", ":9090", on(h1)+"\nport \"mail\" {\nstatic = 25\npublish = 2525\n}")
	h1.Must("apply", h1.File("web.hcl", strings.Replace(app, `check "tcp" {}`, `check "tcp" { port = "http" }`, 1)))
	awaitBackends(t, h2, "web", 1)
	l, err := rig.ListenIn(netnsOfCopy(readyCopies(t, h1, "web", 1)[0]), "tcp4", ":25")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			fmt.Fprintln(conn, "copy", conn.RemoteAddr().(*net.TCPAddr).IP)
			context.AfterFunc(t.Context(), func() { conn.Close() })
		}
	}()

	for called, want := range map[string]string{
		publicHost + "1": publicClient, vpnHost + "1": vpnClient, publicHost + "2": kernel.PublicClient, vpnHost + "2": "10.198.",
	} {
		rig.Await(t, func() error {
			if got, err := call(outside, "tcp", called+":2525", time.Second); err != nil || !strings.HasPrefix(got.client, want) {
				return fmt.Errorf("at %s the copy sees %q, want %s: %v", called, got.client, want, err)
			}
			return nil
		})
	}
}

func TestImageIsRefusedWhereNoHostCanGiveItANetwork(t *testing.T) {
	t.Parallel()
	r := rig.New(t, 1)
	r.Start("--services", "forward")
	h := r.Hosts[0]
	app := serverApp("web", images.Archive(t, "static"), "host", ":9090", "")
	_, errs, code := h.CLI("apply", h.File("web.hcl", strings.Replace(app, `network = "host"`, "", 1)))
	if code != 1 || !strings.Contains(errs, `write network = "host" in run; nothing was changed`) {
		t.Fatalf("exit %d: %s", code, errs)
	}
	h.Must("apply", h.File("web.hcl", app))
}
