//go:build linux

package install

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent/hcl"
	"github.com/ganglion-mesh/ganglion/internal/load/units"
	"github.com/ganglion-mesh/ganglion/internal/spec/hardening"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

var serverPackages = strings.Fields(`apache2 beanstalkd bind9 caddy certbot chrony coturn cron dnsmasq docker-registry dovecot-core etcd-server
	fail2ban haproxy knot lighttpd logrotate memcached minidlna mosquitto nats-server nginx-common nsd openssh-server pgbouncer privoxy
	prometheus-node-exporter prosody radicale redis-server rsync squid supervisor tinyproxy tomcat10 tor transmission-daemon unbound varnish vsftpd`)

// downloadUnits unpacks the units and the environment files of packages into the directory $0.
const downloadUnits = `mkdir -p "$0/debs"; cd "$0/debs"; apt-get download -qq "$@"
for deb in *.deb; do dpkg-deb --fsys-tarfile $deb | tar x -C .. --wildcards '*/systemd/system/*' './etc/default/*' 2>/dev/null || true; done
cd ..; rm -r debs; mkdir -p lib usr; cp -r usr/lib/. lib 2>/dev/null || true; rm -r usr`

// debianUnits returns a root directory that has the units of serverPackages in /lib/systemd/system.
func debianUnits(t *testing.T) string {
	tiertest.Heavy(t, "downloads packages")
	if _, err := exec.LookPath("apt-get"); err != nil {
		t.Skip("needs apt-get")
	}
	return tiertest.Cached(t, fmt.Sprint("debian-units-", len(serverPackages)), func(dir string) error {
		return tiertest.Run("/", append([]string{"sh", "-ec", downloadUnits, dir}, serverPackages...)...)
	})
}

func TestDebianUnitsConvert(t *testing.T) {
	root := debianUnits(t)
	machine := units.ThisMachine()
	machine.Root = os.DirFS(root)
	services, _ := filepath.Glob(root + "/lib/systemd/system/*.service")
	timers, _ := filepath.Glob(root + "/lib/systemd/system/*.timer")

	converted := 0
	for _, file := range append(services, timers...) {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		result, err := units.Convert([]units.File{{Path: strings.TrimPrefix(file, root), Text: text}}, machine, false)
		if err != nil {
			if !regexp.MustCompile(`^\S+: (Type=forking|it is a template|its only command is true|ExecStartPre=: a command runs as root)[^\n]*$`).MatchString(err.Error()) {
				t.Error(err)
			}
			continue
		}

		converted++
		if intents, err := hcl.Parse(file, result.HCL); err != nil || intents.Validate() != nil {
			t.Errorf("%s: %v", file, errors.Join(err, intents.Validate()))
		}
		kept := hardening.Read(result.Apps[0].Sandbox)
		for _, m := range regexp.MustCompile(`(?m)^(Protect\w+|SystemCallFilter|PrivateDevices)=(yes|true|strict|full|[@~])`).FindAllStringSubmatch(string(text), -1) {
			if !slices.ContainsFunc(kept, func(s hardening.Setting) bool { return s.Name == m[1] }) {
				t.Errorf("%s: the app lacks %s: %v", file, m[0], result.Risks())
			}
		}
	}
	if t.Logf("%d of %d units convert", converted, len(services)+len(timers)); converted < 30 {
		t.Error("too few")
	}
}

// probe takes the place of a server. It ends at once if it is asked to check a configuration.
// It reports one signal. TERM counts only if it comes alone, because systemd sends it right after the signal of ExecStop.
const probe = `#!/bin/sh
case "$*" in *-tt*|*conf-check*) exit 0;; esac
for signal in INT QUIT HUP USR1 USR2; do trap "got=$signal" $signal; done
trap 'got=${got:-TERM}' TERM
echo "$0 runs"
until [ "$got" ]; do sleep 1000 & wait; done
echo "$0 got $got"
kill $! 2>/dev/null
exit 0
`

// describeProcess prints what the process $0 has got, one line for each thing.
const describeProcess = `cd /proc/$0; tr '\0' '\n' <cmdline | nl | sed 's/^/argument/'; tr '\0' '\n' <environ | sed 's/^/env /'
grep -E '^(Uid|Gid|Groups|Umask|SigBlk|SigIgn):' status; echo "directory $(readlink cwd)"; grep ^Max limits`

// ownVariables are those that systemd or the agent adds to say who has started the process.
var ownVariables = regexp.MustCompile(`^env (GANGLION_\w+|STATE_DIR|INVOCATION_ID|JOURNAL_STREAM|SYSTEMD_EXEC_PID|NOTIFY_SOCKET|MEMORY_PRESSURE_\w+|SHELL)=`)

