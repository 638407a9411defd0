//go:build linux

package install

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/integration/nspawn"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

const (
	fleetAddress = "10.88.6.10"
	fleetConfig  = `allow_reboot = true
allow_upgrade = true
reflex_addresses = { "10.88.6.0/24" = "eth0" }
`
	// fleetApps keeps the address on the host of the singleton.
	fleetApps = `app "web" {
  count = 2
  run { command = ["sh", "-c", "exec python3 -m http.server ${port.http} 2>/dev/null"] }
  port "http" {}
  check "http" {}
  update { healthy_for = "200ms" }
}
app "cron" {
  singleton = true
  run { command = ["sleep", "86421"] }
  update { healthy_for = "200ms" }
}
`
	fleetClaim = `reflex "address" {
  scope     = "copy:cron"
  when      = "app.ready"
  clear     = "!app.ready"
  clear_for = "1m"
  act       = [claim("` + fleetAddress + `/24")]
  cooldown  = "1s"
  limit     = "20/10m"
}
`
	// debianRPM makes Debian's rpm behave as that of a host that uses it.
	debianRPM = "#!/bin/sh\n[ \"$1\" = --query ] || set -- --nodeps --force-debian \"$@\"\nexec /usr/bin/rpm " + rpmDB + " \"$@\"\n"

	// breakDeb makes a package whose agent ends at once.
	breakDeb = `cd /root; dpkg-deb --raw-extract new.deb tree
		printf '#!/bin/sh\necho this agent is broken >&2; exit 1\n' >tree/usr/bin/ganglion
		dpkg-deb -Zgzip -z1 --build tree broken.deb`

	// holdLock holds dpkg's lock until the guard of an upgrade has tried to get it.
	holdLock = `import fcntl, os, time
lock = open("/var/lib/dpkg/lock-frontend", "w")
fcntl.lockf(lock, fcntl.LOCK_EX)
open("/run/lock-held", "w")
while not os.path.exists("/run/lock-met"): time.sleep(0.1)`
	notingDpkg = "#!/bin/sh\n/usr/bin/dpkg \"$@\" || { status=$?; touch /run/lock-met; exit $status; }\n"
)

// fleet is three hosts with an app of two copies under steady requests. The third host has the rpm.
type fleet struct {
	*shop
	served, failed atomic.Int64
}

// TestNoRequestFailsDuringUpgradeAndReboot upgrades and reboots a mesh. No request may fail.
func TestNoRequestFailsDuringUpgradeAndReboot(t *testing.T) {
	t.Parallel() // it waits most of the time
	f := openFleet(t)
	stop := f.request(80)
	f.step("broken package", f.brokenUpgrade)
	f.step("upgrade", f.upgrade)
	f.step("reboot --all", f.rebootAll)
	stop()
	f.step("systemctl reboot", f.plainReboot)
}

func (f *fleet) step(name string, do func()) {
	f.admin.await(func() error { // every host reports, and the quorum can spare each
		_, err := f.admin.try("ganglion", "reboot", "--all", "--dry-run")
		return err
	})
	begun := time.Now()
	do()
	f.Logf("%-17s %v, %d requests served, %d failed", name, time.Since(begun).Round(time.Second), f.served.Swap(0), f.failed.Load())
	if f.Failed() {
		f.Fatalf("step %q failed", name)
	}
}

// bootFleet boots three hosts on a network of their own. prefix begins their names.
func bootFleet(t *testing.T, prefix string, opt nspawn.Options) *fleet {
	return bootMixedFleet(t, prefix, opt, opt, opt)
}

// bootMixedFleet is bootFleet with one host for each of the options.
func bootMixedFleet(t *testing.T, prefix string, hosts ...nspawn.Options) *fleet {
	f := &fleet{shop: &shop{T: t, lan: fmt.Sprintf("gt%d-%s-fleet", os.Getpid(), prefix)}}
	nspawn.Prepare(t, hosts[0]) // it skips the test where hosts cannot boot
	f.sh("ip netns add $0; ip -n $0 link add br0 up type bridge", f.lan)
	t.Cleanup(func() { f.sh("ip netns del $0", f.lan) })
	for _, opt := range hosts {
		f.addHost(prefix, opt)
	}
	f.admin = f.hosts[0]
	return f
}

// addHost boots one more host on the network of the fleet.
func (f *fleet) addHost(prefix string, opt nspawn.Options) *host {
	n := len(f.hosts) + 1
	h := bootWith(f.T, opt, fmt.Sprint(prefix, n), fmt.Sprint("10.88.6.", n))
	f.hosts = append(f.hosts, h)
	f.sh(`ip -n $0 link add to$2 up master br0 type veth peer name eth0 netns $1
		ip -n $1 addr add $2/24 dev eth0; ip -n $1 link set eth0 up`, f.lan, h.Netns, h.addr)
	return h
}

