//go:build linux

package install

import (
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// web runs one copy a host, which writes to its own directory.
const web = `app "web" {
  per_host = true
  run {
    command = ["/bin/sh", "-c", "echo was here >>$STATE_DIR/diary; exec sleep 86420"]
  }
  update {
    healthy_for = "200ms"
  }
}
`

// deb is the state of TestDebPackageLifecycleOnTwoHosts: a mesh of two hosts, and the packages.
type deb struct {
	*testing.T
	a, b     *host // a leads
	old, new string
	before   map[string]bool // files of b before anything was installed
}

// TestDebPackageLifecycleOnTwoHosts tests the life cycle of the deb on two hosts.
func TestDebPackageLifecycleOnTwoHosts(t *testing.T) {
	t.Parallel() // it waits for the watchdog most of the time
	d := &deb{T: t, a: boot(t, "a", "10.88.9.1"), b: boot(t, "b", "10.88.9.2")}
	wire(t, d.a, d.b)
	d.old, d.new = build(t, oldVersion, "deb"), build(t, newVersion, "deb")
	d.a.must("mount", "-t", "tmpfs", "-o", "size=1m,X-mount.mkdir", "boot", "/boot") // a disk of its own, for senseDisk
	d.before = d.b.everything()
	for _, step := range []struct {
		name string
		do   func()
	}{
		{"install", d.install},
		{"mesh", d.mesh},
		{"apply", d.apply},
		{"sense a disk", d.senseDisk},
		{"kill a copy", d.killCopy},
		{"restart the agent", d.restartAgent},
		{"secrets", d.secrets},
		{"reinstall and upgrade", d.upgrade},
		{"hang the agent", d.hangAgent},
		{"remove", d.remove},
		{"purge", d.purge},
		{"again", d.again},
		{"a live program", d.live},
	} {
		begun := time.Now()
		step.do()
		t.Logf("%-22s %v", step.name, time.Since(begun).Round(time.Millisecond))
		if t.Failed() {
			t.Fatalf("step %q failed", step.name)
		}
	}
}

// nextStep is printed at the end of the first installation only.
const nextStep = "ganglion join FIRST-HOST"

// apt installs a package file on a host, and returns what it prints. The host cannot download the
// recommended packages.
func (d *deb) apt(h *host, file string, flags ...string) string {
	d.Helper()
	h.CopyIn(d.T, file, "/tmp/ganglion.deb", 0o644)
	args := append([]string{"env", "DEBIAN_FRONTEND=noninteractive", "apt-get", "install", "-y", "-qq", "--allow-downgrades", "--no-install-recommends"}, flags...)
	return h.must(append(args, "/tmp/ganglion.deb")...)
}

// install leaves an agent that is ready, serves its socket to the group, starts
// at boot, and waits for a mesh.
func (d *deb) install() {
	if out := d.apt(d.a, d.old); !strings.Contains(out, nextStep) {
		d.Errorf("the installation does not say what comes next:\n%s", out)
	}
	if got := d.a.must("dpkg-query", "-W", "-f", "${Recommends}", "ganglion"); !strings.Contains(got, "restic") {
		d.Errorf("the package recommends %q, want restic", got)
	}

	// An automated installation writes the configuration first, and nobody answers questions.
	d.b.write(configFile, early, 0o640)
	d.b.CopyIn(d.T, d.old, "/tmp/ganglion.deb", 0o644)
	d.b.must("sh", "-c", "dpkg --install /tmp/ganglion.deb </dev/null")
	if got := d.b.must("cat", configFile); got != strings.TrimSpace(early) {
		d.Errorf("the installation changed the configuration to %s", got)
	}

	for _, h := range []*host{d.a, d.b} {
		h.agent()
		if got := h.must("systemctl", "is-enabled", "ganglion"); got != "enabled" {
			d.Errorf("the unit is %s, want enabled", got)
		}
		if got := h.must("stat", "-c", "%a %U:%G", "/run/ganglion/agent.sock"); got != "660 root:ganglion" {
			d.Errorf("the socket is %s", got)
		}
		if got := h.must("stat", "-c", "%a %U", "/var/lib/ganglion"); got != "711 root" {
			d.Errorf("data_dir is %s", got)
		}
		if got := h.must("ganglion", "version"); !strings.Contains(got, oldVersion) {
			d.Errorf("version: %s", got)
		}

		h.must("test", "-s", "/usr/share/doc/ganglion/agent.md") // agent.hcl points there
		h.must("ls", "/etc/needrestart/conf.d/50-ganglion.conf", "/usr/lib/systemd/network/00-ganglion.network", "/usr/lib/NetworkManager/conf.d/50-ganglion.conf")
		// systemd's exposure score, out of 100; a unit without a sandbox has 96.
		h.must("systemd-analyze", "security", "--no-pager", "--threshold=72", "ganglion.service")
		if _, err := h.try("ganglion", "mesh"); err == nil || !strings.Contains(err.Error(), "ganglion init") {
			d.Errorf("without a mesh: %v", err)
		}
		if got := h.must("sh", "-c", "systemd-analyze verify --man=no ganglion.service 2>&1"); strings.Contains(got, "ganglion") {
			d.Errorf("systemd does not understand the unit:\n%s", got)
		}
	}
}

// configFile is the agent's configuration. early is its content before the package is
// installed.
const (
	configFile = "/etc/ganglion/agent.hcl"
	early      = "labels = { zone = \"early\" }\n"
)

var joinCommand = regexp.MustCompile(`ganglion join \S+ --token \S+`)

// mesh makes a mesh by the command that init prints.
func (d *deb) mesh() {
	out := d.a.must("ganglion", "init")
	join := joinCommand.FindString(out)
	if join == "" {
		d.Fatalf("init printed no join command:\n%s", out)
	}
	d.b.must(strings.Fields(join)...)
	d.a.hostsAlive(2)
}

// apply runs an app as transient units of private users, on both hosts.
func (d *deb) apply() {
	d.a.write("/root/web.hcl", web, 0o644)
	d.a.must("ganglion", "apply", "/root/web.hcl")
	pids := d.a.ready("web", 2)

	for _, h := range []*host{d.a, d.b} {
		units := h.units("web")
		if len(units) != 1 {
			d.Fatalf("%s runs the units %v, want one", h.Name, units)
		}
		for unit, pid := range units {
			if pid != pids[h.Name] {
				d.Errorf("%s has pid %d, but status says %d", unit, pid, pids[h.Name])
			}
			if slice := h.property(unit, "Slice"); slice != "ganglion.slice" {
				d.Errorf("%s is in %s", unit, slice)
			}
			uid, err := strconv.Atoi(h.must("ps", "-o", "uid=", "-p", fmt.Sprint(pid)))
			if err != nil || uid < 61184 || uid > 65519 { // systemd's dynamic users
				d.Errorf("the copy runs as %d (%v)", uid, err)
			}
			if score := h.must("cat", fmt.Sprintf("/proc/%d/oom_score_adj", pid)); score != "0" {
				d.Errorf("the copy has the OOM score %s of the agent", score)
			}
		}
	}
}

// writable fires if /boot, which is read-only in the unit's sandbox, is writable for the host.
const writable = `reflex "writable" {
  scope    = "disk:/boot"
  when     = "!disk.read_only"
  act      = [emit("boot-is-writable")]
  cooldown = "1h"
}
`

// senseDisk checks that a reflex sees the host's disks, and not the sandbox's view of them.
func (d *deb) senseDisk() {
	if got := d.a.must("findmnt", "--task", strconv.Itoa(d.a.agent()), "-no", "VFS-OPTIONS", "/boot"); !strings.Contains("\n"+got, "\nro") {
		d.Fatalf("the agent has /boot mounted %q, want read-only", got)
	}
	d.a.write("/root/writable.hcl", writable, 0o644)
	d.a.must("ganglion", "apply", "/root/writable.hcl")
	d.a.await(func() error {
		out, err := d.a.try("ganglion", "events", "--since", "1m", "reflex.>")
		if err == nil && !strings.Contains(out, "boot-is-writable") {
			return fmt.Errorf("the reflex has not fired:\n%s", out)
		}
		return err
	})
}

// killCopy kills a copy. PID 1 restarts it, and the agent records an event.
func (d *deb) killCopy() {
	var old int
	for _, pid := range d.b.units("web") {
		old = pid
		d.b.must("kill", "-KILL", fmt.Sprint(pid))
	}

	d.a.await(func() error {
		out, err := d.a.try("ganglion", "events", "--since", "1m", "-o", "json", "app.web.>")
		if err != nil {
			return err
		}
		for line := range strings.Lines(out) {
			var e struct {
				Type, Source string
				Data         struct {
					Pid int
					By  string
				}
			}
			if err := json.Unmarshal([]byte(line), &e); err != nil {
				return err
			}
			if e.Type == "dev.ganglion.app.restarted" && e.Source == "/hosts/"+d.b.Name && e.Data.By == "pid1" {
				for _, pid := range d.b.units("web") {
					if pid != old && pid == e.Data.Pid {
						return nil
					}
				}
			}
		}
		return fmt.Errorf("pid %d was killed, but no event tells of a restart by PID 1:\n%s", old, out)
	})

	d.a.ready("web", 2)
}

// restartAgent restarts the agents and checks that the copies keep running.
func (d *deb) restartAgent() {
	for _, h := range []*host{d.a, d.b} {
		copies, agent := h.units("web"), h.agent()
		h.must("systemctl", "restart", "ganglion")
		if h.agent() == agent {
			d.Errorf("%s: the agent is the same", h.Name)
		}
		h.same(copies, "restart of the agent")
	}
	d.settled("restart of the agents")
}

// settled waits until status shows both copies as ready, with the pids that PID 1 reports.
func (d *deb) settled(what string) {
	d.Helper()
	before := map[*host]map[string]int{d.a: d.a.units("web"), d.b: d.b.units("web")}
	d.a.hostsAlive(2)
	d.a.await(func() error { // the leader may still have an older host report
		pids := d.a.ready("web", 2)
		for h, units := range before {
			for unit, pid := range units {
				if pids[h.Name] != pid {
					return fmt.Errorf("after %s: %s has pid %d, but status says %d", what, unit, pid, pids[h.Name])
				}
			}
		}
		return nil
	})
	for h, units := range before {
		h.same(units, "some time after "+what)
	}
}

// upgrade replaces the package while copies run. The administrator's configuration stays.
func (d *deb) upgrade() {
	const config = "labels = { zone = \"z\" }\n"
	d.b.write(configFile, config, 0o640)
	for _, h := range []*host{d.a, d.b} {
		copies, agent := h.units("web"), h.agent()
		d.apt(h, d.old, "--reinstall")
		h.same(copies, "reinstallation")
		if h.agent() == agent {
			d.Errorf("%s: the agent was not restarted", h.Name)
		}
		agent = h.agent()
		if out := d.apt(h, d.new); strings.Contains(out, nextStep) {
			d.Errorf("the upgrade ends like a first installation:\n%s", out)
		}
		h.same(copies, "upgrade")
		if h.agent() == agent {
			d.Errorf("%s: the agent was not restarted", h.Name)
		}
		if got := h.must("ganglion", "version"); !strings.Contains(got, newVersion) {
			d.Errorf("version: %s", got)
		}
	}

	d.settled("upgrade")
	if got := d.b.must("cat", configFile); got != strings.TrimSpace(config) {
		d.Errorf("the upgrade changed the configuration to %s", got)
	}
	d.a.await(func() error { // labels arrive with the next host report
		if got := d.a.must("ganglion", "hosts", "-o", "wide"); !strings.Contains(got, "zone=z") {
			return fmt.Errorf("the configuration has no effect:\n%s", got)
		}
		return nil
	})

	// The release candidate must sort before the release.
	d.b.must("dpkg", "--compare-versions", d.b.must("dpkg-query", "-W", "-f", "${Version}", "ganglion"), "lt", "1.0.1")
}

// hangAgent sends SIGSTOP to the agent. The watchdog must restart it.
func (d *deb) hangAgent() {
	copies, agent := d.b.units("web"), d.b.agent()
	restarts := d.b.property("ganglion.service", "NRestarts")
	d.b.must("kill", "-STOP", fmt.Sprint(agent))
	took := d.b.await(func() error {
		if d.b.property("ganglion.service", "NRestarts") == restarts || d.b.property("ganglion.service", "ActiveState") != "active" {
			return fmt.Errorf("the agent hangs")
		}
		return nil
	})
	d.Logf("replaced after %v", took.Round(100*time.Millisecond))
	if d.b.agent() == agent {
		d.Error("the agent is the same")
	}
	if log := d.b.must("journalctl", "-b", "--no-pager", "-u", "ganglion"); !strings.Contains(log, "Watchdog timeout") {
		d.Error("it was not the watchdog")
	}
	d.b.same(copies, "watchdog")
	d.settled("the watchdog's restart")
}

// remove checks that removing the package stops its processes and keeps its data. After a new
// installation, the host is the same member.
func (d *deb) remove() {
	const policy = "/usr/sbin/policy-rc.d" // forbids package scripts to start and stop services
	d.b.write(policy, "#!/bin/sh\nexit 101\n", 0o755)
	d.b.must("apt-get", "remove", "-y", "-qq", "ganglion")
	d.b.must("rm", policy)
	d.nothingRuns(d.b)
	if got := d.b.must("sh", "-c", "cat /var/lib/private/ganglion/apps/web/*/state/diary"); !strings.Contains(got, "was here") {
		d.Errorf("the copy's data is %q", got)
	}
	d.apt(d.b, d.new)
	d.b.agent()
	// The removal ended the copy. If the earlier steps were quick, that was its second exit within
	// the window, so a back-off delays the restart.
	d.b.await(func() error {
		for _, pid := range d.b.units("web") {
			if pid != 0 {
				return nil
			}
		}
		return errors.New("no copy runs again")
	})
	d.settled("installation of the removed package")
}

// TestDebPackagePassesLintian checks that lintian has no findings except those in
// packaging/deb/lintian-overrides.
func TestDebPackagePassesLintian(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("lintian"); err != nil {
		t.Skip("needs lintian")
	}
	out, err := exec.Command("lintian", "--allow-root", "--fail-on", "error,warning,info", build(t, newVersion, "deb")).CombinedOutput()
	if err != nil {
		t.Errorf("lintian: %v\n%s", err, out)
	}
}

func (d *deb) nothingRuns(h *host) {
	d.Helper()
	if left := h.running("ganglion|86420"); left != "" {
		d.Errorf("processes are left:\n%s", left)
	}
	if left := h.must("systemctl", "list-units", "--plain", "--no-legend", "*ganglion*"); left != "" {
		d.Errorf("units are left:\n%s", left)
	}
}

var deleteCommand = regexp.MustCompile(`delete it: (rm -r \S+)`)

// purge checks that purging a working host leaves only the data of its apps, and that the
// printed command deletes that data.
func (d *deb) purge() {
	d.b.write("/etc/ganglion/token", "mesh1.x", 0o600)
	out := d.b.must("apt-get", "purge", "-y", "-qq", "ganglion")
	d.nothingRuns(d.b)
	if got := d.b.must("sh", "-c", "cat /var/lib/ganglion/removed/web/*/state/diary"); !strings.Contains(got, "was here") {
		d.Errorf("the copy's data is %q", got)
	}
	remove := deleteCommand.FindStringSubmatch(out)
	if remove == nil {
		d.Fatalf("the purge does not say how to delete the data:\n%s", out)
	}
	d.b.must("cp", "-a", "/var/lib/ganglion/removed", "/tmp/kept")
	d.b.must(strings.Fields(remove[1])...)
	d.b.must("rmdir", "/var/lib/ganglion") // fails if there is more
	for file := range d.b.everything() {
		if !d.before[file] {
			d.Errorf("left on the host: %s", file)
		}
	}
	if got, _ := d.b.try("grep", "-rE", "ganglion|gl-web", "/etc/passwd", "/etc/group", "/etc/gshadow", "/etc/shadow"); got != "" {
		d.Errorf("users are left: %s", got)
	}
}

// again installs the package on the purged host. The old mesh regards the former identity as a
// lost host, so the host creates a mesh of its own.
func (d *deb) again() {
	d.apt(d.b, d.new)
	d.b.agent()
	d.b.must("ganglion", "init", "--name", "second")
	d.b.write("/root/web.hcl", web, 0o644)
	d.b.must("ganglion", "apply", "/root/web.hcl")
	d.b.ready("web", 1)

	// The data from before the purge is brought back by hand, to a copy that has another user now.
	d.b.must("ganglion", "stop", "web")
	d.b.must("sh", "-ec", "OLD=$(echo /tmp/kept/web/*) NEW=/var/lib/ganglion/apps/web/0\n"+
		"cp -a $OLD/state/. $NEW/state\nchown -R --reference=$NEW/. $NEW/state")
	const lines = "cat /var/lib/ganglion/apps/web/0/state/diary | wc -l"
	before := d.b.must("sh", "-c", lines)
	d.b.must("ganglion", "start", "web")
	d.b.ready("web", 1)
	d.b.await(func() error { // a copy without checks is ready before it writes
		if after := d.b.must("sh", "-c", lines); after == before {
			return fmt.Errorf("the copy cannot write to the diary that was brought back: it has %s lines", after)
		}
		return nil
	})
}

// live applies a live program. The packaged unit must allow all of its isolation.
func (d *deb) live() {
	d.b.CopyIn(d.T, tiertest.Program(d.T, liveProgram), "/root/infra", 0o755)
	if out := d.b.must("sh", "-c", "ganglion apply --live /root/infra 2>&1"); strings.Contains(out, "warning") {
		d.Errorf("apply --live warns:\n%s", out)
	}
	if units := d.b.units("for-" + d.b.Name); len(units) != 1 {
		d.Errorf("the app of the live program has the units %v, want one", units)
	}
}
