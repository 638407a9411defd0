package senses

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/godbus/dbus/v5"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/pid1"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// needSystemd skips where PID 1 is not systemd; integration/nspawn runs these
// tests on a host where it is.
func needSystemd(t testing.TB) {
	t.Helper()
	needRoot(t)
	if b, _ := os.ReadFile("/proc/1/comm"); strings.TrimSpace(string(b)) != "systemd" {
		skip(t, "systemd as PID 1")
	}
}

func systemd(t testing.TB, argv ...string) {
	t.Helper()
	if out, err := exec.Command(argv[0], argv[1:]...).CombinedOutput(); err != nil {
		t.Fatalf("%v: %v: %s", argv, err, out)
	}
}

// unit starts a unit that runs a shell script until the test ends.
func unit(t testing.TB, name, text string, options ...string) {
	t.Helper()
	argv := append([]string{"systemd-run", "--quiet", "--unit=" + name}, options...)
	systemd(t, append(argv, "/bin/sh", "-c", text)...)
	t.Cleanup(func() {
		_ = exec.Command("systemctl", "stop", name).Run()
		_ = exec.Command("systemctl", "reset-failed", name).Run()
	})
}

func newUnits(t testing.TB) *Units {
	t.Helper()
	return must[*Units](t)(NewUnits(UnitsConfig{Now: bootNow, Relist: time.Second}))
}

// TestUnits goes through the life of a unit of the real systemd.
func TestUnits(t *testing.T) {
	needSystemd(t)
	const name = "senses-life.service"
	sense := newUnits(t)
	e := listen(t, sense)
	e.waitFor(reflexes.UnitState, "-.mount", is(reflexes.Text("active")))
	unit(t, name, "exec sleep 1000")
	e.waitFor(reflexes.UnitState, name, is(reflexes.Text("active")))
	e.waitFor(reflexes.UnitSub, name, is(reflexes.Text("running")))
	e.waitFor(reflexes.UnitFailures, name, is(reflexes.Int(0)))
	systemd(t, "systemctl", "kill", "-s", "KILL", name)
	e.waitFor(reflexes.UnitFailures, name, is(reflexes.Int(1)))
	e.waitFor(reflexes.UnitState, name, is(reflexes.Text("failed")))
	systemd(t, "systemctl", "daemon-reload")
	systemd(t, "systemctl", "reset-failed", name)
	e.waitFor(reflexes.UnitState, name, unknown)
	e.stop()

	// Another known unit fails while the sense is stopped.
	e = listen(t, sense)
	const second = "senses-second.service"
	unit(t, second, "exec sleep 1000")
	e.waitFor(reflexes.UnitState, second, is(reflexes.Text("active")))
	e.stop()
	systemd(t, "systemctl", "kill", "-s", "KILL", second)
	waittest.Until(t, "its failure", func() bool { return exec.Command("systemctl", "is-failed", "-q", second).Run() == nil })
	e = listen(t, sense)
	e.waitFor(reflexes.UnitFailures, second, is(reflexes.Int(1)))
}

// TestUnitsThatFailSimultaneouslyAreAllReported has many units fail at once: each failure is emitted.
func TestUnitsThatFailSimultaneouslyAreAllReported(t *testing.T) {
	needSystemd(t)
	e := listen(t, newUnits(t))
	e.waitFor(reflexes.UnitState, "-.mount", known)
	const n = 15
	name := func(i int) string { return fmt.Sprintf("senses-storm-%d.service", i) }
	for i := range n {
		unit(t, name(i), "exit 3", "--no-block")
	}
	for i := range n {
		e.waitFor(reflexes.UnitFailures, name(i), is(reflexes.Int(1)))
	}
}

