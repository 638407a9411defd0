package senses

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/godbus/dbus/v5"
	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/pid1"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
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

// Units reports the state of systemd's units on each change, without the states that a unit passes on its way to a start. A
// unit that is not loaded is reported as inactive if a rule names it, or if it is in use and a repair's pattern matches it.
type Units struct {
	cfg   UnitsConfig
	table *unitTable // last known state of the units; accessed only by Run

	wanted       atomic.Pointer[unitNeeds]
	needsChanged chan struct{}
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

	u := &Units{cfg: cfg, table: newUnitTable(), needsChanged: make(chan struct{}, 1)}
	u.wanted.Store(newUnitNeeds(nil, false))
	return u, nil
}

// Name implements Sense.
func (u *Units) Name() string { return "units" }

// Vars implements Sense.
func (u *Units) Vars() []reflexes.VarID { return unitVars[:] }

// setDependentRules implements dependentRulesSetter.
func (u *Units) setDependentRules(rules []*reflexes.Rule, others bool) { //nolint:unparam // Set passes true through the interface
	if old := u.wanted.Load(); old.others != others || !slices.Equal(old.rules, rules) {
		u.wanted.Store(newUnitNeeds(rules, others))
		wakeup.Send(u.needsChanged)
	}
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
	r := &unitWatchState{Units: u, conn: conn, emit: emit, needs: u.wanted.Load(), confirm: make(chan struct{}, 1), namesOutdated: true}
	u.table.markAllUnitsDirty()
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
	needs    *unitNeeds

	confirm       chan struct{} // signals that some units are unconfirmed
	listTimer     *time.Timer   // fires when all units are to be listed
	listScheduled bool          // listTimer is running
	namesOutdated bool          // rules or unit files have changed since aliases and patterns were resolved
}

var errConnectionDropped = errors.New("systemd has dropped the connection")

func (u *unitWatchState) watchUnits(ctx context.Context) error {
	relist := time.NewTicker(u.cfg.Relist)
	defer relist.Stop()
	u.listTimer = time.NewTimer(time.Hour)
	u.listTimer.Stop()
	defer u.listTimer.Stop()

	var nextSecond <-chan time.Time // nil while no uptime is read
	err := u.listAllUnits(ctx)
	for err == nil {
		if nextSecond == nil && u.needs.wantsAnyUptime() {
			nextSecond = time.After(untilNextTick(u.cfg.Now(), time.Second))
		}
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
		case <-u.confirm:
			err = u.confirmUnits(ctx)
		case <-u.needsChanged:
			if needs := u.wanted.Load(); needs != u.needs {
				u.needs, u.namesOutdated = needs, true
				err = u.listAllUnits(ctx)
			}
		case <-relist.C:
			u.table.forgetSetups()
			err = u.listAllUnits(ctx)
		case <-u.listTimer.C:
			u.listScheduled = false
			err = u.listAllUnits(ctx)
		case <-nextSecond:
			nextSecond = nil
			u.reportUptimes()
		}
	}
	return err
}

// handleSignal applies a D-Bus signal from systemd. If units may have been removed or reloaded, it schedules a fresh listing
// of all units.
func (u *unitWatchState) handleSignal(s *dbus.Signal) {
	if u.applySignal(s) && !u.listScheduled {
		u.listScheduled = true
		u.listTimer.Reset(relistDelay)
	}
}

// applySignal takes in the change that a D-Bus signal reports, and returns whether all units must be listed. UnitRemoved
// requires a listing, because systemd also sends it during a reload.
func (u *unitWatchState) applySignal(s *dbus.Signal) (needsRelist bool) {
	switch s.Name {
	case pid1.OfManager + "UnitRemoved":
		name, _ := firstArg[string](s.Body)
		return !isIgnoredUnit(name)
	case pid1.OfManager + "Reloading", pid1.OfManager + "UnitFilesChanged":
		hasBegun, _ := firstArg[bool](s.Body)
		u.namesOutdated = u.namesOutdated || !hasBegun
		return !hasBegun
	case pid1.OfManager + "JobNew":
		u.applyNewJob(s)
	case pid1.Properties + "PropertiesChanged":
		u.applyChangedProperties(s)
	}
	return false
}

// applyNewJob has a unit that is down listed, to see if the job starts it. A unit that systemd loads for the job sends no
// change of its own.
func (u *unitWatchState) applyNewJob(s *dbus.Signal) {
	if len(s.Body) < 3 {
		return
	}
	realName, _ := s.Body[2].(string)
	for _, name := range u.table.namesOf(realName) {
		if unit := u.table.units[name]; unit != nil && unit.isDown() {
			unit.unconfirmed = true
			wakeup.Send(u.confirm)
		}
	}
}

func (u *unitWatchState) applyChangedProperties(s *dbus.Signal) {
	iface, _ := firstArg[string](s.Body)
	realName, isUnit := unitName(string(s.Path))
	if iface != pid1.Unit || !isUnit || len(s.Body) < 2 {
		return
	}

	props, _ := s.Body[1].(map[string]dbus.Variant)
	var status unitStatus
	status.active, _ = props["ActiveState"].Value().(string)
	status.sub, _ = props["SubState"].Value().(string)
	if status.active == "" {
		return
	}
	job, _ := props["Job"].Value().([]any)
	jobID, _ := firstArg[uint32](job)
	status.hasJob = jobID != 0
	activeSince, _ := props["ActiveEnterTimestampMonotonic"].Value().(uint64)

	for _, name := range u.table.namesOf(realName) {
		unit := u.table.trackUnit(name)
		if unit == nil {
			continue
		}
		if unit.applySignal(status, time.Duration(activeSince)*time.Microsecond, u.table.listed); unit.unconfirmed {
			wakeup.Send(u.confirm)
		} else {
			u.appendChanges(name, unit)
		}
	}
	u.emitReadings()
}

func firstArg[T any](body []any) (v T, ok bool) {
	if len(body) == 0 {
		return v, false
	}
	v, ok = body[0].(T)
	return v, ok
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

// reportUptimes renews the uptimes that are read.
func (u *unitWatchState) reportUptimes() {
	for name, unit := range u.table.units {
		if !unit.unconfirmed && u.needs.wantsUptime(name) {
			u.appendChanges(name, unit)
		}
	}
	u.emitReadings()
}

// appendChanges queues the readings of a unit that have changed.
func (u *unitWatchState) appendChanges(name string, unit *unitState) {
	var monotonic unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_MONOTONIC, &monotonic) // cannot fail for this clock
	values := unit.values(u.needs.wantsUse(name), u.needs.wantsUptime(name), time.Duration(monotonic.Nano()))
	u.readings = unit.appendChanges(u.readings, name, values, u.cfg.Now())
}

func (u *unitWatchState) emitReadings() {
	if len(u.readings) > 0 {
		u.emit(u.readings)
	}
	u.readings = u.readings[:0]
}
