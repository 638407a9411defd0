//go:build linux

package install

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/images"
	"github.com/ganglion-mesh/ganglion/integration/nspawn"
	"github.com/ganglion-mesh/ganglion/integration/paths"
	"github.com/ganglion-mesh/ganglion/integration/rig"
)

var firewalls = flag.Bool("firewalls", false, "run own networks beside dockerd, ufw and firewalld")

// wall is a firewall of Debian, as shell scripts.
type wall struct{ name, prepare, start, reload, stop, list string }

const (
	prepareUFW = "ufw logging off; for p in 7946 7947 4222 6222; do ufw allow $p; done"
	// dockerd closes the chain FORWARD only if it finds ip_forward off.
	startDocker = "systemctl reset-failed; systemctl start docker; iptables -S | grep -x -- '-P FORWARD DROP'"
)

var walls = []wall{
	{
		"dockerd", `mkdir -p /etc/docker; echo '{"storage-driver": "vfs"}' >/etc/docker/daemon.json`,
		startDocker, "systemctl restart docker", "systemctl stop docker.socket docker", "iptables -S | sort; iptables -t nat -S | sort",
	},
	{"ufw", prepareUFW, "ufw --force enable", "ufw reload", "ufw disable", "iptables -S; ufw status"},
	{
		"ufw-legacy", "for p in iptables ip6tables; do update-alternatives --set $p /usr/sbin/$p-legacy; " +
			"done; ufw default reject; ufw default reject routed; " + prepareUFW,
		"ufw --force enable", "ufw reload", "ufw disable", "iptables -S; ufw status",
	},
	{
		"firewalld", "for p in 7946-7947/tcp 7946/udp 4222/tcp 6222/tcp; do firewall-offline-cmd -q --add-port=$p; done",
		"systemctl reset-failed; systemctl start firewalld; firewall-cmd --state", "firewall-cmd --reload", "systemctl stop firewalld",
		"firewall-cmd --list-all-zones; firewall-cmd --permanent --list-all-zones",
	},
}

// Two hosts with the package. The firewall of a starts before the agent, and that of b after the apps.
func TestContainerNetworksWorkAlongsideHostFirewalls(t *testing.T) {
	if !*firewalls {
		t.Skip("takes minutes: make firewalls runs it")
	}
	t.Cleanup(rig.RemoveBinary)
	for _, release := range []nspawn.Debian{nspawn.Debian12, nspawn.Debian13} {
		for _, w := range walls {
			t.Run(string(release)+"/"+w.name, func(t *testing.T) {
				t.Parallel()
				m := deployBeside(t, release, w)
				for _, step := range []func(){m.startLater, m.idle, m.reload, m.forbid, m.leave} {
					step()
				}
			})
		}
	}
}

// walled is a mesh whose hosts have a firewall.
type walled struct {
	*deb
	wall
	net    *paths.Net
	before string // the firewall's rules without ganglion
}

func deployBeside(t *testing.T, release nspawn.Debian, w wall) *walled {
	var hosts []*host
	var machines []paths.Machine
	for _, at := range rig.New(t, 3).Hosts {
		machine := paths.Machine{Netns: at.Netns(), Addr: at.Addr}
		if len(hosts) < 2 {
			paths.Sh(t, paths.Place{Netns: at.Netns()}, "echo 0 >/proc/sys/net/ipv4/ip_forward")
			opt := nspawn.Options{Debian: release, Packages: []string{"docker.io"}, Netns: filepath.Base(at.Netns()), Disk: "/var/lib/ganglion"}
			h := bootWith(t, opt, opt.Netns, at.Addr)
			h.must("sh", "-ec", w.prepare)
			h.write(configFile, fmt.Sprintf("advertise = %q\n", at.Addr), 0o640)
			hosts, machine.Name = append(hosts, h), h.Name
		}
		machines = append(machines, machine)
	}

	a := hosts[0]
	a.must("sh", "-ec", w.start)
	m := &walled{deb: &deb{T: t, a: a, b: hosts[1]}, wall: w, before: a.must("sh", "-ec", w.list)}

	for _, h := range hosts {
		h.CopyIn(t, build(t, newVersion, "deb"), "/tmp/ganglion.deb", 0o644)
		h.must("sh", "-ec", "rm /usr/sbin/policy-rc.d; dpkg --force-confold --install /tmp/ganglion.deb </dev/null")
		h.agent()
	}
	m.mesh()
	m.untouched(a)
	rig.AllowPlainLink(a.command)

	a.CopyIn(t, images.Archive(t, "static"), "/root/static.tar", 0o644)
	m.net = paths.Deploy(t, paths.Mesh{
		H1: machines[0], H2: machines[1], LAN: machines[2], Image: "/root/static.tar", Firewalled: true,
		Ganglion: a.command,
		File:     func(name, content string) string { a.write("/root/"+name, content, 0o644); return "/root/" + name },
	})
	return m
}

func (m *walled) onBoth(script string) {
	m.Helper()
	m.a.must("sh", "-ec", script)
	m.b.must("sh", "-ec", script)
}

// untouched waits until a host's firewall has the rules that it had without ganglion.
func (m *walled) untouched(h *host) {
	m.Helper()
	h.await(func() error {
		if now := h.must("sh", "-ec", m.list); now != m.before {
			return fmt.Errorf("the rules were:\n%s\nand are:\n%s", m.before, now)
		}
		return nil
	})
}