// TestUnitsAreStillMonitoredAfterASystemdReexec re-executes systemd, which drops all connections. The sense
// fails, runs again and finds the missed changes.
func TestUnitsAreStillMonitoredAfterASystemdReexec(t *testing.T) {
	needSystemd(t)
	const name = "senses-reexec.service"
	s := must[*Set](t)(New(Config{Senses: []Sense{newUnits(t)}, Now: bootNow}))
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { s.Run(ctx) })
	defer wg.Wait()
	defer cancel()
	s.NeedFor(nil, []reflexes.VarID{reflexes.UnitState})
	target := reflexes.Target{Scope: reflexes.ScopeUnit, Name: name}
	knows := func(id reflexes.VarID, v reflexes.Value) func() bool {
		return func() bool {
			for _, f := range s.CurrentReadings() {
				if f.Var == id && f.Target == target {
					return f.Value == v
				}
			}
			return false
		}
	}
	unit(t, name, "exec sleep 1000")
	waittest.Until(t, "the unit is known", knows(reflexes.UnitState, reflexes.Text("active")))
	systemd(t, "systemctl", "daemon-reexec")
	systemd(t, "systemctl", "kill", "-s", "KILL", name)
	waittest.Until(t, "its failure is known", knows(reflexes.UnitFailures, reflexes.Int(1)))
	waittest.Until(t, "its state is known", knows(reflexes.UnitState, reflexes.Text("failed")))
}

func TestUnitsCannotBeMonitoredIfPID1IsNotSystemd(t *testing.T) {
	u := must[*Units](t)(NewUnits(UnitsConfig{Now: bootNow, Socket: t.TempDir() + "/private"}))
	err := u.Run(t.Context(), func([]reflexes.Reading) { t.Error("told something") })
	if err == nil || !strings.Contains(err.Error(), "PID 1 is not systemd") {
		t.Error(err)
	}
}

// TestUnitsFailureIsCountedOnce: a unit fails, and is started anew, while all are
// listed.
func TestUnitsFailureIsCountedOnce(t *testing.T) {
	p := newFakePID1(t)
	e := listen(t, must[*Units](t)(NewUnits(UnitsConfig{Now: bootNow, Socket: p.socket})))
	defer e.stop() // before the connection ends
	p.answer("Ping")
	p.answer(listUnits, []unitRow{row("web.service", "active")})
	e.waitFor(reflexes.UnitState, "web.service", is(reflexes.Text("active")))
	p.signal(pid1.Manager, pid1.OfManager, "UnitRemoved", "old.service", pid1.Manager)
	p.receive(listUnits)
	p.changed("web_2eservice", "deactivating")
	p.changed("web_2eservice", "failed")
	p.reply([]unitRow{row("web.service", "failed")})
	p.changed("web_2eservice", "activating")
	p.changed("end_2eservice", "active")
	e.waitFor(reflexes.UnitState, "end.service", known)
	if n, _ := last(e.all(), reflexes.UnitFailures, "web.service"); n != reflexes.Int(1) {
		t.Errorf("it failed once: %v were counted", n)
	}
	if state, _ := last(e.all(), reflexes.UnitState, "web.service"); state != reflexes.Text("activating") {
		t.Errorf("its state is %v", state)
	}
}

func TestUnitsThatAShutdownStopsAreNotReported(t *testing.T) {
	p := newFakePID1(t)
	sense := must[*Units](t)(NewUnits(UnitsConfig{Now: bootNow, Socket: p.socket}))
	ended := make(chan error, 1)
	go func() {
		ended <- sense.Run(t.Context(), func(readings []reflexes.Reading) {
			if state, ok := last(readings, reflexes.UnitState, "web.service"); ok && state != reflexes.Text("active") {
				t.Errorf("the unit is %v", state)
			}
		})
	}()
	p.answer("Ping")
	p.answer(listUnits, []unitRow{row("web.service", "active")})
	p.changed("web_2eservice", "deactivating")
	shutdown := row(shutdownTarget, "inactive")
	shutdown.Job, shutdown.JobType = 7, "start"
	p.answer(listUnits, []unitRow{row("web.service", "inactive"), shutdown})
	if err := <-ended; !errors.Is(err, errShuttingDown) {
		t.Error(err)
	}
}

