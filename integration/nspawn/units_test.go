//go:build linux

package nspawn

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"
)

// TestReflexHealsAUnit: a unit that systemd has given up on is restarted by a
// reflex, once, where the agent's configuration names it; elsewhere the rule is off
// and says why.
func TestReflexHealsAUnit(t *testing.T) {
	t.Parallel() // it waits most of the time
	a := startMesh(t, "--reflex-units", "flaky.service,dbus.socket")
	unit := filepath.Join(t.TempDir(), "unit")
	text := "[Service]\nExecStart=/bin/sh -c '[ -e /srv/ok ] || exit 1; exec sleep 86422'\nRestart=always\nRestartSec=0\n"
	if err := os.WriteFile(unit, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"flaky.service", "other.service"} {
		a.CopyIn(t, unit, "/etc/systemd/system/"+name, 0o644)
	}
	a.must("systemctl", "daemon-reload")
	for _, name := range []string{"flaky.service", "other.service"} {
		a.must("systemctl", "start", name)
		a.await("systemd to give up on "+name, func() error {
			if state := a.property(name, "ActiveState"); state != "failed" {
				return fmt.Errorf("it is %s", state)
			}
			return nil
		})
	}
	if _, err := a.try("systemctl", "start", "flaky.service"); err == nil && a.property("flaky.service", "Result") != "start-limit-hit" {
		t.Error("systemd has not given up: there is nothing to show")
	}
	a.must("touch", "/srv/ok")
	rule := func(name, unit string) string {
		return fmt.Sprintf("reflex %q {\n  scope = \"unit:%s\"\n  when = \"unit.state == 'failed'\"\n"+
			"  act = [restart()]\n  cooldown = \"1s\"\n  limit = \"5/1m\"\n}\n", name, unit)
	}
	library, err := os.ReadFile("../../examples/reflexes/stuck-unit.hcl")
	if err != nil {
		t.Fatal(err)
	}
	stuck := strings.NewReplacer("nginx.service", "other.service", `"2m"`, `"1s"`).Replace(string(library))
	a.apply(rule("heal-flaky", "flaky.service") + rule("heal-other", "other.service") + stuck)
	a.await("a person to be told of the unit that nobody heals", func() error {
		if fired := a.told("reflex.stuck-unit.>", "fired"); len(fired) == 0 || !strings.Contains(fired[0], `"emits":[{"name":"stuck-unit"`) {
			return fmt.Errorf("fired %v", fired)
		}
		return nil
	})
	a.await("the unit to be healed", func() error {
		if state := a.property("flaky.service", "ActiveState"); state != "active" {
			return fmt.Errorf("it is %s; suppressed: %v", state, a.told("reflex.heal-flaky.>", "suppressed"))
		}
		return nil
	})
	a.await("it to be told", func() error {
		fired := a.told("reflex.heal-flaky.>", "fired")
		if len(fired) != 1 || !strings.Contains(fired[0], `"result":"ok"`) {
			return fmt.Errorf("fired %v", fired)
		}
		return nil
	})
	a.await("the refusal to be told", func() error {
		if told := a.told("reflex.heal-other.>", "suppressed"); len(told) == 0 || !strings.Contains(told[0], "reflex_units") {
			return fmt.Errorf("suppressed %v", told)
		}
		return nil
	})
	if state := a.property("other.service", "ActiveState"); state != "failed" {
		t.Errorf("a unit that is not named was touched: it is %s", state)
	}
	if has := a.must("cat", "/sys/fs/cgroup/cgroup.controllers"); !strings.Contains(has, "cpu ") {
		throttle := strings.NewReplacer("restart()", "throttle({ cpu = \"50%\" })", "'failed'", "'active'").Replace(rule("slow", "flaky.service"))
		a.apply(throttle)
		a.await("a throttle without a controller to be off, and told", func() error {
			if told := a.told("reflex.slow.>", "suppressed"); len(told) == 0 || !strings.Contains(told[0], "no cpu controller") {
				return fmt.Errorf("suppressed %v", told)
			}
			return nil
		})
	}
	// The budget of a mesh this small is one in ten minutes.
	a.must("rm", "/srv/ok")
	a.must("systemctl", "kill", "--signal=KILL", "flaky.service")
	a.await("the want of a token to be told", func() error {
		if told := a.told("reflex.heal-flaky.>", "suppressed"); len(told) == 0 {
			return errors.New("nothing was suppressed")
		}
		return nil
	})
	if fired := a.told("reflex.heal-flaky.>", "fired"); len(fired) != 1 {
		t.Errorf("a second restart within the window: %v", fired)
	}
}