// works waits until the open paths and DNS work on both hosts, and then checks the closed paths.
func (m *walled) works() {
	m.Helper()
	m.a.await(func() error { return errors.Join(m.net.Open(), m.resolves(m.net.Web), m.resolves(m.net.DB)) })
	if err := m.net.Closed(); err != nil {
		m.Fatal(err)
	}
}

func (m *walled) resolves(from paths.Place) error {
	resolver := net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return rig.DialIn(ctx, from.Netns, network, "127.0.0.11:53")
	}}
	if addrs, err := resolver.LookupNetIP(m.Context(), "ip4", "cache."); err != nil || addrs[0].Unmap().String() != m.net.Cache.Service {
		return fmt.Errorf("%s resolves cache to %v: %w", from.Name, addrs, err)
	}
	return nil
}

func (m *walled) startLater() {
	m.b.must("sh", "-ec", m.start)
	m.works()
	if m.name == "dockerd" { // it leaves the host's ports open
		return
	}
	ctx, cancel := context.WithTimeout(m.Context(), 2*time.Second)
	defer cancel()
	if conn, err := rig.DialIn(ctx, m.net.Web.Netns, "tcp", m.a.addr+":2222"); err == nil {
		conn.Close()
		m.Error("a copy reaches a closed port of its host")
	}
}

// idle waits for a period, longer than any of the agent's, in which the agent ends no child.
func (m *walled) idle() {
	faultsOfChildren := func() string { return m.b.must("cut", "-d ", "-f11", fmt.Sprintf("/proc/%d/stat", m.b.agent())) }
	m.b.await(func() error {
		before := faultsOfChildren()
		time.Sleep(12 * time.Second)
		if faultsOfChildren() != before {
			return errors.New("the idle agent starts programs")
		}
		return nil
	})
	m.b.hostsAlive(2)
	if err := lacks(m.a.must("sh", "-c", "ganglion hosts 2>&1"), "own network"); err != nil {
		m.Error(err)
	}
}

func (m *walled) reload() {
	opened := m.a.must("sh", "-ec", m.list)
	m.onBoth("systemctl stop ganglion; " + m.wall.reload)
	if err := errors.Join(m.net.Open(), m.net.Closed()); err != nil {
		m.Fatalf("after a reload without agents:\n%v", err)
	}
	m.onBoth("systemctl start ganglion; " + m.wall.reload + "; " + m.stop + "; " + m.start)
	m.works()
	if now := m.a.must("sh", "-ec", m.list); now != opened {
		m.Errorf("the rules were:\n%s\nand are:\n%s", opened, now)
	}
}

// configure restarts the agent of a with one more setting.
func (m *walled) configure(setting string) {
	m.a.write(configFile, fmt.Sprintf("advertise = %q\n%s\n", m.a.addr, setting), 0o640)
	m.a.must("sh", "-ec", "systemctl restart ganglion")
}

var (
	printed = regexp.MustCompile(`blocks own networks; run on this host: ([^;\n]+)`)
	undo    = strings.NewReplacer(" -I ", " -D ", "ufw route ", "ufw route delete ", "ufw allow ", "ufw delete allow ", "--add-", "--remove-")
)

// forbid opens the firewall with the commands that hosts prints.
func (m *walled) forbid() {
	m.configure(`firewall = "off"`)
	m.untouched(m.a)

	var commands []string
	hosts := func() (string, error) { return m.a.try("sh", "-c", "ganglion hosts 2>&1") }
	m.a.await(func() error {
		out, _ := hosts()
		for _, found := range printed.FindAllStringSubmatch(out, -1) {
			commands = append(commands, found[1])
		}
		if commands == nil {
			return errors.New(out)
		}
		return nil
	})
	m.Log(strings.Join(commands, "\n"))

	if m.net.Open() == nil {
		m.Error("the firewall blocks nothing")
	}
	m.a.must("sh", "-ec", strings.Join(commands, " && "))
	m.works()
	m.a.await(func() error {
		out, err := hosts()
		return errors.Join(err, lacks(out, "own network"))
	})

	m.a.must("sh", "-ec", undo.Replace(strings.Join(commands, " && ")))
	m.configure("")
	m.works()
}

// leave takes each way on which the rules go.
func (m *walled) leave() {
	a := m.a
	for _, app := range []string{"db", "blogdb"} {
		a.must("ganglion", "delete", "--yes", app)
	}
	m.b.must("ganglion", "leave", "--yes")
	m.untouched(m.b)

	opened := func() error {
		_, err := a.try("sh", "-ec", "("+m.list+") | grep gln+")
		return err
	}
	a.must("sh", "-ec", m.stop)
	m.configure(`services = "off"`)
	a.await(func() error {
		_, err := a.try("test", "!", "-e", "/var/lib/ganglion/firewall.json")
		return err
	})
	a.must("sh", "-ec", m.start)
	m.untouched(a)

	m.configure("")
	a.await(opened)
	for _, app := range []string{"web", "cache", "blog"} {
		a.must("ganglion", "delete", "--yes", app)
	}
	m.untouched(a)

	a.must("ganglion", "apply", "--set", "shop", "--detach", "/root/shop.hcl")
	a.await(opened)
	a.must("dpkg", "--remove", "ganglion")
	m.untouched(a)
}
