//go:build linux

package install

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/images"
	"github.com/ganglion-mesh/ganglion/integration/nspawn"
	"github.com/ganglion-mesh/ganglion/integration/paths"
	"github.com/ganglion-mesh/ganglion/integration/rig"
)

var neighbours = flag.Bool("neighbours", false, "run the package beside network managers and needrestart")

const movingAddress = "10.88.0.100"

// The scripts that hand eth0, with the address $0, to a manager. Both managers are told to take
// every other link too.
const (
	startNetworkd = `ip address flush dev eth0; cd /etc/systemd/network
		printf '[Match]\nName=eth0\n[Network]\nAddress=%s/24\nLinkLocalAddressing=no\n' $0 >10-eth0.network
		printf '[Match]\nName=wan vmbr0 tap*\n[Link]\nUnmanaged=yes\n' >10-test.network
		printf '[Match]\nName=*\n[Network]\nDHCP=yes\n' >50-all.network
		systemctl start systemd-networkd`
	startNetworkManager = `printf '[keyfile]\nunmanaged-devices=interface-name:wan\n' >/etc/NetworkManager/conf.d/test.conf
		systemctl start NetworkManager
		nmcli connection add con-name lan type ethernet ifname eth0 ipv4.method manual ipv4.addresses $0/24 ipv6.method disabled
		nmcli connection up lan
		nmcli connection add con-name all type ethernet connection.multi-connect multiple connection.autoconnect-priority -1`
)

// street is a mesh in which a runs systemd-networkd and b NetworkManager. Both have systemd-resolved.
type street struct {
	walled
	spare []paths.Place // machines without a host
}

func TestCoexistsWithOtherHostSoftware(t *testing.T) {
	if !*neighbours {
		t.Skip("takes minutes: make neighbours runs it")
	}
	t.Cleanup(rig.RemoveBinary)
	s := deployStreet(t)
	for _, step := range []struct {
		name string
		do   func()
	}{
		{"networkd", s.networkd},
		{"NetworkManager", s.networkManager},
		{"resolved", s.resolved},
		{"needrestart", s.needrestart},
		{"bridge", s.bridge},
		{"second uplink", func() { s.net.OverSecondUplinks(s) }},
		{"later routes", func() { s.net.BesideLaterRoutes(s, s.hosts, func() { s.a.must("systemctl", "restart", "ganglion") }) }},
		{"NAT", s.nat},
	} {
		t.Run(step.name, func(sub *testing.T) {
			s.T, s.a.t, s.b.t = sub, sub, sub
			step.do()
		})
	}
}

// bootNeighbour boots a host, runs a script with its address, and installs the package.
func bootNeighbour(t *testing.T, netns, addr, script string) *host {
	opt := nspawn.Options{Packages: []string{"needrestart", "network-manager"}, Netns: filepath.Base(netns), Disk: "/var/lib/ganglion"}
	h := bootWith(t, opt, opt.Netns, addr)
	h.must("sh", "-ec", `echo 0 >/proc/sys/net/ipv4/ip_forward; systemctl mask systemd-networkd-wait-online
		systemctl start systemd-resolved; ln -sf /run/systemd/resolve/stub-resolv.conf /etc/resolv.conf; `+script, addr)
	h.write(configFile, fmt.Sprintf("advertise = %q\n", addr), 0o640)
	h.CopyIn(t, build(t, newVersion, "deb"), "/tmp/ganglion.deb", 0o644)
	h.CopyIn(t, images.Archive(t, "static"), "/root/static.tar", 0o644)
	h.must("sh", "-ec", "rm /usr/sbin/policy-rc.d; dpkg --install /tmp/ganglion.deb </dev/null")
	return h
}

func deployStreet(t *testing.T) *street {
	at, s := rig.New(t, 5).Hosts, &street{}
	a, b := bootNeighbour(t, at[0].Netns(), at[0].Addr, startNetworkd), bootNeighbour(t, at[1].Netns(), at[1].Addr, startNetworkManager)
	s.deb, s.spare = &deb{T: t, a: a, b: b}, []paths.Place{{Netns: at[3].Netns()}, {Netns: at[4].Netns()}}
	s.mesh()
	rig.AllowPlainLink(a.command)
	machine := func(i int, name string) paths.Machine {
		return paths.Machine{Name: name, Netns: at[i].Netns(), Addr: at[i].Addr}
	}
	s.net = paths.Deploy(t, paths.Mesh{
		H1: machine(0, a.Name), H2: machine(1, b.Name), LAN: machine(2, ""), Image: "/root/static.tar",
		Ganglion: a.command,
		File:     func(name, content string) string { a.write("/root/"+name, content, 0o644); return "/root/" + name },
	})
	applyOn(a, staticApp(a, "front", "user = \"1000\"\nnetwork = \"host\"", "port \"http\" { static = 9090 }\nroute \"front.test\" { tls = \"off\" }"))
	return s
}

