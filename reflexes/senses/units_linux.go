package senses

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"time"

	"github.com/godbus/dbus/v5"

	"github.com/ganglion-mesh/ganglion/internal/lib/pid1"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// UnitsConfig configures the sense for systemd units.
type UnitsConfig struct {
	// Now is the boot clock; required.
	Now Clock
	// Socket is systemd's private socket, which needs no D-Bus daemon and which only root may use. Default:
	// /run/systemd/private.
	Socket string
	// Relist is how often all units are listed, in addition to signals. Default: 1 min.
	Relist time.Duration
	// Logger is the sense's logger. Default: discard.
	Logger *slog.Logger
}

// Units reports the state of systemd's units on each change. If a rule refers by name to a unit that is installed but not
// loaded, that unit is reported as inactive.
type Units struct {
	*ruleTargetNames
	cfg   UnitsConfig
	table *unitTable // last known state of the units; accessed only by Run
}

// NewUnits returns a sense that reports the states of systemd's units.
func NewUnits(cfg UnitsConfig) (*Units, error) {
	cfg.Socket = orDefault(cfg.Socket, pid1.Socket)
	cfg.Relist = orDefault(cfg.Relist, time.Minute)
	cfg.Logger = loggerOrDiscard(cfg.Logger)
	if cfg.Now == nil {
		return nil, fmt.Errorf("set up the sense of units: %w", errNoClock)
	}
	if cfg.Relist < time.Second {
		return nil, fmt.Errorf("set up the sense of units: relist every %s: want at least 1s", cfg.Relist)
	}
	return &Units{ruleTargetNames: newRuleTargetNames(), cfg: cfg, table: newUnitTable()}, nil
}

// Name implements Sense.
func (u *Units) Name() string { return "units" }

// Vars implements Sense.
func (u *Units) Vars() []reflexes.VarID { return unitVars }

// setDependentRules implements dependentRulesSetter.
func (u *Units) setDependentRules(rules []*reflexes.Rule, _ bool) {
	var names []string
	for _, r := range rules {
		names = append(names, r.Units()...)
	}
	u.setNames(names)
}

// reset implements resettable.
func (u *Units) reset() { u.table.reset() }

// Run implements Sense.
func (u *Units) Run(ctx context.Context, emit Emit) error {
	err := u.run(ctx, emit)
	if ctx.Err() != nil { // the end of ctx also closes the connection, which is no failure
		return nil
	}
	return err
}

func (u *Units) run(ctx context.Context, emit Emit) error {
	conn, err := u.connect(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()
	r := &unitWatchState{Units: u, conn: conn, emit: emit}
	u.table.markAllUnitsDirty()
	if err := conn.PingUntilAnswered(ctx); err != nil {
		return err
	}
	return r.watchUnits(ctx)
}

func (u *Units) connect(ctx context.Context) (pid1.Conn, error) {
	if _, err := os.Stat(u.cfg.Socket); err != nil {
		return pid1.Conn{}, fmt.Errorf("PID 1 is not systemd, or its socket is hidden: %w", err)
	}
	return pid1.Dial(ctx, u.cfg.Socket)
}

// unitWatchState holds the state of one connection to systemd.
type unitWatchState struct {
	*Units
	conn     pid1.Conn
	emit     Emit
	readings []reflexes.Reading
	// aliases maps a unit's primary name in systemd to the other names by which rules refer to it.
	aliases       map[string][]string
	listTimer     *time.Timer // fires when all units are to be listed
	listScheduled bool        // listTimer is running
}

var errConnectionDropped = errors.New("systemd has dropped the connection")

func (u *unitWatchState) watchUnits(ctx context.Context) error {
	relist := time.NewTicker(u.cfg.Relist)
	defer relist.Stop()
	u.listTimer, u.listScheduled = time.NewTimer(0), true
	defer u.listTimer.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-u.conn.Context().Done():
			return errConnectionDropped
		case s, ok := <-u.conn.Signals:
			if !ok {
				return errConnectionDropped
			}
			u.handleSignal(s)
		case <-u.changed:
			u.scheduleUnitListing()
		case <-relist.C:
			if err := u.listUnits(ctx); err != nil {
				return err
			}
		case <-u.listTimer.C:
			u.listScheduled = false
			if err := u.listUnits(ctx); err != nil {
				return err
			}
		}
	}
}