// Eight units of Debian start a probe under systemd, and then as apps.
func TestConvertedUnitsBehaveLikeTheOriginals(t *testing.T) {
	t.Parallel()
	root := debianUnits(t)
	h := boot(t, "alike", "10.88.9.1")
	lonely(t, h)
	h.CopyIn(t, build(t, oldVersion, "deb"), "/root/ganglion.deb", 0o644)
	h.must("sh", "-ec", "dpkg --install /root/ganglion.deb; systemctl start ganglion; ganglion init")

	for _, name := range []string{"beanstalkd", "etcd", "knot", "lighttpd", "minidlna", "nats-server", "pgbouncer", "prosody"} {
		t.Run(name, func(t *testing.T) {
			h := &host{Host: h.Host, t: t}
			program := installProbe(h, root, name)
			h.must("systemctl", "start", "--no-block", name)
			asUnit := observeProbe(h, program, 1, "systemctl", "stop", name)

			h.must("sh", "-ec", `systemctl cat $0 | ganglion convert - >/root/$0.hcl; ganglion apply /root/$0.hcl`, name)
			asApp := observeProbe(h, program, 2, "ganglion", "stop", name)

			if asUnit["Uid: 0 0 0 0"] { // systemd gives root none of these
				maps.DeleteFunc(asApp, func(line string, _ bool) bool {
					return slices.Contains([]string{"env HOME=/root", "env USER=root", "env LOGNAME=root", "Groups: 0", "Groups:"}, line)
				})
				delete(asUnit, "Groups:")
			}
			clearIgnoredSIGPIPE(asUnit)
			if !maps.Equal(asUnit, asApp) {
				t.Errorf("only the unit has %q\nonly the app has %q", onlyIn(asUnit, asApp), onlyIn(asApp, asUnit))
			}
		})
	}
	t.Run("private user", func(t *testing.T) { checkPrivateUserMovesIn(&host{Host: h.Host, t: t}) })
}

// clearIgnoredSIGPIPE takes SIGPIPE out of the signals that a process ignores. It may have inherited others from the test.
func clearIgnoredSIGPIPE(seen map[string]bool) {
	for _, line := range slices.Collect(maps.Keys(seen)) {
		var mask uint64
		if _, err := fmt.Sscanf(line, "SigIgn: %x", &mask); err == nil {
			delete(seen, line)
			seen[fmt.Sprintf("SigIgn: %016x", mask&^(1<<(syscall.SIGPIPE-1)))] = true
		}
	}
}

// checkPrivateUserMovesIn moves in a unit whose StateDirectory is a link, with its protection.
func checkPrivateUserMovesIn(h *host) {
	h.write("/etc/systemd/system/tally.service", `[Service]
DynamicUser=yes
StateDirectory=tally
ProtectHostname=yes
ExecStart=/bin/sh -c 'echo run >>/var/lib/tally/runs; exec sleep 1000'
`, 0o644)
	h.must("systemctl", "start", "tally")
	h.await(func() error { return runScript(h, "test -s /var/lib/tally/runs") })
	h.must("systemctl", "stop", "tally")

	h.must("sh", "-ec", "systemctl daemon-reload; systemctl cat tally | ganglion convert - >/root/tally.hcl; ganglion apply --copy-data /root/tally.hcl")

	if runs := h.must("ganglion", "exec", "tally", "--", "cat", "/var/lib/tally/runs"); strings.Count(runs, "run") != 2 {
		h.t.Errorf("the app has the runs %q", runs)
	}
	if got := h.must("systemctl", "show", "--property=ProtectHostname", "ganglion-tally-*"); !strings.Contains(got, "=yes") {
		h.t.Errorf("the copy has %q", got)
	}
}

// installProbe installs a unit with its user, and with the probe for its programs. It returns the main one.
func installProbe(h *host, root, name string) (program string) {
	unit, err := os.ReadFile(root + "/lib/systemd/system/" + name + ".service")
	if err != nil {
		h.t.Fatal(err)
	}
	h.write("/lib/systemd/system/"+name+".service", string(unit), 0o644)
	if env, err := os.ReadFile(root + "/etc/default/" + name); err == nil {
		h.write("/etc/default/"+name, string(env), 0o644)
	}

	for _, m := range regexp.MustCompile(`(?m)^(ExecStart|ExecStartPre|User|WorkingDirectory)=(\S+)`).FindAllStringSubmatch(string(unit), -1) {
		switch m[1] {
		case "User":
			h.must("useradd", "--system", "--user-group", "--groups=adm", m[2])
		case "WorkingDirectory":
			h.must("mkdir", "-p", m[2])
		case "ExecStart":
			program = m[2]
			fallthrough
		default:
			h.write(m[2], probe, 0o755)
		}
	}
	h.must("systemctl", "daemon-reload")
	return program
}

// observeProbe waits for the nth run of a probe, and stops it by a command. It returns what the probe has got, with the signal.
func observeProbe(h *host, program string, n int, stop ...string) map[string]bool {
	nth := func(pattern string) (line string) {
		h.await(func() error {
			out, _ := h.try("journalctl", "--output=cat", "--grep=^"+program+pattern) // it fails if nothing matches
			if lines := slices.DeleteFunc(strings.Split(out, "\n"), func(l string) bool { return !strings.HasPrefix(l, program) }); len(lines) == n {
				line = lines[n-1]
				return nil
			}
			return fmt.Errorf("the journal has %q", out)
		})
		return line
	}

	nth(" runs")
	seen := map[string]bool{}
	for line := range strings.Lines(h.must("sh", "-ec", describeProcess, h.must("pgrep", "--oldest", "-f", "^/bin/sh "+program))) {
		if !ownVariables.MatchString(line) {
			seen[strings.Join(strings.Fields(line), " ")] = true
		}
	}
	h.must(stop...)
	seen[nth(" got")] = true
	return seen
}

func onlyIn(a, b map[string]bool) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(a)), func(line string) bool { return b[line] })
}
