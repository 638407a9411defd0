package senses

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/godbus/dbus/v5"

	"github.com/ganglion-mesh/ganglion/internal/lib/pid1"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// unitRow is one row of ListUnits.
type unitRow struct {
	Name, Description, Load, Active, Sub, Following string
	Path                                            dbus.ObjectPath
	Job                                             uint32
	JobType                                         string
	JobPath                                         dbus.ObjectPath
}

const (
	// shutdownTarget has a start job from the first moment of a reboot or power-off.
	shutdownTarget = "shutdown.target"
	// confirmBatch is the largest number of units that one call confirms.
	confirmBatch = 64
)

// errShuttingDown makes all values of the sense unknown, so that no rule repairs the units that a shutdown stops.
var errShuttingDown = errors.New("the host is shutting down")

// listAllUnits fetches all units from systemd, and reports what has changed.
func (u *unitWatchState) listAllUnits(ctx context.Context) error {
	if u.namesOutdated {
		if err := u.resolveNames(ctx); err != nil {
			return err
		}
	}
	loaded, laterSignals, err := u.listUnits(ctx, nil)
	if err != nil {
		return err
	}

	for name := range loaded {
		u.table.trackUnit(name)
	}
	if err := u.updateUnits(ctx, slices.Collect(maps.Keys(u.table.units)), loaded); err != nil {
		return err
	}
	u.table.listed = true

	for name, unit := range u.table.units {
		if unit.load != "" || u.keepsUnloadedUnit(name, unit) {
			u.appendChanges(name, unit)
			continue
		}
		u.readings = unit.appendChanges(u.readings, name, unitValues{}, u.cfg.Now())
		delete(u.table.units, name)
	}
	u.finishListing(laterSignals)
	return nil
}

// keepsUnloadedUnit reports whether rules still see a unit that systemd has unloaded. Short-lived instances of a template can
// be countless, so they may fill only half of the table.
func (u *unitWatchState) keepsUnloadedUnit(name string, unit *unitState) bool {
	return slices.Contains(u.needs.names, name) || u.needs.wantsUse(name) && unit.inUse() == reflexes.Bool(true) && len(u.table.units) < maxUnits/2
}

// confirmUnits lists the units for which a signal has reported a status that may pass, and reports what has changed.
func (u *unitWatchState) confirmUnits(ctx context.Context) error {
	realNames := u.table.unconfirmedUnits(confirmBatch)
	if len(realNames) == 0 {
		return nil
	}
	wakeup.Send(u.confirm) // for the next batch
	loaded, laterSignals, err := u.listUnits(ctx, append(realNames, shutdownTarget))
	if err != nil {
		return err
	}

	var names []string
	for name := range u.table.units {
		if slices.Contains(realNames, u.table.realName(name)) {
			names = append(names, name)
		}
	}
	if err := u.updateUnits(ctx, names, loaded); err != nil {
		return err
	}
	for _, name := range names {
		u.appendChanges(name, u.table.units[name])
	}
	u.finishListing(laterSignals)
	return nil
}

func (u *unitWatchState) finishListing(laterSignals []*dbus.Signal) {
	u.emitReadings()
	for _, s := range laterSignals {
		u.handleSignal(s)
	}
}

// listUnits returns the loaded units among names, or all if names is empty. It first applies the D-Bus signals that are older
// than the reply. Otherwise one failure could be counted twice: from the list, and again from its signal.
func (u *unitWatchState) listUnits(ctx context.Context, names []string) (loaded map[string]unitListing, laterSignals []*dbus.Signal, err error) {
	var rows []unitRow
	call := u.callSystemd(ctx, pid1.Manager, pid1.OfManager+"ListUnitsByPatterns", []string{}, names)
	if err := call.Store(&rows); err != nil {
		return nil, nil, fmt.Errorf("list units: %w", err)
	}

	loaded = make(map[string]unitListing, len(rows))
	for _, row := range rows {
		startQueued := row.JobType == "start" || row.JobType == "restart"
		switch {
		case row.Name == shutdownTarget && (startQueued || row.Active == "active"):
			return nil, nil, errShuttingDown
		case row.Load == "not-found" && row.Active == "inactive": // other units refer to it, but it does not exist
		default:
			loaded[row.Name] = unitListing{unitStatus{row.Active, row.Sub, row.Job != 0}, string(row.Path), row.Load, startQueued}
		}
	}
	laterSignals, err = u.applySignalsBefore(call.ResponseSequence)
	return loaded, laterSignals, err
}