// form makes one mesh of the installed agents, and waits until three vote.
func (f *fleet) form() {
	join := strings.Fields(joinCommand.FindString(f.ganglion("init")))
	rig.AllowPlainLink(f.ganglion)
	for _, h := range f.hosts[1:] {
		h.must(join...)
	}
	f.admin.hostsAlive(len(f.hosts))
	f.admin.await(func() error {
		roles, err := f.admin.try("ganglion", "hosts")
		if strings.Count(roles, " voter ") < 2 {
			err = errors.New(roles)
		}
		return err
	})
}

func openFleet(t *testing.T) *fleet {
	f := bootFleet(t, "m", nspawn.Options{})
	for i, h := range f.hosts {
		h.write(configFile, fleetConfig, 0o640)
		format, install := "deb", "dpkg --install"
		if i == 2 {
			format, install = "rpm", "rpm --install"
			h.write("/usr/local/bin/rpm", debianRPM, 0o755)
		}
		h.CopyIn(t, build(t, oldVersion, format), "/root/old", 0o644)
		h.must("sh", "-ec", install+" /root/old; rm /root/old")
	}
	f.form()
	f.ganglion("mesh", "set", "reflex_stage=off") // or only one host may claim in the first minutes
	f.admin.write("/root/apps.hcl", fleetApps+fleetClaim, 0o644)
	f.ganglion("apply", "/root/apps.hcl")
	for _, format := range []string{"deb", "rpm"} {
		f.admin.CopyIn(t, build(t, newVersion, format), "/root/new."+format, 0o644)
	}
	f.admin.must("sh", "-ec", breakDeb)
	return f
}

// request asks web at its service address, from each host in turn. The network of a host outlasts
// its reboot.
func (f *fleet) request(port int) (stop func()) {
	var url string

	get := func(h *host) error {
		client := http.Client{Timeout: waittest.Timeout, Transport: &http.Transport{
			DisableKeepAlives: true,
			DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
				return rig.DialIn(ctx, "/run/netns/"+h.Netns, network, addr)
			},
		}}
		resp, err := client.Get(url)
		if err == nil {
			if resp.Body.Close(); resp.StatusCode != http.StatusOK {
				err = errors.New(resp.Status)
			}
		}
		return err
	}

	for _, h := range f.hosts {
		h.await(func() error {
			out, err := h.try("getent", "hosts", "web.main.internal")
			if err != nil {
				return err
			}
			url = fmt.Sprintf("http://%s:%d", strings.Fields(out)[0], port)
			return get(h)
		})
	}

	ctx, cancel := context.WithCancel(f.Context())
	var running sync.WaitGroup
	f.Cleanup(running.Wait)
	running.Go(func() {
		for n := 0; sleep.For(ctx, 50*time.Millisecond); n++ {
			h := f.hosts[n%len(f.hosts)]
			if err := get(h); err == nil {
				f.served.Add(1)
			} else if f.failed.Add(1) <= 5 {
				f.Errorf("a request from %s at %s: %v", h.Name, time.Now().Format(time.TimeOnly+".000"), err)
			}
		}
	})
	return func() { cancel(); running.Wait() }
}

// installed checks that the agent and the package manager of each host have a version, and that no
// upgrade has left anything.
func (f *fleet) installed(version string) {
	for i, h := range f.hosts {
		query := []string{"dpkg-query", "--show", "--showformat=${Version} ${db:Status-Status}", "ganglion"}
		if i == 2 {
			query = []string{"rpm", "--query", "--queryformat=%{VERSION} installed", "ganglion"}
		}
		listed, runs := h.must(query...), h.must(fmt.Sprintf("/proc/%d/exe", h.agent()), "version")
		if listed != strings.ReplaceAll(version, "-", "~")+" installed" || !strings.Contains(runs, "v"+version+" ") {
			f.Errorf("%s lists %q and runs %q, want %s", h.Name, listed, runs, version)
		}
		if got := h.must("cat", configFile); got != strings.TrimSpace(fleetConfig) {
			f.Errorf("%s has the configuration %q", h.Name, got)
		}
		h.await(func() error {
			if left := h.must("find", "/etc/systemd", "/var/lib/ganglion", "-name", "ganglion.upgrade*", "-o", "-path", "*/upgrade/work"); left != "" {
				return errors.New("left is " + left)
			}
			return nil
		})
	}
}

