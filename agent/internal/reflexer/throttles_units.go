package reflexer

import (
	"context"
	"errors"
	"path/filepath"
	"reflect"

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/systemd"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// unitThrottler is systemd.ThrottleUnit, or a fake in tests.
type unitThrottler func(
	ctx context.Context, unit string, t workload.Throttle, was systemd.UnitThrottleState, note func(systemd.UnitThrottleState) error,
) (systemd.UnitThrottleState, error)

func unitTarget(unit string) reflexes.Target {
	return reflexes.Target{Scope: reflexes.ScopeUnit, Name: unit}
}

// addUnitThrottle throttles a systemd unit.
func (t *throttles) addUnitThrottle(ctx context.Context, unit string, o ApprovedAction) error {
	return t.add(ctx, throttle{On: unitTarget(unit)}, o)
}

// applyToUnit gives systemd the effective limits of a unit, even if someone else has changed them. It first saves the values
// to restore later. The caller holds mu.
func (t *throttles) applyToUnit(ctx context.Context, unit string, all workload.Throttle) error {
	previous := t.units[unit]
	if len(previous) == 0 && all == (workload.Throttle{}) {
		return nil // the unit was never changed
	}
	persist := func(h systemd.UnitThrottleState) error {
		t.recordUnitSettings(unit, h)
		return t.save()
	}
	current, err := t.pid1(ctx, unit, all, previous, persist)
	if old := t.units[unit]; len(old)+len(current) > 0 && !reflect.DeepEqual(old, current) {
		t.recordUnitSettings(unit, current)
		err = errors.Join(err, t.save())
	}
	return err
}

// recordUnitSettings records the settings that systemd was given for a unit, or forgets the unit if there are none. The caller
// holds mu.
func (t *throttles) recordUnitSettings(unit string, overrides systemd.UnitThrottleState) {
	if len(overrides) == 0 {
		delete(t.units, unit)
		return
	}
	t.units[unit] = overrides
}

// recheckUnits periodically schedules the limits of throttled systemd units to be applied again, because a daemon reload or
// an operator may have undone them. The caller holds mu.
func (t *throttles) recheckUnits(now reflexes.Uptime) {
	if now-t.unitsCheckedAt < throttleRecheck {
		return
	}
	t.unitsCheckedAt = now
	for _, one := range t.list {
		if _, due := t.needsApply[one.On]; one.On.Scope == reflexes.ScopeUnit && !due {
			t.needsApply[one.On] = ""
		}
	}
}

// UnthrottleSystemdUnits ends the throttles that reflexes have put on systemd units in this boot. No
// agent may be using dataDir.
func UnthrottleSystemdUnits(ctx context.Context, dataDir, bootID string) error {
	return unthrottleUnits(ctx, filepath.Join(dataDir, Dir, ThrottlesFile), bootID, systemd.ThrottleUnit)
}

// unthrottleUnits ends the throttles of the systemd units that the state file at path lists for this boot. It saves those that
// it could not end.
func unthrottleUnits(ctx context.Context, path, boot string, throttleUnit unitThrottler) error {
	var held throttleState
	if err := durable.Read(path, fileFormat, &held); err != nil || held.Boot != boot || len(held.Units) == 0 {
		return err
	}
	var errs []error
	for unit, hold := range held.Units {
		left, err := throttleUnit(ctx, unit, workload.Throttle{}, hold, func(systemd.UnitThrottleState) error { return nil })
		if delete(held.Units, unit); len(left) > 0 {
			held.Units[unit] = left
		}
		errs = append(errs, err)
	}
	data, err := durable.Marshal(fileFormat, held)
	if err == nil {
		err = durable.ReplaceNoSync(path, data, 0o600)
	}
	return errors.Join(append(errs, err)...)
}
