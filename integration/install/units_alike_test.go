//go:build linux

package install

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var comparedUnits = strings.Fields(`beanstalkd caddy coturn cron docker-registry dovecot etcd fail2ban haproxy knot lighttpd memcached minidlna
	mosquitto named nats-server nsd pgbouncer prometheus prometheus-node-exporter prosody radicale redis-server rsync squid ssh supervisor tinyproxy
	transmission-daemon unbound varnish vsftpd`)

// Debian's units run a stand-in through a boot with a late mount, a reload, three kinds of exits, and a stop. Then the apps
// that convert prints for them do. The stand-ins must see no difference that convert has not named.
func TestConvertedUnitsBehaveLikeTheOriginals(t *testing.T) {
	t.Parallel()
	root := debianUnits(t)
	h := boot(t, "alike", "10.88.9.1")
	lonely(t, h)
	h.installDeb(build(t, oldVersion, "deb"))
	h.must("sh", "-ec", "systemctl enable --now ganglion; ganglion init")
	s := installStandIns(h, root, comparedUnits)
	h.must("sh", "-ec", addLateMount)

	s.systemctl("enable")
	asUnits := s.observeLives(underSystemd{s})
	s.systemctl("disable")
	for _, fact := range []string{"boot", "may write to /usr/open", "may see /home", "may map writable code", "may open AF_NETLINK", "restart after exit 0"} {
		values := map[string]bool{}
		for _, facts := range asUnits {
			values[facts[fact]] = true
		}
		if len(values) != 2 {
			t.Errorf("the stand-ins cannot tell the units apart by %q: %v", fact, values)
		}
	}

	h.must("sh", "-ec", `systemctl cat $0 | ganglion convert - >/root/debian.hcl 2>/root/notes`, strings.Join(comparedUnits, " "))
	h.command("apply", "--copy-data", "--detach", "--set", "debian", "/root/debian.hcl")
	s.awaitEach("start")
	asApps := s.observeLives(inMesh{s})
	if n := strings.Count(h.must("journalctl", "--boot", "--output=cat", "_PID=1"), "Reloading"); n > 0 {
		t.Errorf("the stops took %d reloads of systemd", n)
	}

	printed, notes := h.read("/root/debian.hcl"), h.read("/root/notes")
	for _, name := range comparedUnits {
		facts := maps.Clone(asUnits[name])
		maps.Copy(facts, asApps[name])
		for _, fact := range slices.Sorted(maps.Keys(facts)) {
			d := difference{name, fact, asUnits[name][fact], asApps[name][fact]}
			switch {
			case d.asUnit == d.asApp, d.isGeneral(printed):
			case d.hasNote(notes):
				t.Log("named: ", d)
			default:
				t.Error(d)
			}
		}
	}

	t.Run("private user", func(t *testing.T) { checkPrivateUserMovesIn(&host{Host: h.Host, t: t}) })
}

// addLateMount adds a file system of the network, which comes once each stand-in that /opt/standins/early names has started.
const addLateMount = `cd /etc/systemd/system
cat >/opt/standins/await-early <<'END'
until [ $(journalctl -b -o cat | grep '"kind": "start"' | cut -d'"' -f4 | sort -u | grep -cxFf /opt/standins/early) = $(wc -l </opt/standins/early) ]; do
  sleep 0.2
done
END
printf '[Unit]\nDefaultDependencies=no\n[Service]\nType=oneshot\nTimeoutStartSec=45\nExecStart=/bin/sh /opt/standins/await-early\n' >file-server.service
cat >mnt-late.mount <<END
[Unit]
Wants=file-server.service
After=file-server.service
[Mount]
What=tmpfs
Where=/mnt/late
Type=tmpfs
Options=_netdev
[Install]
WantedBy=remote-fs.target
END
systemctl enable mnt-late.mount remote-fs.target`

// supervisor is what runs the stand-ins.
type supervisor interface {
	startAll()
	stopAll()
	reloadAll()
	// restartsAfterExit returns whether each stand-in is started again. It leaves out those whose exit is not noticed yet.
	restartsAfterExit(pids map[string]int) map[string]bool
}

// observeLives boots the host, and returns the facts of each stand-in's life, by name. It leaves them stopped.
func (s *standIns) observeLives(by supervisor) map[string]map[string]string {
	lives := map[string]map[string]string{}
	noteEvents := func(fact string) {
		for name, events := range s.take("event") {
			var texts []string
			for _, e := range events {
				texts = append(texts, e.Text)
			}
			slices.Sort(texts) // a signal and a command that follows it are reported in any order
			lives[name][fact] = strings.Join(texts, "; ")
		}
	}

	s.reboot()
	starts := s.awaitEach("start")
	s.signalEach(orderDescribe)
	namespaces := s.must("sh", "-c", "readlink /proc/1/ns/*")
	for name, r := range s.awaitEach("describe") {
		lives[name] = r.Facts
		lives[name]["boot"] = starts[name].Text
		for fact, value := range r.Facts {
			if strings.HasPrefix(fact, "namespace ") {
				r.Facts[fact] = fmt.Sprint("shared: ", strings.Contains(namespaces, value))
			}
		}
	}
	noteEvents("start")

	by.reloadAll()
	s.signalEach(orderPing)
	s.awaitEach("ping")
	noteEvents("reload")

	s.signalEach(orderFork)
	s.awaitEach("fork")
	by.stopAll()
	noteEvents("stop")
	s.must("sh", "-c", "pkill -KILL -f ^/usr/bin/python3.*standin.py || true") // KillMode=process leaves the child

	for _, end := range []struct{ fact, signal string }{{"crash", "KILL"}, {"exit 1", orderFail}, {"exit 0", orderSucceed}} {
		s.take("start")
		by.startAll()
		s.awaitEach("start")
		pids, restarts := maps.Clone(s.pids), map[string]bool{}
		s.signalEach(end.signal)
		s.await(func() error {
			restarts = by.restartsAfterExit(pids)
			return errorIf(len(restarts) < len(pids), fmt.Sprint("only these exits are noticed: ", restarts))
		})
		for name, is := range restarts {
			lives[name]["restart after "+end.fact] = fmt.Sprint(is)
		}
		by.stopAll()
	}
	return lives
}