func (f *fleet) brokenUpgrade() {
	if out, err := f.admin.try("ganglion", "upgrade", "--yes", "/root/new.deb"); err == nil ||
		!strings.Contains(err.Error(), f.hosts[2].Name+": no package is the rpm") {
		f.Fatalf("an upgrade without the rpm: %v\n%s", err, out)
	}

	agents, copies := map[*host]int{}, f.admin.ready("web", 2)
	for _, h := range f.hosts {
		agents[h] = h.agent()
	}

	out, err := f.admin.Run(f.Context(), "ganglion", "upgrade", "--yes", "/root/broken.deb", "/root/new.rpm")
	f.Logf("%s%v", out, err)

	touched := slices.DeleteFunc(slices.Clone(f.hosts), func(h *host) bool { return h.agent() == agents[h] })
	if len(touched) != 1 {
		f.Fatalf("%d agents have restarted", len(touched))
	}
	for _, want := range []string{"upgrade of " + touched[0].Name + " (1 of 3) failed", "this agent is broken", "the earlier agent runs again"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			f.Errorf("the command does not say %q", want)
		}
	}

	f.installed(oldVersion)
	if changed := touched[0].must("dpkg", "--verify", "ganglion"); changed != "" {
		f.Errorf("after the way back, dpkg finds:\n%s", changed)
	}
	f.sameCopies(copies)
}

func (f *fleet) sameCopies(before map[string]int) {
	if now := f.admin.ready("web", 2); fmt.Sprint(now) != fmt.Sprint(before) {
		f.Errorf("the copies were %v and are %v", before, now)
	}
}

func (f *fleet) upgrade() {
	copies, locked := f.admin.ready("web", 2), f.hosts[1]
	locked.write("/usr/local/bin/dpkg", notingDpkg, 0o755)
	locked.must("systemd-run", "python3", "-c", holdLock)
	locked.await(func() error { _, err := os.Stat(locked.Path("/run/lock-held")); return err })
	f.Log(f.ganglion("upgrade", "--yes", "/root/new.deb", "/root/new.rpm"))
	f.installed(newVersion)
	locked.must("test", "-e", "/run/lock-met")
	f.sameCopies(copies)
}

// bootNext waits until a host has gone down, and boots it: systemd-nspawn ends at a reboot.
func (f *fleet) bootNext() *host {
	var off int
	waittest.For(f, "a reboot", func() error {
		if off = slices.IndexFunc(f.hosts, func(h *host) bool { return h.Off() }); off < 0 {
			st, _ := f.admin.try("ganglion", "hosts")
			return errors.New("all hosts are up:\n" + st)
		}
		return nil
	})
	f.hosts[off].PowerOn(f)
	return f.hosts[off]
}

func (f *fleet) rebootAll() {
	f.ganglion("reboot", "--all", "--yes", "--detach")
	booted := map[*host]bool{}
	for range f.hosts {
		booted[f.bootNext()] = true
	}
	if out := f.ganglion("reboot"); len(booted) != 3 || !strings.Contains(out, "reboot done (3 of 3)") {
		f.Errorf("%d hosts have rebooted:\n%s", len(booted), out)
	}
}

// holder returns the host that has the lease of the address, and has it on its interface.
func (f *fleet) holder() (*host, error) {
	var hosts []api.Host
	out, err := f.admin.try("ganglion", "hosts", "-o", "json")
	if err = errors.Join(err, json.Unmarshal([]byte(out), &hosts)); err != nil {
		return nil, err
	}
	for i, h := range hosts {
		if len(h.Addresses) > 0 && exec.Command("sh", "-c", `ip -n "$0" address | grep -qF "$1"`, f.hosts[i].Netns, fleetAddress+"/").Run() == nil {
			return f.hosts[i], nil
		}
	}
	return nil, errors.New("no host has the address")
}

// plainReboot reboots the host that has the singleton and the address.
func (f *fleet) plainReboot() {
	var from *host
	f.admin.await(func() (err error) {
		if from, err = f.holder(); err == nil && len(from.units("cron")) == 0 {
			err = errors.New("the address is not with the singleton")
		}
		return err
	})
	if from == f.admin {
		f.admin = f.hosts[1]
	}

	begun := time.Now()
	from.must("systemd-run", "--no-block", "systemctl", "reboot")

	f.admin.await(func() error {
		to, err := f.holder()
		if to == from {
			err = errors.New("the address has not moved")
		}
		return err
	})
	f.Logf("the singleton and the address were on another host after %v", time.Since(begun).Round(100*time.Millisecond))

	f.bootNext() // if it was the leader, the move may be in its own events only
	f.admin.await(func() error {
		if moves := f.ganglion("events", "--since", "5m", "app.cron.*.moved"); !strings.Contains(moves, "host "+from.Name+" gave its lease back") {
			return errors.New(moves)
		}
		return nil
	})
	if log := from.must("journalctl", "--unit=ganglion", "--output=cat"); !strings.Contains(log, `why="this host or its agent shuts down"`) {
		f.Errorf("%s did not give the address back:\n%s", from.Name, log)
	}
}
