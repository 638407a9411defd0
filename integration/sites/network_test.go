package sites

import (
	"crypto/rand"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/rig"
)

const wireGuardPort = "51820"

// site is a subnet of the rig's switch. It has no route to the other site except through the VPN.
type site struct {
	name, subnet string
	hosts        []*rig.Host
	router       *rig.Host // runs no agent; it is also the client on the LAN
}

// world is two sites and the line between them.
type world struct {
	t       *testing.T
	rig     *rig.Rig
	a, b    site
	hosts   []*rig.Host // of both sites
	lan     map[*rig.Host]string
	line    line
	founder *rig.Host
}

func newWorld(t *testing.T) *world {
	r := rig.New(t, 7)
	w := &world{
		t: t, rig: r, hosts: r.Hosts[:5], lan: map[*rig.Host]string{},
		a: site{"a", "10.88.1.0/24", r.Hosts[:3], r.Hosts[5]},
		b: site{"b", "10.88.2.0/24", r.Hosts[3:5], r.Hosts[6]},
	}
	for _, s := range []site{w.a, w.b} {
		for _, h := range append([]*rig.Host{s.router}, s.hosts...) {
			h.Addr = strings.TrimSuffix(s.subnet, "0/24") + h.Name[1:]
			w.lan[h] = h.Addr
			// Without offload, rules and routers see the packets of a real wire.
			w.sh(h, "ip addr flush dev eth0; ip addr add %s/24 dev eth0; ip link set eth0 gso_max_segs 1", h.Addr)
			if h != s.router {
				h.IP("route", "add", "default", "via", s.router.Addr)
			}
		}
	}
	return w
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (w *world) sh(h *rig.Host, format string, args ...any) string {
	w.t.Helper()
	script := fmt.Sprintf(format, args...)
	out, err := h.Run("sh", "-ec", script)
	if err != nil {
		w.t.Fatalf("on %s: %s: %v\n%s", h.Name, script, err, out)
	}
	return strings.TrimSpace(out)
}

// tunnel is the WireGuard interface of a host, and the network behind it.
type tunnel struct {
	*rig.Host
	dev, key, network string
}

func (w *world) startTunnel(h *rig.Host, network string) tunnel {
	dev := "wg" + rand.Text()[:8] // all namespaces share the directory of the control sockets
	w.t.Cleanup(func() { os.Remove("/run/wireguard/" + dev + ".sock") })
	h.Start(nil, "wireguard.log", "nice", "-n", "-20", "wireguard-go", "--foreground", dev) // agents have that priority, and would starve it
	rig.Await(w.t, func() error { _, err := h.Run("wg", "show", dev); return err })
	w.sh(h, "ip link set %s mtu 1280 up; wg genkey | wg set %[1]s listen-port %s private-key /dev/stdin", dev, wireGuardPort)
	return tunnel{h, dev, w.sh(h, "wg show %s public-key", dev), network}
}

func (w *world) addPeer(at, peer tunnel, endpoint string) {
	w.sh(at.Host, "wg set %s peer %s endpoint %s allowed-ips %s; ip route add %[4]s dev %[1]s src %[5]s", at.dev, peer.key, endpoint, peer.network, at.Addr)
}

// tunnelHosts gives each host an interface and an address in the VPN.
func (w *world) tunnelHosts() {
	var earlier []tunnel
	for _, h := range w.hosts {
		h.Addr = "10.88.9." + h.Name[1:]
		x := w.startTunnel(h, h.Addr+"/32")
		h.IP("addr", "add", x.network, "dev", x.dev)
		for _, y := range earlier {
			atX, atY := w.lan[y.Host]+":"+wireGuardPort, w.lan[h]+":"+wireGuardPort
			if slices.Contains(w.a.hosts, h) != slices.Contains(w.a.hosts, y.Host) {
				atX, atY = w.line.connect(w.t, h, y.Host)
			}
			w.addPeer(x, y, atX)
			w.addPeer(y, x, atY)
		}
		earlier = append(earlier, x)
	}
}

// tunnelRouters joins the subnets. The hosts keep their MTU of 1500.
func (w *world) tunnelRouters() {
	x, y := w.startTunnel(w.a.router, w.a.subnet), w.startTunnel(w.b.router, w.b.subnet)
	atX, atY := w.line.connect(w.t, x.Host, y.Host)
	w.addPeer(x, y, atX)
	w.addPeer(y, x, atY)
	w.onRouters("echo 1 >/proc/sys/net/ipv4/ip_forward")
}

func (w *world) onRouters(script string) {
	w.sh(w.a.router, "%s", script)
	w.sh(w.b.router, "%s", script)
}

// rule returns the command that adds a rule of nftables at a hook.
func rule(hook, text string) string {
	return fmt.Sprintf("nft 'table ip trial { chain %s { type filter hook %[1]s priority -450; %s; }; }'", hook, text)
}