// reboot makes the mount wait for the stand-ins whose units do not wait for it.
func (s *standIns) reboot() {
	s.must(append([]string{"sh", "-ec", `for unit; do
		systemctl show --property=After $unit | grep -q remote-fs.target || echo $unit
	done >/opt/standins/early`, "sh"}, s.names...)...)
	if err := s.PowerOff(s.t.Context()); err != nil {
		s.t.Fatal(err)
	}
	s.PowerOn(s.t)
	s.unread = nil
}

func (s *standIns) systemctl(args ...string) string {
	return s.must(slices.Concat([]string{"systemctl"}, args, s.names)...)
}

type underSystemd struct{ *standIns }

func (u underSystemd) stopAll() { u.systemctl("stop") }

func (u underSystemd) startAll() {
	u.must("systemctl", "reset-failed")
	u.systemctl("start")
}

func (u underSystemd) reloadAll() {
	u.must(append([]string{"sh", "-ec", `for unit; do [ $(systemctl show -P CanReload $unit) = no ] || systemctl reload $unit; done`, "sh"}, u.names...)...)
}

func (u underSystemd) restartsAfterExit(pids map[string]int) map[string]bool {
	restarts := map[string]bool{}
	for i, unit := range strings.Split(u.systemctl("show", "--property=MainPID,SubState"), "\n\n") {
		name := u.names[i]
		switch state := regexp.MustCompile(`SubState=(.*)`).FindStringSubmatch(unit)[1]; {
		case slices.Contains(strings.Fields(unit), fmt.Sprint("MainPID=", pids[name])):
		case state == "dead", state == "failed":
			restarts[name] = false
		case state == "auto-restart", state == "running":
			restarts[name] = true
		}
	}
	return restarts
}

type inMesh struct{ *standIns }

func (m inMesh) startAll()  { m.command("start", "--detach", "debian") }
func (m inMesh) stopAll()   { m.command("stop", "debian") }
func (m inMesh) reloadAll() {} // no command does it

func (m inMesh) restartsAfterExit(pids map[string]int) map[string]bool {
	restarts := map[string]bool{}
	m.readJournal()
	for name, pid := range pids {
		if m.pids[name] != pid {
			restarts[name] = true
		} else if st, err := m.status(name); err == nil && hasEnded(st) {
			restarts[name] = false
		}
	}
	return restarts
}

// difference is a fact of a stand-in's life that has two values.
type difference struct{ unit, fact, asUnit, asApp string }

// namedDifference has the patterns of a fact and of its value as an app, and what convert calls the difference.
type namedDifference struct{ fact, asApp, name string }

// generalDifferences hold for each unit. The head of the file that convert prints names them.
var generalDifferences = []namedDifference{
	{`SIGPIPE ignored`, `0`, "SIGPIPE"},
	{`NoNewPrivs`, `1`, "sudo"},
	{`CapBnd`, `0+`, "sudo"},
	{`env (GANGLION_\w+|STATE_DIR)`, `.+`, "variables"},
	{`env (HOME|USER|LOGNAME)`, `/?root`, "variables"},
	{`env (INVOCATION_ID|JOURNAL_STREAM|SYSTEMD_EXEC_PID|NOTIFY_SOCKET|MEMORY_PRESSURE_\w+|SHELL)`, ``, "variables"},
}

// particularDifferences need a note about a key of the unit. No note excuses a right that the app has gained.
var particularDifferences = []namedDifference{
	{`restart after .*`, `.*`, `Restart`},
	{`reload`, ``, `ExecReload`},
	{`stop`, `.+`, `ExecStop|ExecStopPost|KillMode`},
	{`Gid|Groups`, `.+`, `Group`},
	{`Cap(Amb|Eff)`, `0+`, `AmbientCapabilities`},
	{`Max processes`, `.+`, `LimitNPROC`},
	{`Max locked memory`, `.+`, `LimitMEMLOCK=[1-9]\d*`},
	{`mode of /run/\w+`, `0o755`, `RuntimeDirectoryMode`},
	{`env RUNTIME_DIRECTORY|(mode of|may write to) /run/\w+`, `|no`, `RuntimeDirectory`},
}

func (d difference) String() string {
	return fmt.Sprintf("%s: %s: %q as a unit, and %q as an app", d.unit, d.fact, d.asUnit, d.asApp)
}

func (d difference) matches(k namedDifference) bool {
	return regexp.MustCompile(`^(` + k.fact + `)\n(` + k.asApp + `)$`).MatchString(d.fact + "\n" + d.asApp)
}

func (d difference) isGeneral(printed string) bool {
	head, _, _ := strings.Cut(printed, "\n\n")
	return slices.ContainsFunc(generalDifferences, func(k namedDifference) bool { return d.matches(k) && strings.Contains(head, k.name) })
}

func (d difference) hasNote(notes string) bool {
	return slices.ContainsFunc(particularDifferences, func(k namedDifference) bool {
		return d.matches(k) && regexp.MustCompile(`(^|\s)`+d.unit+`\.service: (`+k.name+`)[=:]`).MatchString(notes)
	})
}