// updateUnits applies a listing to the named units of the table, and looks up what else the rules need of them.
func (u *unitWatchState) updateUnits(ctx context.Context, names []string, loaded map[string]unitListing) error {
	for _, name := range names {
		listing, isLoaded := loaded[u.table.realName(name)]
		if !isLoaded {
			listing = unloadedUnit
		}
		u.table.units[name].applyListing(listing, u.table.listed)
	}

	for _, name := range names {
		unit, realName := u.table.units[name], u.table.realName(name)
		object := dbus.ObjectPath(loaded[realName].object)
		if unit.isDown() && unit.setup == nil && u.needs.wantsUse(name) {
			if err := u.lookUpSetup(ctx, unit, realName, object); err != nil {
				return fmt.Errorf("look up unit %s: %w", realName, err)
			}
		}
		if slices.Contains(runningStates, unit.active) && unit.activeSince == 0 && u.needs.wantsUptime(name) {
			since, err := unitProperty[uint64](ctx, u, object, "ActiveEnterTimestampMonotonic")
			if err != nil {
				return fmt.Errorf("look up unit %s: %w", realName, err)
			}
			unit.activeSince = time.Duration(since) * time.Microsecond
		}
	}
	return nil
}

// lookUpSetup finds out whether a unit is enabled or wanted, and whether systemd remembers a start of it.
func (u *unitWatchState) lookUpSetup(ctx context.Context, unit *unitState, realName string, object dbus.ObjectPath) error {
	var setup unitSetup
	if err := u.callSystemd(ctx, pid1.Manager, pid1.OfManager+"GetUnitFileState", realName).Store(&setup.fileState); err != nil && !isRefusal(err) {
		return err
	}
	// systemd keeps a wanted unit loaded. Reading a property of any other unit would load it.
	if unit.load == "" || unit.hasRun || slices.Contains(enabledStates, setup.fileState) {
		unit.setup = &setup
		return nil
	}

	startedAt, err := unitProperty[uint64](ctx, u, object, "InactiveExitTimestampMonotonic")
	if err != nil {
		return err
	}
	for _, relation := range []string{"WantedBy", "RequiredBy"} {
		dependents, err := unitProperty[[]string](ctx, u, object, relation)
		if err != nil {
			return err
		}
		// A unit that is down wants nothing. For example, poweroff.target requires the service that powers off.
		setup.isWanted = setup.isWanted || slices.ContainsFunc(dependents, u.table.isUp)
	}
	unit.hasRun, unit.setup = startedAt > 0, &setup
	return nil
}

// resolveNames adds the units that rules need but systemd may not list: those that rules name, perhaps by an alias, and the
// enabled ones that patterns match. It loads these units for a moment, so it runs only when rules or unit files change.
func (u *unitWatchState) resolveNames(ctx context.Context) error {
	u.namesOutdated = false
	u.table.forgetSetups()
	maps.DeleteFunc(u.table.realNames, func(alias, _ string) bool { return !slices.Contains(u.needs.names, alias) })
	for _, name := range u.needs.names {
		realName, err := u.resolveAlias(ctx, name)
		if err != nil {
			return err
		}
		u.table.trackUnit(name)
		u.table.setAlias(name, realName)
	}
	if len(u.needs.patterns) == 0 {
		return nil
	}

	var files []struct{ Path, State string }
	if err := u.callSystemd(ctx, pid1.Manager, pid1.OfManager+"ListUnitFilesByPatterns", enabledStates, u.needs.patterns).Store(&files); err != nil {
		return fmt.Errorf("list unit files: %w", err)
	}
	for _, file := range files {
		name := path.Base(file.Path)
		if isTemplate := strings.Contains(name, "@."); isTemplate || u.table.units[name] != nil {
			continue
		}
		realName, err := u.resolveAlias(ctx, name) // systemd before 246 calls an alias enabled
		if err != nil {
			return err
		}
		if realName == name {
			u.table.trackUnit(name)
		}
	}
	return nil
}

// resolveAlias returns the real name of a unit, which is the only name that systemd lists.
func (u *unitWatchState) resolveAlias(ctx context.Context, name string) (string, error) {
	var object dbus.ObjectPath
	if err := u.callSystemd(ctx, pid1.Manager, pid1.OfManager+"LoadUnit", name).Store(&object); err != nil && !isRefusal(err) {
		return "", fmt.Errorf("load unit %s: %w", name, err)
	}
	if realName, ok := unitName(string(object)); ok {
		return realName, nil
	}
	return name, nil
}

// isRefusal reports whether systemd has answered a call with an error, as it does for a missing file or an invalid name.
func isRefusal(err error) bool { return errors.As(err, new(dbus.Error)) }

// unitProperty reads one property of a unit.
func unitProperty[T any](ctx context.Context, u *unitWatchState, unit dbus.ObjectPath, property string) (value T, err error) {
	err = u.callSystemd(ctx, unit, pid1.Properties+"Get", pid1.Unit, property).Store(&value)
	return value, err
}

func (u *unitWatchState) callSystemd(ctx context.Context, object dbus.ObjectPath, method string, args ...any) *dbus.Call {
	ctx, cancel := context.WithTimeout(ctx, pid1.CallTimeout)
	defer cancel()
	return u.conn.Object(pid1.Name, object).CallWithContext(ctx, method, 0, args...)
}
