package senses

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/reflexes"
)

const (
	runtimeUnits = "/run/systemd/system/"
	sleeper      = "[Service]\nExecStart=/bin/sleep 1000\n"
	installable  = sleeper + "[Install]\nWantedBy=multi-user.target\n"
)

// installUnits writes unit files, by name. After the test it removes all units whose names begin with "senses-".
func installUnits(t *testing.T, files map[string]string) {
	t.Helper()
	for name, text := range files {
		put(t, runtimeUnits, name, text)
	}
	t.Cleanup(func() {
		systemd(t, "sh", "-c", `systemctl stop 'senses-*'; systemctl reset-failed 'senses-*'
			find /run/systemd/system /etc/systemd/system /etc/init.d /etc/rc?.d -name '*senses-*' -exec rm -r {} +; systemctl daemon-reload`)
	})
	systemd(t, "systemctl", "daemon-reload")
}

// watchUnits runs the sense for rules about the given units, without the periodic listing.
func watchUnits(t *testing.T, when string, units ...string) *ear {
	t.Helper()
	var scopes []string
	for _, name := range units {
		scopes = append(scopes, "unit:"+name)
	}
	sense := must[*Units](t)(NewUnits(UnitsConfig{Now: bootNow, Relist: time.Hour}))
	sense.setDependentRules(rulesAbout(t, when, scopes...), false)
	e := listen(t, sense)
	e.waitFor(reflexes.UnitState, "-.mount", known)
	return e
}

// waitUntil waits until the latest value of a unit's variable is v.
func (e *ear) waitUntil(id reflexes.VarID, name string, v reflexes.Value) {
	e.t.Helper()
	readings := e.all()
	if latest, _ := last(readings, id, name); latest != v {
		e.wait(fmt.Sprintf("%s of %s is %s", id, name, v), len(readings), func(f reflexes.Reading) bool {
			return f.Var == id && f.Target.Name == name && f.Value == v
		})
	}
}

func (e *ear) expectNeverDown(name string, from int) {
	e.t.Helper()
	for _, f := range e.all()[from:] {
		isDown := f.Var == reflexes.UnitState && slices.Contains(downStates, f.Value.AsString())
		if f.Target.Name == name && (isDown || f.Var == reflexes.UnitFailures && f.Value.AsInt() > 0) {
			e.t.Errorf("reported: %v", f)
		}
	}
}

func TestUnitsThatSystemdRestartsAreNeverDown(t *testing.T) {
	needSystemd(t)
	const name, rounds = "senses-always.service", 20
	installUnits(t, map[string]string{name: "[Unit]\nStartLimitIntervalSec=0\n" + sleeper + "Restart=always\nRestartSec=0\n"})
	systemd(t, "systemctl", "start", name)
	e := watchUnits(t, "unit.state == 'failed'", name)

	for i := range int64(rounds) {
		for _, signal := range []string{"TERM", "KILL"} { // a clean end, and a crash
			from := e.heard()
			systemd(t, "sh", "-c", "kill -"+signal+" $(systemctl show -P MainPID "+name+")")
			_, at := e.wait("the wait for the restart", from, func(f reflexes.Reading) bool {
				return f.Target.Name == name && f.Value == reflexes.Text("auto-restart")
			})
			e.wait("the restart", at, func(f reflexes.Reading) bool { return f.Target.Name == name && f.Value == reflexes.Text("running") })
		}
		e.waitUntil(reflexes.UnitAutoRestarts, name, reflexes.Int(i+1))
	}
	e.expectNeverDown(name, 0)
}