// staticApp declares an app of the image static on one host.
func staticApp(on *host, name, run, rest string) string {
	return fmt.Sprintf("app %q {\nrun {\nimage = \"/root/static.tar\"\nexpose = false\n%s\n}\nplace { host = %q }\nupdate { healthy_for = \"100ms\" }\n%s\n}\n",
		name, run, on.Name, rest)
}

// applyOn returns all that apply prints.
func applyOn(h *host, text string) string {
	h.t.Helper()
	return h.must("sh", "-ec", `printf %s "$0" >/root/app.hcl; ganglion apply /root/app.hcl 2>&1`, text)
}

func (s *street) hosts() string { return s.a.must("sh", "-c", "ganglion hosts 2>&1") }

// awaitOutput waits until a script prints want.
func (h *host) awaitOutput(script, want string) {
	h.t.Helper()
	h.await(func() error {
		out, err := h.try("sh", "-ec", script)
		if !strings.Contains(out, want) {
			return errors.Join(fmt.Errorf("%s: want %q in:\n%s", script, want, out), err)
		}
		return nil
	})
}

func connect(from paths.Place, to string) error {
	ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
	defer cancel()
	conn, err := rig.DialIn(ctx, from.Netns, "tcp", to)
	if err == nil {
		conn.Close()
	}
	return err
}

// outage returns the longest time for which the LAN could not connect to the moving address during f.
func (s *street) outage(f func()) time.Duration {
	ctx, stop := context.WithCancel(s.Context())
	defer stop()
	result := make(chan time.Duration, 1)
	go func() {
		var longest time.Duration
		for last, pace := time.Now(), time.Tick(10*time.Millisecond); ctx.Err() == nil; <-pace {
			if connect(s.net.LAN, movingAddress+":80") == nil {
				last = time.Now()
			} else {
				longest = max(longest, time.Since(last))
			}
		}
		result <- longest
	}()
	f()
	stop()
	return (<-result).Round(time.Millisecond)
}

// disturb runs each script on a host that holds the moving address. All must work after it.
func (s *street) disturb(h *host, scripts ...string) {
	applyOn(s.a, fmt.Sprintf("ingress {\naddress = \"%s/24\"\nhosts = [%q]\n}\n", movingAddress, h.Name))
	whole := func() {
		s.works()
		h.awaitOutput("ip address show dev eth0 secondary", movingAddress)
		h.await(func() error { return connect(s.net.LAN, movingAddress+":80") })
		h.awaitOutput("resolvectl query --cache=no copies.db.main.internal", s.net.DB.Addr)
	}
	claims := func() int { return strings.Count(h.must("journalctl", "-u", "ganglion"), "has claimed an address") }
	whole()
	for _, script := range scripts {
		before := claims()
		gap := s.outage(func() { h.must("sh", "-ec", script); whole() })
		if s.Logf("%s: the address was put back %d times, and away for %v", script, claims()-before, gap); gap > time.Second/2 {
			s.Error("want at most 0.5s")
		}
	}
	s.a.await(func() error { return lacks(s.hosts(), "network") })
}

// unmanaged checks the agent's links in a manager's list.
func (s *street) unmanaged(h *host, list string) {
	if out := h.must("sh", "-ec", list+" | grep -E 'gln|ganglion0'"); strings.Count(out, "unmanaged") != strings.Count(out, "\n")+1 {
		s.Errorf("%s:\n%s", list, out)
	}
}

func (s *street) networkd() {
	const settle = "; /lib/systemd/systemd-networkd-wait-online -i eth0 --timeout 50"
	s.unmanaged(s.a, "networkctl list")
	s.disturb(s.a, "systemctl restart systemd-networkd"+settle, "touch /etc/systemd/network/*; networkctl reload"+settle, "networkctl reconfigure eth0"+settle)
	before := s.a.must("ip", "rule")
	s.a.must("sh", "-ec", "systemctl stop ganglion; systemctl restart systemd-networkd"+settle+"; networkctl reconfigure eth0"+settle)
	if now, err := s.a.must("ip", "rule"), errors.Join(s.net.Open(), s.net.Closed()); now != before || err != nil {
		s.Errorf("after a restart without an agent: %v\nthe rules were:\n%s\nand are:\n%s", err, before, now)
	}
	s.a.must("systemctl", "start", "ganglion")
	s.a.hostsAlive(2)
}