// TestUnitsThatAreNotLoadedAreInactiveAndMissingOnesHaveNoState: PID 1 unloads inactive units. A rule that names one sees it as
// inactive. A unit that the host does not have yields no fact.
func TestUnitsThatAreNotLoadedAreInactiveAndMissingOnesHaveNoState(t *testing.T) {
	p := newFakePID1(t)
	sense := must[*Units](t)(NewUnits(UnitsConfig{Now: bootNow, Socket: p.socket}))
	sense.setDependentRules(rulesAbout(t, "unit.state == 'inactive'", "unit:ghost.service", "unit:web.service", "unit:db*"), false)
	e := listen(t, sense)
	defer e.stop() // before the connection ends
	p.answer("Ping")
	p.answer("LoadUnit", dbus.ObjectPath(unitPath+"ghost_2eservice"))
	p.answer("LoadUnit", dbus.ObjectPath(unitPath+"web_2eservice"))
	p.answer(listUnits, []unitRow{row("db.service", "active")})
	for range 2 {
		if p.receive("GetUnitFileState"); p.asked.Body[0] == "web.service" {
			p.reply("enabled")
		} else {
			p.refuse("org.freedesktop.DBus.Error.FileNotFound")
		}
	}
	e.waitFor(reflexes.UnitState, "web.service", is(reflexes.Text("inactive")))
	if v, ok := last(e.all(), reflexes.UnitState, "ghost.service"); ok {
		t.Errorf("a unit that is not there is %v", v)
	}
	e.waitFor(reflexes.UnitInUse, "ghost.service", is(reflexes.Bool(false)))
	e.waitFor(reflexes.UnitInUse, "web.service", is(reflexes.Bool(true)))
}

func TestDisabledUnitIsInUseOnceItHasRun(t *testing.T) {
	p := newFakePID1(t)
	sense := must[*Units](t)(NewUnits(UnitsConfig{Now: bootNow, Socket: p.socket}))
	sense.setDependentRules(rulesAbout(t, "unit.state == 'inactive'", "unit:web.service"), false)
	e := listen(t, sense)
	defer e.stop() // before the connection ends
	p.answer("Ping")
	p.answer("LoadUnit", dbus.ObjectPath(unitPath+"web_2eservice"))
	p.answer(listUnits, []unitRow{})
	p.answer("GetUnitFileState", "disabled")
	e.waitFor(reflexes.UnitInUse, "web.service", is(reflexes.Bool(false)))

	p.changed("web_2eservice", "active")
	e.waitFor(reflexes.UnitInUse, "web.service", is(reflexes.Bool(true)))
}

// TestUnitsCanBeNamedByTheirAliasInARule: PID 1 lists a unit by one name, and a rule names it by another.
func TestUnitsCanBeNamedByTheirAliasInARule(t *testing.T) {
	p := newFakePID1(t)
	sense := must[*Units](t)(NewUnits(UnitsConfig{Now: bootNow, Socket: p.socket}))
	sense.setDependentRules(rulesAbout(t, "unit.state == 'inactive'", "unit:mysql.service"), false)
	e := listen(t, sense)
	defer e.stop() // before the connection ends
	p.answer("Ping")
	p.answer("LoadUnit", dbus.ObjectPath(unitPath+"mariadb_2eservice"))
	p.answer(listUnits, []unitRow{row("mariadb.service", "active")})
	e.waitFor(reflexes.UnitState, "mysql.service", is(reflexes.Text("active")))
	p.changed("mariadb_2eservice", "failed")
	p.answer(listUnits, []unitRow{row("mariadb.service", "failed")})
	p.answer("GetUnitFileState", "disabled")
	e.waitFor(reflexes.UnitState, "mysql.service", is(reflexes.Text("failed")))
	e.waitFor(reflexes.UnitFailures, "mysql.service", is(reflexes.Int(1)))
}