// TestReflexStopsAndSignalsUnits: a rule stops or signals a unit that is listed in
// reflex_units. Each rule acts once, because the action budget of so small a mesh has one
// token.
func TestReflexStopsAndSignalsUnits(t *testing.T) {
	t.Parallel()
	wasSignalled := func(a agent) error {
		_, err := a.try("test", "-e", "/srv/signalled")
		return err
	}
	for _, c := range []struct {
		act, scope string
		done       func(a agent) error
	}{
		{"stop()", "mine.service", func(a agent) error {
			if state := a.property("mine.service", "ActiveState"); state != "inactive" {
				return fmt.Errorf("it is %s", state)
			}
			_, err := a.try("test", "-e", "/srv/stopped") // its own ExecStop
			return err
		}},
		{"signal({ signal = \"SIGHUP\" })", "mine.service", wasSignalled},
		{"signal({ signal = \"SIGHUP\" })", "min*", wasSignalled},
	} {
		op, _, _ := strings.Cut(c.act, "(")
		t.Run(op+" "+c.scope, func(t *testing.T) {
			t.Parallel()
			a := startMesh(t, "--reflex-units", "mine.service")
			unit := filepath.Join(t.TempDir(), "unit")
			text := "[Service]\nExecStart=/bin/sh -c 'trap \"touch /srv/signalled\" HUP; while :; do sleep 0.1; done'\nExecStop=/bin/touch /srv/stopped\n"
			if err := os.WriteFile(unit, []byte(text), 0o644); err != nil {
				t.Fatal(err)
			}
			a.CopyIn(t, unit, "/etc/systemd/system/mine.service", 0o644)
			a.must("systemctl", "daemon-reload")
			a.must("systemctl", "start", "mine.service")
			a.apply(fmt.Sprintf("reflex \"quiet\" {\n  scope = \"unit:%s\"\n  when = \"unit.state == 'active'\"\n"+
				"  for = \"2s\"\n  act = [%s]\n  cooldown = \"1s\"\n  limit = \"5/1m\"\n}\n", c.scope, c.act))
			a.await("the unit's part of it", func() error {
				if err := c.done(a); err != nil {
					return fmt.Errorf("%w; suppressed: %v", err, a.told("reflex.quiet.>", "suppressed"))
				}
				return nil
			})
			a.await("it to be told", func() error {
				if fired := a.told("reflex.quiet.>", "fired"); len(fired) != 1 || !strings.Contains(fired[0], `"result":"ok"`) {
					return fmt.Errorf("fired %v", fired)
				}
				return nil
			})
			if op == "signal" && a.property("mine.service", "ActiveState") != "active" {
				t.Error("a signal that the unit takes has ended it")
			}
		})
	}
}

