package senses

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// ruleReading compiles a rule that only emits.
func ruleReading(t *testing.T, scope, when string) *reflexes.Rule {
	t.Helper()
	compiler := must[*reflexes.Compiler](t)(reflexes.NewCompiler())
	return must[*reflexes.Rule](t)(compiler.Compile(intent.Reflex{Name: "r", Scope: scope, When: when, Act: []intent.Action{{Op: "emit", Target: "so"}}}, ""))
}

// waitForNext waits for a value that is emitted from now on.
func (e *ear) waitForNext(id reflexes.VarID, name string, want func(reflexes.Value) bool) {
	e.t.Helper()
	e.wait("another "+id.String()+" of "+name, e.heard(), func(f reflexes.Reading) bool { return f.Var == id && f.Target.Name == name && want(f.Value) })
}

// TestUnitsHaveTheirCPUAndMemoryMeasuredByNameAndAlias follows a unit of the real systemd, by its name and by an alias.
func TestUnitsHaveTheirCPUAndMemoryMeasuredByNameAndAlias(t *testing.T) {
	needSystemd(t)
	const name, alias, dir = "senses-busy.service", "senses-alias.service", "/run/systemd/system/"
	put(t, dir, name, "[Service]\nExecStart=/bin/sh -c 'while :; do :; done'\n")
	do(t, os.Symlink(name, dir+alias))
	t.Cleanup(func() {
		systemd(t, "systemctl", "stop", name)
		do(t, os.Remove(dir+alias), os.Remove(dir+name))
	})
	systemd(t, "systemctl", "daemon-reload")

	sense := must[*UnitUsage](t)(NewUnitUsage(UnitUsageConfig{Now: bootNow}))
	sense.setDependentRules([]*reflexes.Rule{ruleReading(t, "unit:senses-b*", "unit.mem_bytes > 1"), ruleReading(t, "unit:"+alias, "unit.cpu_cores > 1.0")}, false)
	e := listen(t, sense)
	positive := func(v reflexes.Value) bool { return v.Known() && v.AsFloat() > 0 }
	systemd(t, "systemctl", "start", name)
	e.waitFor(reflexes.UnitMemBytes, alias, known)
	e.waitFor(reflexes.UnitCPUCores, name, positive)
	for _, f := range e.all() {
		if !strings.HasPrefix(f.Target.Name, "senses-") || f.Value.Known() && (f.Var == reflexes.UnitMemRatio || f.Var == reflexes.UnitCPURatio) {
			t.Errorf("measured without a rule or a limit: %v", f)
		}
	}

	systemd(t, "systemctl", "set-property", "--runtime", name, "MemoryMax=1G", "CPUQuota=50%")
	e.waitFor(reflexes.UnitMemRatio, name, positive)
	e.waitFor(reflexes.UnitCPURatio, name, positive)
	systemd(t, "systemctl", "restart", name)
	e.waitForNext(reflexes.UnitCPUCores, name, positive)
	e.waitForNext(reflexes.UnitCPUCores, name, positive)

	before := e.heard()
	systemd(t, "systemctl", "stop", name)
	e.wait("the end of the unit", before, func(f reflexes.Reading) bool { return f.Var == reflexes.UnitMemBytes && !f.Value.Known() })
}

func TestUnitMemoryAndCPUUsageAreReadFromItsCgroup(t *testing.T) {
	dir := t.TempDir()
	m := &unitMeter{dirs: cgroupDirs{v2: dir}, group: unitGroup{memoryMax: 4000, cpuQuota: 500_000}}
	defer m.closeFiles()
	expect := func(at time.Duration, want string) {
		t.Helper()
		var got []string
		for _, f := range m.appendUsage(nil, unitTarget("x.service"), at) {
			got = append(got, f.Value.String())
		}
		if strings.Join(got, " ") != want {
			t.Errorf("at %s: bytes, ratio, cores and ratio are %s, want %s", at, got, want)
		}
	}
	expect(time.Second, "? ? ? ?")

	put(t, dir, "memory.current", "3000\n")
	put(t, dir, "memory.stat", "inactive_file 1000\n")
	put(t, dir, "cpu.stat", "usage_usec 1000000\n")
	expect(2*time.Second, "2000 0.5 ? ?")
	put(t, dir, "cpu.stat", "usage_usec 1250000\n")
	expect(3*time.Second, "2000 0.5 0.25 0.5")
	m.group.memoryMax, m.group.cpuQuota = noLimit, noLimit
	expect(4*time.Second, "2000 ? 0 ?")
}