// TestUnitsAreFoundByTheirAliasUnderRealSystemd is TestUnitsCanBeNamedByTheirAliasInARule with the real systemd.
func TestUnitsAreFoundByTheirAliasUnderRealSystemd(t *testing.T) {
	needSystemd(t)
	const dir, name, alias = "/run/systemd/system/", "senses-main.service", "senses-alias.service"
	err := os.WriteFile(dir+name, []byte("[Service]\nExecStart=/bin/sleep 1000\n"), 0o644)
	if err == nil {
		err = os.Symlink(name, dir+alias)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = exec.Command("systemctl", "stop", name).Run()
		os.Remove(dir + alias)
		os.Remove(dir + name)
	})
	systemd(t, "systemctl", "daemon-reload")
	systemd(t, "systemctl", "start", name)
	sense := newUnits(t)
	sense.setDependentRules(rulesAbout(t, "unit.state == 'inactive'", "unit:"+alias), false)
	e := listen(t, sense)
	e.waitFor(reflexes.UnitState, alias, is(reflexes.Text("active")))
	systemd(t, "systemctl", "kill", "-s", "KILL", name)
	e.waitFor(reflexes.UnitState, alias, is(reflexes.Text("failed")))
}

// TestUnitsUnloadedByRealSystemdAreReportedAsInactive is TestUnitsThatAreNotLoadedAreInactiveAndMissingOnesHaveNoState with the real systemd.
func TestUnitsUnloadedByRealSystemdAreReportedAsInactive(t *testing.T) {
	needSystemd(t)
	const name = "senses-idle.service"
	file := filepath.Join("/run/systemd/system", name)
	if err := os.WriteFile(file, []byte("[Service]\nExecStart=/bin/sleep 1000\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.Remove(file) })
	systemd(t, "systemctl", "daemon-reload")
	sense := newUnits(t)
	sense.setDependentRules(rulesAbout(t, "unit.state == 'inactive'", "unit:"+name), false)
	e := listen(t, sense)
	e.waitFor(reflexes.UnitState, name, is(reflexes.Text("inactive")))
	systemd(t, "systemctl", "start", name)
	e.waitFor(reflexes.UnitState, name, is(reflexes.Text("active")))
	from := e.heard()
	systemd(t, "systemctl", "stop", name)
	e.wait("it rests", from, func(f reflexes.Reading) bool {
		return f.Target.Name == name && f.Value == reflexes.Text("inactive")
	})
	os.Remove(file)
	systemd(t, "systemctl", "daemon-reload")
	e.waitFor(reflexes.UnitState, name, unknown)
}

// rulesAbout returns a rule about each of some scopes.
func rulesAbout(t testing.TB, when string, scopes ...string) (rules []*reflexes.Rule) {
	t.Helper()
	c := must[*reflexes.Compiler](t)(reflexes.NewCompiler())
	for _, scope := range scopes {
		r := intent.Reflex{Name: "tell", Scope: scope, When: when, Act: []intent.Action{{Op: "emit", Target: "told"}}}
		rules = append(rules, must[*reflexes.Rule](t)(c.Compile(r, "")))
	}
	return rules
}

func row(name, active string) unitRow {
	return unitRow{Name: name, Load: "loaded", Active: active, Sub: active, Path: "/", JobPath: "/"}
}

const listUnits = "ListUnitsByPatterns"

// fakePID1 sends the test's messages to the client that connects.
type fakePID1 struct {
	t      *testing.T
	socket string
	conn   chan net.Conn // receives the accepted connection
	c      net.Conn
	r      *bufio.Reader
	asked  *dbus.Message // the last message received
}

func newFakePID1(t *testing.T) *fakePID1 {
	t.Helper()
	p := &fakePID1{t: t, socket: filepath.Join(t.TempDir(), "private"), conn: make(chan net.Conn, 1)}
	l, err := net.Listen("unix", p.socket)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	go func() {
		c, err := l.Accept()
		if err == nil {
			p.conn <- c
		}
	}()
	return p
}

// greet authenticates the client.
func (p *fakePID1) greet() {
	p.t.Helper()
	p.c = <-p.conn
	p.t.Cleanup(func() { p.c.Close() })
	p.r = bufio.NewReader(p.c)
	for _, answer := range []string{"REJECTED EXTERNAL", "OK 0123456789abcdef0123456789abcdef", "ERROR", ""} {
		if _, err := p.r.ReadString('\n'); err != nil {
			p.t.Fatal(err)
		}
		if answer != "" {
			fmt.Fprintf(p.c, "%s\r\n", answer)
		}
	}
}

// receive waits for a call of a method.
func (p *fakePID1) receive(method string) {
	p.t.Helper()
	if p.c == nil {
		p.greet()
	}
	for {
		m, err := dbus.DecodeMessage(p.r)
		if err != nil {
			p.t.Fatal(err)
		}
		if p.asked = m; m.Headers[dbus.FieldMember].Value() == method {
			return
		}
	}
}

func (p *fakePID1) reply(body ...any) {
	p.t.Helper()
	p.send(dbus.TypeMethodReply, map[dbus.HeaderField]any{dbus.FieldReplySerial: p.asked.Serial()}, body)
}

// refuse answers the last call with an error.
func (p *fakePID1) refuse(name string) {
	p.t.Helper()
	p.send(dbus.TypeError, map[dbus.HeaderField]any{dbus.FieldReplySerial: p.asked.Serial(), dbus.FieldErrorName: name}, nil)
}

func (p *fakePID1) answer(method string, body ...any) {
	p.t.Helper()
	p.receive(method)
	p.reply(body...)
}

func (p *fakePID1) signal(path dbus.ObjectPath, iface, member string, body ...any) {
	p.t.Helper()
	p.send(dbus.TypeSignal, map[dbus.HeaderField]any{dbus.FieldPath: path, dbus.FieldInterface: strings.TrimSuffix(iface, "."), dbus.FieldMember: member}, body)
}

// changed signals the new state of a unit.
func (p *fakePID1) changed(unit, active string) {
	p.t.Helper()
	props := map[string]dbus.Variant{"ActiveState": dbus.MakeVariant(active), "SubState": dbus.MakeVariant(active)}
	p.signal(unitPath+dbus.ObjectPath(unit), pid1.Properties, "PropertiesChanged", pid1.Unit, props, []string{})
}

func (p *fakePID1) send(kind dbus.Type, headers map[dbus.HeaderField]any, body []any) {
	p.t.Helper()
	m := &dbus.Message{Type: kind, Headers: map[dbus.HeaderField]dbus.Variant{}, Body: body}
	for field, value := range headers {
		m.Headers[field] = dbus.MakeVariant(value)
	}
	if len(body) > 0 {
		m.Headers[dbus.FieldSignature] = dbus.MakeVariant(dbus.SignatureOf(body...))
	}
	if err := m.EncodeTo(p.c, binary.LittleEndian); err != nil {
		p.t.Fatal(err)
	}
}

// A sense that runs each second removes a unit each second. That must not cause a listing of all units.
func TestRemovalOfAnIgnoredUnitDoesNotRelistAllSystemdUnits(t *testing.T) {
	watch := &unitWatchState{Units: newUnits(t)}
	for name, want := range map[string]bool{"ganglion.hook-1a2b3c4d.service": false, "nginx.service": true} {
		if got := watch.applySignal(&dbus.Signal{Name: pid1.OfManager + "UnitRemoved", Body: []any{name}}); got != want {
			t.Errorf("the removal of %s needs a listing: %t, want %t", name, got, want)
		}
	}
}