func TestUnitsWithAQueuedStartAreActivating(t *testing.T) {
	needSystemd(t)
	const name, slow, gate = "senses-queued.service", "senses-slow.service", "/run/senses-gate"
	installUnits(t, map[string]string{
		name: "[Unit]\nStartLimitIntervalSec=0\nAfter=" + slow + "\n" + sleeper + "ExecStop=/bin/false\n",
		slow: "[Service]\nType=oneshot\nExecStart=/bin/sh -c 'until rm " + gate + "; do sleep 0.1; done'\n",
	})
	e := watchUnits(t, "unit.state == 'inactive'", name)
	e.waitUntil(reflexes.UnitState, name, reflexes.Text("inactive"))

	// As in a boot, the start waits for another unit.
	from := e.heard()
	systemd(t, "systemctl", "start", "--no-block", slow)
	systemd(t, "systemctl", "start", "--no-block", name)
	e.waitUntil(reflexes.UnitSub, name, reflexes.Text("queued"))
	put(t, filepath.Dir(gate), filepath.Base(gate), "")
	e.waitUntil(reflexes.UnitState, name, reflexes.Text("active"))

	// Each stop fails, so each restart passes through "failed". The last one waits there.
	for range 10 {
		systemd(t, "systemctl", "restart", name)
	}
	systemd(t, "systemctl", "start", "--no-block", slow)
	systemd(t, "systemctl", "restart", "--no-block", name)
	e.waitUntil(reflexes.UnitSub, name, reflexes.Text("queued"))
	e.expectNeverDown(name, from)

	systemd(t, "sh", "-c", "systemctl cancel $(systemctl show -P Job "+name+")")
	e.waitUntil(reflexes.UnitState, name, reflexes.Text("failed"))
}

func TestUnitsAreInUseOnlyIfEnabledWantedOrRun(t *testing.T) {
	needSystemd(t)
	installUnits(t, map[string]string{
		"senses-disabled.service": installable, "senses-enabled.service": installable, "senses-at@.service": installable,
		"senses-static.service": sleeper, "senses-wanted.service": sleeper, "senses-unwanted.service": sleeper, "senses-ran.service": sleeper,
		"senses-indirect.service": sleeper + "[Install]\nAlso=senses-disabled.service\n",
		"senses-down.target":      "[Unit]\nWants=senses-unwanted.service\n",
		"senses-up.target":        "[Unit]\nAfter=senses-down.target senses-ran.service\n", // keeps both loaded
	})
	elsewhere := t.TempDir()
	put(t, elsewhere, "senses-linked.service", installable)
	for _, name := range []string{"senses-sysv-on", "senses-sysv-off"} {
		script := "#!/bin/sh\n### BEGIN INIT INFO\n# Provides: " + name + "\n# Default-Start: 2 3 4 5\n# Default-Stop: 0 1 6\n### END INIT INFO\n"
		do(t, os.WriteFile("/etc/init.d/"+name, []byte(script), 0o755))
	}
	systemd(t, "sh", "-ec", `cd `+runtimeUnits+`
		systemctl start senses-up.target senses-ran.service; systemctl stop senses-ran.service
		ln -s senses-disabled.service senses-alias-off.service; ln -s senses-enabled.service senses-alias-on.service
		mkdir senses-up.target.wants; ln -s ../senses-wanted.service senses-up.target.wants/
		update-rc.d senses-sysv-on defaults; update-rc.d senses-sysv-off defaults; update-rc.d senses-sysv-off disable
		systemctl link `+elsewhere+`/senses-linked.service; systemctl mask senses-masked.service
		systemctl enable senses-enabled.service senses-at@on.service; systemctl daemon-reload`)

	want := map[string]bool{
		"enabled": true, "wanted": true, "ran": true, "alias-on": true, "sysv-on": true, "at@on": true,
		"disabled": false, "static": false, "unwanted": false, "indirect": false, "linked": false, "masked": false,
		"alias-off": false, "sysv-off": false, "at@off": false,
	}
	var names []string
	for name := range want {
		names = append(names, "senses-"+name+".service")
	}
	e := watchUnits(t, "unit.state == 'inactive'", names...)
	for _, name := range names {
		inUse := e.waitFor(reflexes.UnitInUse, name, known).Value
		if short := strings.TrimSuffix(strings.TrimPrefix(name, "senses-"), ".service"); inUse != reflexes.Bool(want[short]) {
			state, _ := exec.Command("systemctl", "is-enabled", name).Output()
			t.Errorf("%s is in use: %v; it is %s", name, inUse, state)
		}
		e.waitUntil(reflexes.UnitState, name, reflexes.Text("inactive"))
	}

	// The alias follows its real unit, also after systemd has unloaded that.
	systemd(t, "systemctl", "start", "senses-disabled.service")
	e.waitUntil(reflexes.UnitState, "senses-alias-off.service", reflexes.Text("active"))
	systemd(t, "systemctl", "stop", "senses-disabled.service")
	e.waitUntil(reflexes.UnitState, "senses-alias-off.service", reflexes.Text("inactive"))
	e.waitUntil(reflexes.UnitInUse, "senses-alias-off.service", reflexes.Bool(true))
}