// handleSignal applies a D-Bus signal from systemd. If units may have been removed or reloaded, it schedules a fresh listing
// of all units.
func (u *unitWatchState) handleSignal(s *dbus.Signal) {
	if u.applySignal(s) {
		u.scheduleUnitListing()
	}
}

func (u *unitWatchState) scheduleUnitListing() {
	if !u.listScheduled {
		u.listScheduled = true
		u.listTimer.Reset(relistDelay)
	}
}

// applySignal emits the change that a D-Bus signal reports, and returns whether all units must be listed. UnitRemoved
// requires a listing, because systemd also sends it during a reload.
func (u *unitWatchState) applySignal(s *dbus.Signal) (needsRelist bool) {
	switch s.Name {
	case pid1.OfManager + "UnitRemoved":
		name, _ := firstArg[string](s.Body)
		return !isIgnoredUnit(name)
	case pid1.OfManager + "Reloading":
		reloading, ok := firstArg[bool](s.Body)
		return ok && !reloading
	case "org.freedesktop.DBus.Properties.PropertiesChanged":
	default:
		return false
	}

	iface, ok := firstArg[string](s.Body)
	name, isUnit := unitName(string(s.Path))
	if !ok || iface != pid1.Unit || !isUnit || len(s.Body) < 2 {
		return false
	}
	props, _ := s.Body[1].(map[string]dbus.Variant)
	active, _ := props["ActiveState"].Value().(string)
	sub, _ := props["SubState"].Value().(string)
	if active == "" {
		return false
	}

	at := u.cfg.Now()
	u.readings = u.table.updateUnit(name, active, sub, at, u.readings[:0])
	for _, alias := range u.aliases[name] {
		u.readings = u.table.updateUnit(alias, active, sub, at, u.readings)
	}
	u.emitReadings()
	return false
}

func firstArg[T any](body []any) (v T, ok bool) {
	if len(body) == 0 {
		return v, false
	}
	v, ok = body[0].(T)
	return v, ok
}

// unitRow is one row of ListUnits.
type unitRow struct {
	Name, Description, Load, Active, Sub, Following string
	Path                                            dbus.ObjectPath
	Job                                             uint32
	JobType                                         string
	JobPath                                         dbus.ObjectPath
}

// listUnits fetches all units from systemd and reports what has changed. It first applies the D-Bus signals that are older
// than the reply. Otherwise one failure could be counted twice: from the list, and again from its signal.
func (u *unitWatchState) listUnits(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, pid1.CallTimeout)
	defer cancel()
	var rows []unitRow
	call := u.conn.Object(pid1.Name, pid1.Manager).CallWithContext(ctx, pid1.OfManager+"ListUnits", 0)
	if err := call.Store(&rows); err != nil {
		return fmt.Errorf("list units: %w", err)
	}

	laterSignals, err := u.applySignalsBefore(call.ResponseSequence)
	if err != nil {
		return err
	}

	at := u.cfg.Now()
	u.table.beginListing()
	u.readings = u.readings[:0]
	for _, row := range rows {
		// Skip units that other units refer to, but that do not exist.
		if row.Load == "not-found" && row.Active == "inactive" {
			continue
		}
		u.readings = u.table.updateUnit(row.Name, row.Active, row.Sub, at, u.readings)
	}

	u.aliases = map[string][]string{}
	for _, name := range u.currentNames() {
		u.lookUpNamedUnit(ctx, name, at)
	}

	u.readings = u.table.removeUnlistedUnits(at, u.readings)
	u.emitReadings()
	for _, s := range laterSignals {
		u.handleSignal(s)
	}
	return nil
}

