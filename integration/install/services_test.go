//go:build linux

package install

import (
	"errors"
	"fmt"
	"strings"
	"testing"
)

// site is an app on the host with the label db, and a client beside it that runs as systemd's
// private user on the other host.
const site = `app "db" {
  run { command = ["python3", "-m", "http.server", "${port.http}"] }
  port "http" {}
  check "http" {}
  place { require = ["db == 'yes'"] }
  update { healthy_for = "200ms" }
}
app "client" {
  once  = true
  after = ["db"]
  run { command = ["python3", "-c", "import sys, urllib.request as r; [r.urlopen(u) for u in sys.argv[1:]]", "http://${app.db.http}", "http://db.main.internal"] }
  place { require = ["db == ''"] }
}
`

// Two hosts with the packaged unit, systemd-resolved, and the firewalls that Debian ships.
func TestServiceAddressesWorkWithSystemdResolvedAndFirewalls(t *testing.T) {
	t.Parallel()
	d := &deb{T: t, a: boot(t, "sa", "10.88.8.1"), b: boot(t, "sb", "10.88.8.2")}
	a, b := d.a, d.b
	wire(t, a, b)
	const own = "127.0.0.1 localhost"
	a.write("/etc/hosts", own+"\n", 0o644) // b has none
	b.write(configFile, "labels = { db = \"yes\" }\n", 0o640)
	a.must("sh", "-ec", "systemctl start systemd-resolved; ln -sf /run/systemd/resolve/stub-resolv.conf /etc/resolv.conf")
	file := build(t, newVersion, "deb")
	for _, h := range []*host{a, b} {
		h.CopyIn(t, file, "/tmp/ganglion.deb", 0o644)
		h.must("sh", "-c", "dpkg --force-confold --install /tmp/ganglion.deb </dev/null")
		h.agent()
	}
	d.mesh()
	a.write("/tmp/site.hcl", site, 0o644)
	a.must("ganglion", "apply", "/tmp/site.hcl")

	checkResolved(a, b)
	for _, firewall := range []struct{ start, reload, stop, opens string }{
		{
			"firewall-offline-cmd -q --add-port=7946-7947/tcp --add-port=7946/udp; systemctl start firewalld",
			"firewall-cmd -q --complete-reload", "systemctl stop firewalld", "firewall-cmd ",
		},
		{"ufw logging off; ufw allow 7946; ufw allow 7947; ufw --force enable", "ufw reload", "ufw disable", "ufw allow from 10.88.8.0/24"},
	} {
		b.must("sh", "-ec", firewall.start)
		var command string
		a.await(func() error {
			out := a.must("sh", "-c", "ganglion status 2>&1")
			_, command, _ = strings.Cut(out, "a firewall keeps host "+a.Name)
			_, command, _ = strings.Cut(command, " run: ")
			if command, _, _ = strings.Cut(command, "\n"); !strings.HasPrefix(command, firewall.opens) {
				return errors.New(out)
			}
			return nil
		})
		fetch(b) // clients on the copy's host are not affected
		b.must("sh", "-ec", command)
		fetch(a)
		b.must("sh", "-ec", firewall.reload)
		fetch(a)
		fetch(b)
		b.must("sh", "-ec", firewall.stop)
		a.await(func() error { return lacks(a.must("sh", "-c", "ganglion status 2>&1"), "firewall") })
	}

	a.must("dpkg", "--remove", "ganglion")
	left := a.must("sh", "-c", "nft list ruleset; ip addr; ip route; ip rule; resolvectl domain")
	if err := errors.Join(lacks(left, "ganglion"), lacks(left, "198.19")); err != nil || a.must("cat", "/etc/hosts") != own {
		t.Errorf("after the removal of the package: %v\n%s", err, a.must("cat", "/etc/hosts"))
	}
}

func lacks(text, word string) error {
	if strings.Contains(text, word) {
		return fmt.Errorf("%q is in:\n%s", word, text)
	}
	return nil
}

func fetch(h *host) {
	h.t.Helper()
	h.must("python3", "-c", "import urllib.request as r; r.urlopen('http://db.main.internal', timeout=20)")
}

// checkResolved asks resolved on a for names that /etc/hosts cannot hold. db runs on b.
func checkResolved(a, b *host) {
	a.t.Helper()
	resolves := func() error {
		for query, want := range map[string]string{
			"getent hosts copies.db.main.internal":                       b.addr,
			"resolvectl service --legend=no _http._tcp db.main.internal": b.Name + ".host.main.internal:2",
			"getent hosts 198.19.0.1":                                    "db.main.internal",
		} {
			if out, err := a.try("sh", "-c", query); !strings.Contains(out, want) {
				return fmt.Errorf("%s: %q, want %s: %w", query, out, want, err)
			}
		}
		return nil
	}

	a.await(resolves)
	a.must("systemctl", "restart", "systemd-resolved")
	a.await(resolves)

	if out, err := a.try("sh", "-c", "resolvectl query other.test 2>&1"); err == nil || !strings.Contains(out, "No appropriate name servers") {
		a.t.Errorf("a name of another zone went to the agent: %s, %v", out, err)
	}

	// An editor replaces the file.
	a.must("sed", "-i", "/db.main.internal/d", "/etc/hosts")
	a.must("ganglion", "restart", "db", "--detach")
	a.await(func() error {
		_, err := a.try("grep", "-x", "198.19.0.1 db.main.internal", "/etc/hosts")
		return err
	})
	a.ready("db", 1)
}