func TestUnitsOfAPatternStayVisibleWhileTheyAreInUse(t *testing.T) {
	needSystemd(t)
	installUnits(t, map[string]string{
		"senses-site-stopped.service": sleeper, "senses-site-off.service": installable, "senses-site@.service": installable + "DefaultInstance=a\n",
		"senses-site-unloaded.service": sleeper + "[Install]\nWantedBy=senses-never.target\n",
	})
	systemd(t, "systemctl", "enable", "senses-site-unloaded.service", "senses-site@.service")
	systemd(t, "systemctl", "start", "senses-site-stopped.service", "senses-site@b.service")
	unit(t, "senses-site-transient.service", "exec sleep 1000")
	e := watchUnits(t, "unit.in_use && unit.state == 'inactive'", "senses-site*")

	systemd(t, "systemctl", "stop", "senses-site-stopped.service", "senses-site@b.service")
	systemd(t, "systemctl", "stop", "senses-site-transient.service")
	e.waitUntil(reflexes.UnitFailures, "senses-site-transient.service", reflexes.Value{}) // a listing has dropped it
	for _, name := range []string{"senses-site-stopped.service", "senses-site-unloaded.service", "senses-site@a.service", "senses-site@b.service"} {
		e.waitUntil(reflexes.UnitState, name, reflexes.Text("inactive"))
		e.waitUntil(reflexes.UnitInUse, name, reflexes.Bool(true))
	}
	for _, name := range []string{"senses-site-off.service", "senses-site@.service", "senses-site-transient.service"} {
		if inUse, _ := last(e.all(), reflexes.UnitInUse, name); inUse.AsBool() {
			t.Errorf("%s is in use", name)
		}
	}
}

func TestUnitsHaveAnUptimeThatARestartResets(t *testing.T) {
	needSystemd(t)
	const name = "senses-age.service"
	installUnits(t, map[string]string{name: sleeper})
	before := bootNow()
	systemd(t, "systemctl", "start", name)
	e := watchUnits(t, "unit.uptime_seconds > 60", name)
	old := e.waitFor(reflexes.UnitUptime, name, func(v reflexes.Value) bool { return v.AsFloat() > 2 })
	if age := (old.At - before).Seconds(); old.Value.AsFloat() > age {
		t.Errorf("the uptime is %v after %v s", old.Value, age)
	}

	from, before := e.heard(), bootNow()
	systemd(t, "systemctl", "restart", name)
	e.wait("the new uptime", from, func(f reflexes.Reading) bool {
		return f.Var == reflexes.UnitUptime && f.Value.AsFloat() > 0 && f.Value.AsFloat() < (f.At-before).Seconds()
	})
	systemd(t, "systemctl", "stop", name)
	e.waitUntil(reflexes.UnitUptime, name, reflexes.Float(0))
	if slices.ContainsFunc(e.all(), func(f reflexes.Reading) bool { return f.Var == reflexes.UnitUptime && f.Target.Name != name }) {
		t.Error("a unit without a rule has an uptime")
	}
}
