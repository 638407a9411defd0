package senses

import (
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"math"
	"path"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/godbus/dbus/v5"

	"github.com/ganglion-mesh/ganglion/internal/lib/pid1"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// limitsInterval is the longest time between two listings of units. systemd sends no signal for "systemctl set-property".
const limitsInterval = 10 * time.Second

// UnitUsageConfig configures the sense for the memory and CPU of systemd units.
type UnitUsageConfig struct {
	// Now is the boot clock; required.
	Now Clock
}

// UnitUsage reports the memory and CPU of the running systemd units that rules are about. It reads their control groups
// each second, as Usage does for copies. It asks systemd for groups and limits after a change, and each limitsInterval.
type UnitUsage struct {
	cfg      UnitUsageConfig
	outdated atomic.Bool // the rules or the units have changed since the last listing

	mu       sync.Mutex
	rules    []*reflexes.Rule
	allUnits bool // something other than a rule reads the variables
}

// NewUnitUsage returns a sense that reports the resource usage of systemd units.
func NewUnitUsage(cfg UnitUsageConfig) (*UnitUsage, error) {
	if cfg.Now == nil {
		return nil, fmt.Errorf("set up the sense of units' usage: %w", errNoClock)
	}
	return &UnitUsage{cfg: cfg}, nil
}

// Name implements Sense.
func (u *UnitUsage) Name() string { return "unit-usage" }

var unitUsageVars = []reflexes.VarID{reflexes.UnitMemBytes, reflexes.UnitMemRatio, reflexes.UnitCPUCores, reflexes.UnitCPURatio}

// Vars implements Sense.
func (u *UnitUsage) Vars() []reflexes.VarID { return unitUsageVars }

// setDependentRules implements dependentRulesSetter.
func (u *UnitUsage) setDependentRules(rules []*reflexes.Rule, others bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.rules, u.allUnits = rules, others
	u.outdated.Store(true)
}

// Run implements Sense.
func (u *UnitUsage) Run(ctx context.Context, emit Emit) error {
	err := u.run(ctx, emit)
	if ctx.Err() != nil { // the end of ctx also closes the connection, which is no failure
		return nil
	}
	return err
}

func (u *UnitUsage) run(ctx context.Context, emit Emit) error {
	finder, err := newCgroupFinder("/proc")
	if err != nil {
		return err
	}
	conn, err := pid1.Dial(ctx, pid1.Socket)
	if err != nil {
		return err
	}
	var signals sync.WaitGroup
	defer signals.Wait()
	defer conn.Close()
	signals.Go(func() { u.noteChanges(conn) })

	meters := unitMeters{}
	defer meters.update(nil, finder)
	var listedAt time.Time
	return pollEvery(ctx, u.cfg.Now, time.Second, func() error {
		if !conn.Connected() {
			return errConnectionDropped
		}
		var readings []reflexes.Reading
		if u.outdated.Swap(false) || time.Since(listedAt) >= limitsInterval {
			listedAt = time.Now()
			groups, err := u.listGroups(ctx, conn)
			if err != nil {
				return err
			}
			for _, name := range meters.update(groups, finder) {
				readings = appendEmptyReadings(readings, unitTarget(name), u.cfg.Now(), unitUsageVars...)
			}
		}
		for name, m := range meters {
			readings = m.appendUsage(readings, unitTarget(name), u.cfg.Now())
		}
		emit(readings)
		return nil
	})
}

// noteChanges marks the listing as outdated at each change of a unit, until the connection ends.
func (u *UnitUsage) noteChanges(conn pid1.Conn) {
	for {
		select {
		case <-conn.Context().Done():
			return
		case s, ok := <-conn.Signals:
			if !ok {
				return
			}
			if name, isUnit := unitName(string(s.Path)); isUnit && !isIgnoredUnit(name) || s.Name == pid1.OfManager+"Reloading" {
				u.outdated.Store(true)
			}
		}
	}
}

// unitGroup is a unit's control group and its limits.
type unitGroup struct {
	path      string
	memoryMax uint64 // bytes; noLimit if there is none
	cpuQuota  uint64 // microseconds per second; noLimit if there is none
}

// noLimit is systemd's value for "infinity".
const noLimit = math.MaxUint64

// cgroupInterfaces maps the types of units that can have a control group to the D-Bus interface that describes it.
var cgroupInterfaces = map[string]string{
	".service": pid1.Service, ".scope": pid1.Name + ".Scope", ".slice": pid1.Name + ".Slice",
	".socket": pid1.Name + ".Socket", ".mount": pid1.Name + ".Mount", ".swap": pid1.Name + ".Swap",
}

// listGroups returns the control groups of the running units that are read, keyed by the names that rules use.
func (u *UnitUsage) listGroups(ctx context.Context, conn pid1.Conn) (map[string]unitGroup, error) {
	ctx, cancel := context.WithTimeout(ctx, pid1.CallTimeout)
	defer cancel()
	objects, err := u.findUnits(ctx, conn.Object(pid1.Name, pid1.Manager))
	if err != nil {
		return nil, err
	}

	groups := map[string]unitGroup{}
	for name, object := range objects {
		iface, hasGroup := cgroupInterfaces[path.Ext(name)]
		if !hasGroup || isIgnoredUnit(name) {
			continue
		}
		var g unitGroup
		for property, value := range map[string]any{"ControlGroup": &g.path, "MemoryMax": &g.memoryMax, "CPUQuotaPerSecUSec": &g.cpuQuota} {
			if err := conn.Object(pid1.Name, object).CallWithContext(ctx, pid1.Properties+"Get", 0, iface, property).Store(value); err != nil {
				return nil, fmt.Errorf("read %s of unit %s: %w", property, name, err)
			}
		}
		if g.path != "" {
			groups[name] = g
		}
	}
	return groups, nil
}

// findUnits returns the D-Bus objects of the running units that are read.
func (u *UnitUsage) findUnits(ctx context.Context, manager dbus.BusObject) (map[string]dbus.ObjectPath, error) {
	u.mu.Lock()
	rules, allUnits := u.rules, u.allUnits
	u.mu.Unlock()

	var running []unitRow
	states := []string{"active", "reloading", "activating", "deactivating"}
	if err := manager.CallWithContext(ctx, pid1.OfManager+"ListUnitsFiltered", 0, states).Store(&running); err != nil {
		return nil, fmt.Errorf("list units: %w", err)
	}
	objects := map[string]dbus.ObjectPath{}
	for _, row := range running {
		if allUnits || slices.ContainsFunc(rules, func(r *reflexes.Rule) bool { return r.AppliesTo(unitTarget(row.Name)) }) {
			objects[row.Name] = row.Path
		}
	}

	// A rule may name a unit by an alias, which the listing does not have.
	for _, r := range rules {
		target, isSingle := r.SingleTarget()
		if !isSingle || objects[target.Name] != "" {
			continue
		}
		var object dbus.ObjectPath
		err := manager.CallWithContext(ctx, pid1.OfManager+"GetUnit", 0, target.Name).Store(&object) // fails if the unit is not loaded
		if err == nil && slices.ContainsFunc(running, func(row unitRow) bool { return row.Path == object }) {
			objects[target.Name] = object
		}
	}
	return objects, nil
}

// unitMeters holds the meter of each measured unit, by name.
type unitMeters map[string]*unitMeter

// update makes the meters match the listed groups. It returns the names of the units that are no longer measured.
func (m unitMeters) update(groups map[string]unitGroup, finder *cgroupFinder) (removed []string) {
	for name, meter := range m {
		if groups[name].path != meter.group.path {
			meter.closeFiles()
			delete(m, name)
			removed = append(removed, name)
		}
	}
	for name, g := range groups {
		if m[name] == nil {
			m[name] = newUnitMeter(g.path, finder)
		}
		m[name].group = g
	}
	return removed
}

// unitMeter reads the control group of one unit.
type unitMeter struct {
	group      unitGroup
	dirs       cgroupDirs
	processDir string      // the group's directory in the hierarchy in which systemd tracks processes
	files      *usageFiles // nil while the group is not open
}

func newUnitMeter(group string, finder *cgroupFinder) *unitMeter {
	dirs := cgroupDirs{v2: finder.groupDir("", group), memory: finder.groupDir("memory", group), cpuacct: finder.groupDir("cpuacct", group)}
	return &unitMeter{dirs: dirs, processDir: cmp.Or(dirs.v2, finder.groupDir("name=systemd", group))}
}

func (m *unitMeter) closeFiles() {
	if m.files != nil {
		m.files.close()
		m.files = nil
	}
}

// appendUsage appends a reading of each variable. A variable that could not be measured is Unknown.
func (m *unitMeter) appendUsage(dst []reflexes.Reading, target reflexes.Target, at reflexes.Uptime) []reflexes.Reading {
	if m.files == nil {
		m.files = &usageFiles{fds: -1, window: newCounterWindow(time.Second, time.Second/4)}
		m.files.openMemory(m.dirs)
		m.files.openCPU(m.dirs)
	}
	memory, memoryErr := m.readMemory()
	cores, cpuErr := m.readCores(at)
	// A restart replaces the unit's group, so the files are opened again for the next reading.
	if memoryErr != nil || cpuErr != nil || m.files.memory == nil && m.files.cpu == nil {
		m.closeFiles()
	}

	var memoryRatio, cpuRatio reflexes.Value
	if limit := m.group.memoryMax; memory.Known() && limit != noLimit && limit != 0 {
		memoryRatio = reflexes.Float(float64(memory.AsInt()) / float64(limit))
	}
	if limit := m.group.cpuQuota; cores.Known() && limit != noLimit && limit != 0 {
		cpuRatio = reflexes.Float(cores.AsFloat() / (time.Duration(limit) * time.Microsecond).Seconds())
	}
	return append(dst,
		newReading(reflexes.UnitMemBytes, target, memory, at), newReading(reflexes.UnitMemRatio, target, memoryRatio, at),
		newReading(reflexes.UnitCPUCores, target, cores, at), newReading(reflexes.UnitCPURatio, target, cpuRatio, at))
}

func (m *unitMeter) readMemory() (reflexes.Value, error) {
	if m.files.memory != nil {
		bytes, err := m.files.cgroupMemory()
		if err != nil {
			return reflexes.Value{}, err
		}
		return reflexes.Int(bytes), nil
	}

	// Without a memory controller, add up the processes of the group and of the groups below it.
	var bytes int64
	_ = filepath.WalkDir(m.processDir, func(dir string, e fs.DirEntry, err error) error { // a group that is gone has no processes
		if err == nil && e.IsDir() {
			bytes += residentBytes(cgroupProcesses(dir))
		}
		return nil
	})
	if bytes == 0 {
		return reflexes.Value{}, nil
	}
	return reflexes.Int(bytes), nil
}

func (m *unitMeter) readCores(at reflexes.Uptime) (reflexes.Value, error) {
	if m.files.cpu == nil {
		return reflexes.Value{}, nil
	}
	cpu, err := m.files.cgroupCPUTime()
	if err != nil {
		return reflexes.Value{}, err
	}
	if grown, over, ok := m.files.window.add(at, int64(cpu)); ok && grown >= 0 {
		return reflexes.Float(float64(grown) / float64(over)), nil
	}
	return reflexes.Value{}, nil
}