func (s *street) networkManager() {
	s.unmanaged(s.b, "nmcli device")
	s.disturb(s.b, "nmcli device reapply eth0", "systemctl restart NetworkManager; nm-online -sq", "nmcli general reload", "nmcli connection up lan")
	s.unmanaged(s.b, "nmcli device")
}

func (s *street) resolved() {
	s.disturb(s.b, "systemctl restart systemd-resolved")
	publish := func(at string) string {
		return applyOn(s.a, staticApp(s.a, "dns", `network = "own"`, fmt.Sprintf("port \"dns\" {\nstatic = 9090\nprotocol = \"tcp+udp\"\npublish = %q\n}", at)))
	}
	if out := publish("53"); !strings.Contains(out, "another program has that port") {
		s.Errorf("apply of port 53:\n%s", out)
	}
	publish(s.a.addr + ":53")
	s.a.await(func() error { return connect(s.net.LAN, s.a.addr+":53") })
	s.a.must("systemctl", "restart", "systemd-resolved")
	s.a.awaitOutput("getent -s dns hosts copies.db.main.internal", s.net.DB.Addr)
}

// needrestart takes an init for outdated at any time, and keepers and helpers once their program is replaced.
func (s *street) needrestart() {
	applyOn(s.a, staticApp(s.a, "single", `network = "own"`, "singleton = true"))
	s.a.must("sh", "-ec", "cd /usr/bin; cp ganglion new; mv new ganglion")
	const runs = "systemctl show -p InvocationID 'ganglion*.service' | sort"
	before := s.a.must("sh", "-ec", runs)
	out := s.a.must("sh", "-ec", "needrestart -l -r a 2>&1")
	if !strings.Contains(out, "ganglion-front-") || !strings.Contains(out, "ganglion-single-") || s.a.must("sh", "-ec", runs) != before {
		s.Errorf("needrestart must list the copies, and restart no unit:\n%s", out)
	}
}

func (s *street) bridge() {
	paths.Sh(s, s.net.H1, "ip link add vmbr0 up type bridge; echo 1 >/proc/sys/net/bridge/bridge-nf-call-iptables")
	for i, guest := range s.spare {
		paths.Sh(s, s.net.H1, fmt.Sprintf("ip link add tap%d up master vmbr0 type veth peer name eth1 netns %s", i, guest.Netns))
		paths.Sh(s, guest, fmt.Sprintf("ip addr add 10.77.99.%d/24 dev eth1; ip link set eth1 up", i+1))
	}
	l, err := rig.ListenIn(s.spare[1].Netns, "tcp", "10.77.99.2:80")
	if err != nil {
		s.Fatal(err)
	}
	defer l.Close()
	s.a.awaitOutput("cat /proc/sys/net/ipv4/conf/vmbr0/forwarding", "1") // the agent has seen it
	s.a.await(func() error { return connect(s.spare[0], l.Addr().String()) })
}

// nat joins a host behind a router that maps one address to it, though not for the host itself.
func (s *street) nat() {
	const public = "10.88.0.50"
	router, inside := s.spare[0], s.spare[1]
	paths.Sh(s, router, fmt.Sprintf(`ip link add down0 up type veth peer name up0 netns %s; ip addr add 10.77.50.1/24 dev down0
		ip addr add %s/24 dev eth0; echo 1 >/proc/sys/net/ipv4/ip_forward; nft 'table nat {
		chain in { type nat hook prerouting priority -100; iif eth0 ip daddr %[2]s dnat 10.77.50.2; }
		chain out { type nat hook postrouting priority 100; ip saddr 10.77.50.2 snat %[2]s; }; }'`, inside.Netns, public))
	paths.Sh(s, inside, "ip addr flush dev eth0; ip addr add 10.77.50.2/24 dev up0; ip link set up0 up; ip route add 10.88.0.0/24 via 10.77.50.1")
	c := bootNeighbour(s.T, inside.Netns, public, "")
	c.must("ganglion", "join", s.a.addr, "--token", s.a.must("sh", "-ec", `ganglion token create | grep -om1 'mesh1\.[^ ]*'`))
	c.hostsAlive(3)
	applyOn(c, staticApp(c, "behind", `network = "own"`, "port \"http\" {\nstatic = 9090\npublish = \"8090\"\n}"))
	c.awaitOutput("ganglion logs behind", "serving")
	c.awaitOutput("ganglion exec behind -- /server -probe", "hits")
	c.awaitOutput("ganglion events --since 1h", "app.behind.0.started")
	for _, to := range []string{public + ":8090", s.a.addr + ":8090", public + ":8080"} {
		c.await(func() error { return connect(s.net.LAN, to) })
	}
}