// lookUpNamedUnit reports whether a unit that a rule names is in use. The unit may be missing from the listing because it is
// an alias, or is not loaded; then its state is reported too.
func (u *unitWatchState) lookUpNamedUnit(ctx context.Context, name string, at reflexes.Uptime) {
	if u.table.isUnlisted(name) {
		if loaded := u.resolveUnitAlias(ctx, name); loaded != name && !u.table.isUnlisted(loaded) {
			u.aliases[loaded] = append(u.aliases[loaded], name)
			active, sub := u.table.state(loaded)
			u.readings = u.table.updateUnit(name, active, sub, at, u.readings)
		}
	}

	isLoaded := !u.table.isUnlisted(name)
	inUse := isLoaded && u.table.units[name].active != "inactive"
	if !inUse {
		fileState := u.fileState(ctx, name)
		if !isLoaded && fileState != "" {
			u.readings = u.table.updateUnit(name, "inactive", "dead", at, u.readings)
		}
		switch fileState {
		case "":
			inUse = isLoaded // a unit without a file, such as a mount
		case "masked", "masked-runtime":
		case "disabled":
			inUse = u.table.hasRun(name) || isLoaded && u.hasRunSinceBoot(ctx, name)
		default:
			inUse = true
		}
	}
	u.readings = u.table.setInUse(name, inUse, at, u.readings)
}

// hasRunSinceBoot reports whether systemd remembers a start of the unit. It forgets a disabled unit that has ended well.
func (u *unitWatchState) hasRunSinceBoot(ctx context.Context, name string) bool {
	var path dbus.ObjectPath
	if u.conn.Object(pid1.Name, pid1.Manager).CallWithContext(ctx, pid1.OfManager+"GetUnit", 0, name).Store(&path) != nil {
		return false
	}
	var startedAt uint64
	call := u.conn.Object(pid1.Name, path).CallWithContext(ctx, "org.freedesktop.DBus.Properties.Get", 0, pid1.Unit, "InactiveExitTimestampMonotonic")
	return call.Store(&startedAt) == nil && startedAt > 0
}

// resolveUnitAlias resolves an alias to the primary name of the loaded unit, which is the only name that systemd's ListUnits
// returns. If no such unit is loaded, it returns its argument.
func (u *unitWatchState) resolveUnitAlias(ctx context.Context, name string) string {
	var path dbus.ObjectPath
	if err := u.conn.Object(pid1.Name, pid1.Manager).CallWithContext(ctx, pid1.OfManager+"GetUnit", 0, name).Store(&path); err != nil {
		return name
	}
	if loaded, ok := unitName(string(path)); ok {
		return loaded
	}
	return name
}

// fileState returns the state of a unit's file, such as "enabled", or "" if the unit is not installed. It avoids loading the
// unit, because systemd would unload it again at once and signal that.
func (u *unitWatchState) fileState(ctx context.Context, name string) (state string) {
	_ = u.conn.Object(pid1.Name, pid1.Manager).CallWithContext(ctx, pid1.OfManager+"GetUnitFileState", 0, name).Store(&state)
	return state
}

// applySignalsBefore applies the queued D-Bus signals that systemd sent before the reply with the given sequence number, and
// returns the later ones.
func (u *unitWatchState) applySignalsBefore(replySeq dbus.Sequence) (remaining []*dbus.Signal, err error) {
	end := &dbus.Signal{}
	u.conn.Line.DeliverSignal("", "", end)
	for s := range u.conn.Signals {
		switch {
		case s == end:
			return remaining, nil
		case s.Sequence < replySeq:
			u.handleSignal(s)
		default:
			remaining = append(remaining, s)
		}
	}
	return nil, errConnectionDropped
}

func (u *unitWatchState) emitReadings() {
	if len(u.readings) > 0 {
		u.emit(u.readings)
	}
}
