//go:build linux

package systemd

import (
	"context"
	"maps"
	"path/filepath"

	"github.com/ganglion-mesh/ganglion/internal/lib/pid1"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// readOrRebuildSpec returns a unit's spec and start number from its record. If the record is
// lost, it rebuilds enough from the unit and its process to keep or stop the copy.
func (d *Driver) readOrRebuildSpec(ctx context.Context, u listedUnit, id workload.CopyID) (workload.Spec, int) {
	r, err := d.dirs.readRecord(u.Name)
	if err == nil && r.Spec.ID == id {
		return r.Spec, r.Start
	}

	d.log.Warn("record of a unit is lost", "unit", u.Name, "error", err)
	spec, n, ok := parseUnitDescription(u.Description)
	if !ok || spec.ID != id {
		spec, n = workload.Spec{ID: id}, 1
	}

	props, err := d.bus.unitProperties(ctx, u.Name, pid1.Service)
	if err != nil {
		return spec, n
	}
	if stringProp(props, "Type") == launcherType { // the unit runs a container; the rest of its spec is in its .launch file
		spec.Container, spec.SelfHeal = &workload.Container{}, stringProp(props, "Restart") == restartAlways
		return spec, n
	}
	// A copy with stop.main_only has that KillMode= too, but its unit restarts or keeps its result.
	if stringProp(props, "KillMode") == singletonKillMode && stringProp(props, "Restart") == restartNo && !serviceStateOf(props).remains {
		spec.Lease = &workload.Lease{} // placeholder; the copy's supervising process will report the real lease
		return spec, n
	}

	spec.Env = declaredEnvOfProcess(int(serviceStateOf(props).mainPID))
	// SelfHeal makes the driver rewrite the unit's environment file from spec.Env. Leave it off if the environment could not
	// be read, or the variables would be lost.
	spec.SelfHeal = stringProp(props, "Restart") == restartAlways && spec.Env != nil
	return spec, n
}

// declaredEnvOfProcess returns the environment of a copy's process without the variables that
// drivers add.
func declaredEnvOfProcess(pid int) map[string]string {
	b, err := program.ReadEnviron(pid)
	if err != nil || len(b) == 0 {
		return nil
	}
	return workload.DeclaredEnv(b)
}

// expectedPaths returns the expected paths of a copy's files.
func (d *Driver) expectedPaths(id workload.CopyID) program.CopyPaths {
	return program.CopyPaths{DataDir: d.cfg.Dir, State: filepath.Join(d.dirs.copyDir(id), stateDir), Output: d.out.Dir(id)}
}

// belongsToOtherAgent reports whether a unit in our records was really started by another agent that is still running. That
// happens if our data_dir was created by copying that agent's data_dir.
func (d *Driver) belongsToOtherAgent(ctx context.Context, unit string, id workload.CopyID) bool {
	if dataDirHashOfUnit(unit) == d.tag {
		return false
	}
	props, err := d.bus.unitProperties(ctx, unit, pid1.Service)
	if err != nil {
		return false
	}
	dir := d.expectedPaths(id).DataDirOfStdout(int(serviceStateOf(props).mainPID))
	if dir == "" || dir == d.cfg.Dir || !d.cfg.InUse(dir) {
		return false
	}
	d.log.Error("copy not adopted: data_dir was copied from an agent that is still running", "unit", unit, "data_dir", dir)
	return true
}

func (d *Driver) noteIfPathsMoved(id workload.CopyID, pid int) {
	if why := d.expectedPaths(id).DescribePathMismatch(pid); why != "" {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.displaced[id] = why
	}
}

// Displaced implements workload.StrayProcessFinder.
func (d *Driver) Displaced() map[workload.CopyID]string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return maps.Clone(d.displaced)
}

// EndLeftovers implements workload.StrayProcessFinder. It does nothing, because PID 1 kills all processes of an ended unit.
func (d *Driver) EndLeftovers(context.Context, func(workload.CopyID) bool) error { return nil }