// TestReflexThrottlesAUnit: a unit in reflex_units stays throttled during the incident, across
// unit restarts, a reload, the agent's death and a freeze. Afterwards its own files apply
// again. The test reads the quota from the kernel.
func TestReflexThrottlesAUnit(t *testing.T) {
	t.Parallel()
	h := Boot(t, Options{Quotas: true})
	if len(h.v1) == 0 {
		t.Skip("needs the cpu controller of cgroup version 1")
	}
	a := startMeshOn(t, h, "--reflex-units", "mine.service,dbus.socket")
	file := filepath.Join(t.TempDir(), "unit")
	if err := os.WriteFile(file, []byte("[Service]\nExecStart=/bin/sleep 86423\nCPUQuota=50%\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	a.CopyIn(t, file, "/etc/systemd/system/mine.service", 0o644)
	a.must("systemctl", "daemon-reload")
	a.must("systemctl", "start", "mine.service")
	quota := func(when, want string) {
		t.Helper()
		a.await(when+": a quota of "+want, func() error {
			got, err := a.try("cat", h.v1[0]+"/system.slice/mine.service/cpu.cfs_quota_us")
			if err == nil && got != want {
				err = fmt.Errorf("it is %s; fired %v, suppressed %v", got, a.told("reflex.>", "fired"), a.told("reflex.>", "suppressed"))
			}
			return err
		})
	}
	quota("its own", "50000")
	rule := func(name, unit string) string {
		return fmt.Sprintf("reflex %q {\n  scope = \"unit:%s\"\n  when = \"unit.state == 'active'\"\n  clear = \"unit.state == 'failed'\"\n"+
			"  act = [throttle({ cpu = \"20%%\" })]\n  cooldown = \"1h\"\n  limit = \"5/1h\"\n}\n", name, unit)
	}
	a.refuses("throttle needs a service", "apply", "--detach", a.file(rule("none", "dbus.socket")))
	a.apply(rule("slow", "mine.service"))
	quota("held back", "20000")
	a.await("it to be told", func() error {
		if fired := a.told("reflex.slow.>", "fired"); len(fired) != 1 || !strings.Contains(fired[0], `"result":"ok"`) {
			return fmt.Errorf("fired %v", fired)
		}
		return nil
	})
	if out := a.must("ganglion", "reflex", "show", "slow"); !strings.Contains(out, "mine.service held to 0.2 cores until it is over") {
		t.Errorf("shown: %s", out)
	}
	a.must("systemctl", "restart", "mine.service")
	quota("restarted", "20000")

	a.kill()
	if err := os.WriteFile(file, []byte("[Service]\nCPUQuota=40%\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	a.CopyIn(t, file, "/etc/systemd/system/mine.service.d/zz.conf", 0o644)
	a.must("systemctl", "daemon-reload")
	quota("as the operator's drop-in says", "40000")
	a.begin()
	quota("held back again by the next life of the agent", "20000")

	a.must("ganglion", "freeze")
	a.must("systemctl", "kill", "--signal=KILL", "mine.service")
	a.await("the matter to be over", func() error {
		if cleared := a.told("reflex.slow.>", "cleared"); len(cleared) != 1 {
			return fmt.Errorf("cleared %v", cleared)
		}
		return nil
	})
	if q := a.property("mine.service", "CPUQuotaPerSecUSec"); q != "200ms" {
		t.Errorf("frozen, and the quota is %s", q)
	}
	a.must("ganglion", "thaw")
	a.await("it to be free", func() error {
		if q := a.property("mine.service", "CPUQuotaPerSecUSec"); q != "400ms" {
			return fmt.Errorf("the quota is %s", q)
		}
		return nil
	})
	if out, err := a.try("ls", "/run/systemd/system.control/mine.service.d"); err == nil {
		t.Errorf("left: %s", out)
	}
	a.must("systemctl", "start", "mine.service")
	if fired := a.told("reflex.slow.>", "fired"); len(fired) != 1 {
		t.Errorf("fired %v", fired)
	}
}

// TestReflexReadsTheMemoryOfAUnit runs the library's rule in the agent's sandbox, with cgroups of version 1 where this machine has them.
func TestReflexReadsTheMemoryOfAUnit(t *testing.T) {
	t.Parallel() // it waits most of the time
	a := agent{Host: Boot(t, Options{Quotas: true}), t: t}
	startPackagedAgent(t, a.Host, "--local-repairs", "nginx.service")
	a.must("ganglion", "mesh", "set", "reflex_stage=off")
	library, err := os.ReadFile("../../examples/symptoms/unit-memory.hcl")
	if err != nil {
		t.Fatal(err)
	}
	a.apply(strings.Replace(string(library), "2GiB", "16MiB", 1))

	// Only the first process of the unit grows.
	a.writeFile("/usr/local/bin/leak", "#!/bin/sh\nmkdir /srv/leaked && leak=$(yes | head -c 32000000)\nsleep 1000\n", 0o755)
	a.must("systemd-run", "--quiet", "--unit=nginx.service", "/usr/local/bin/leak")
	a.await("the restart", func() error {
		if fired := a.told("reflex.unit-memory.>", "fired"); len(fired) == 0 || !strings.Contains(fired[0], `"result":"ok"`) {
			return fmt.Errorf("fired %v; unit.mem_bytes is %q", fired, a.variable("unit:nginx.service", "unit.mem_bytes"))
		}
		return nil
	})
	a.await("the memory of the restarted unit", func() error {
		if bytes, err := strconv.Atoi(a.variable("unit:nginx.service", "unit.mem_bytes")); err != nil || bytes > 16<<20 {
			return fmt.Errorf("%d bytes, %w", bytes, err)
		}
		return nil
	})
}

// installServices writes services that only sleep, with extra lines for each.
func (a agent) installServices(extra map[string]string) {
	a.t.Helper()
	for name, lines := range extra {
		a.writeFile("/etc/systemd/system/"+name+".service",
			"[Unit]\nStartLimitIntervalSec=0\n[Install]\nWantedBy=multi-user.target\n[Service]\nExecStart=/bin/sleep 86424\n"+lines, 0o644)
	}
	a.must("systemctl", "daemon-reload")
}

func (a agent) awaitActive(units ...string) {
	a.t.Helper()
	for _, unit := range units {
		a.await(unit+" to be active", func() error {
			if state := a.property(unit, "ActiveState"); state != "active" {
				return fmt.Errorf("it is %s; suppressed: %v", state, a.told("reflex.>", "suppressed"))
			}
			return nil
		})
	}
}

const sitesRule = `reflex "sites" {
  scope        = "unit:site-*.service"
  when         = "unit.state == 'inactive' || unit.state == 'failed'"
  act          = [restart()]
  local_repair = true
}
`

// TestReflexRepairsTheUnitsOfAPattern: the rule repairs the matched units that are in use and allowed, as reflex try predicts.
// Neither a restart by systemd or by a person nor a shutdown sets it off.
func TestReflexRepairsTheUnitsOfAPattern(t *testing.T) {
	t.Parallel() // it waits most of the time
	a := agent{Host: Boot(t, Options{Debian: Debian13}), t: t}
	startPackagedAgent(t, a.Host, "--local-repairs", "site-a.service,site-b.service,site-manual.service,site-off.service,site-always.service,mysql.service")
	a.must("ganglion", "mesh", "set", "reflex_stage=off")
	a.installServices(map[string]string{
		"site-a": "", "site-b": "", "site-manual": "", "site-off": "", "site-refused": "", "mariadb": "",
		"site-always": "Restart=always\nRestartSec=0\n[Unit]\nAfter=ganglion.service\n", // a shutdown stops it before the agent
	})
	a.must("sh", "-ec", `ln -s mariadb.service /etc/systemd/system/mysql.service
		systemctl enable --now site-a site-b site-refused site-always; systemctl start site-manual; systemctl stop site-a site-refused`)
	rules := sitesRule + strings.NewReplacer("sites", "mysql", "site-*", "mysql").Replace(sitesRule)
	for _, line := range []string{
		"unit:site-a.service: would restart() now", "unit:site-b.service: would not act",
		"unit:site-refused.service: the condition holds, but the rule cannot act: local_repairs",
		"unit:mysql.service: nothing to act on: mysql.service is disabled and has not run",
	} {
		a.says(line, "reflex", "try", a.file(rules))
	}

	a.apply(rules)
	a.awaitActive("site-a")
	a.must("sh", "-ec", `for i in $(seq 10); do
			pid=$(systemctl show -P MainPID site-always); kill -KILL $pid
			while systemctl show -P MainPID site-always | grep -qxE "0|$pid"; do sleep 0.05; done
			systemctl restart site-always
		done
		systemctl start mariadb; systemctl kill --signal=KILL site-b mariadb; systemctl stop site-manual`)
	a.await("four repairs, and the refusal", func() error {
		fired, suppressed := a.told("reflex.>", "fired"), strings.Join(a.told("reflex.sites.>", "suppressed"), "\n")
		if len(fired) != 4 || !strings.Contains(suppressed, "site-refused") {
			return fmt.Errorf("fired %v, suppressed %v", fired, suppressed)
		}
		return nil
	})
	a.awaitActive("site-b", "site-manual", "mariadb")
	for _, unit := range []string{"site-off", "site-refused"} {
		if state := a.property(unit, "ActiveState"); state != "inactive" {
			t.Errorf("%s is %s", unit, state)
		}
	}

	// This unit holds the agent up for a while after the shutdown has stopped site-always.
	a.installServices(map[string]string{"slow": "ExecStop=/bin/sleep 8\n[Unit]\nAfter=ganglion.service\nBefore=site-always.service\n"})
	a.must("systemctl", "start", "slow")
	a.must("systemctl", "enable", "ganglion.service")
	if err := a.PowerOff(t.Context()); err != nil {
		t.Fatal(err)
	}
	a.PowerOn(t)
	a.awaitMesh()
	a.awaitActive("site-always")
	if events := strings.Join(append(a.told("reflex.>", "fired"), a.told("reflex.>", "suppressed")...), "\n"); strings.Contains(events, "site-always") {
		t.Errorf("the rule wanted to repair a unit that was sound:\n%s", events)
	}
}

// TestReflexRestartsAUnitAtAnAge waits for three restarts, because a rule gives up after two that it takes for useless.
func TestReflexRestartsAUnitAtAnAge(t *testing.T) {
	t.Parallel() // it waits most of the time
	a := startMesh(t, "--local-repairs", "game.service")
	a.must("ganglion", "mesh", "set", "reflex_stage=off")
	a.installServices(map[string]string{"game": ""})
	a.must("systemctl", "start", "game")
	a.apply("reflex \"age\" {\n scope = \"unit:game.service\"\n when = \"unit.uptime_seconds > 65\"\n act = [restart()]\n local_repair = true\n}\n")

	startedAt := func() time.Duration {
		microseconds, _ := strconv.Atoi(a.property("game", "ActiveEnterTimestampMonotonic"))
		return time.Duration(microseconds) * time.Microsecond
	}
	for range 3 {
		before := startedAt()
		a.await("the restart", func() error {
			if startedAt() == before {
				return fmt.Errorf("the uptime is %s; suppressed: %v", a.variable("unit:game.service", "unit.uptime_seconds"), a.told("reflex.>", "suppressed"))
			}
			return nil
		})
		if age := startedAt() - before; age < 65*time.Second {
			t.Errorf("restarted at the age of %s", age)
		}
	}
}
