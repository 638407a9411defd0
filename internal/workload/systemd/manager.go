//go:build linux

package systemd

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/godbus/dbus/v5"

	"github.com/ganglion-mesh/ganglion/internal/lib/pid1"
)

// This file has the calls to PID 1's manager that list, start and end units.

func (b *bus) listUnits(ctx context.Context, pattern string) (units []listedUnit, err error) {
	err = b.call(ctx, "ListUnitsByPatterns", []any{[]string{}, []string{pattern}}, &units)
	if err != nil {
		return nil, fmt.Errorf("list units: %w", err)
	}
	return slices.DeleteFunc(units, func(u listedUnit) bool { return !strings.HasSuffix(u.Name, unitSuffix) }), nil
}

// submitTransientUnit asks PID 1 to start a transient unit, and does not wait for the start.
func (b *bus) submitTransientUnit(ctx context.Context, unit string, props []property) error {
	var job dbus.ObjectPath
	type aux struct {
		Name  string
		Props []property
	}
	return b.call(ctx, "StartTransientUnit", []any{unit, "fail", props, []aux{}}, &job)
}

// launch asks systemd to start a transient unit, and waits until the result of the start job arrives on the given channel.
func (b *bus) launch(ctx context.Context, unit string, props []property, jobResults <-chan string) (string, error) {
	if err := b.submitTransientUnit(ctx, unit, props); err != nil {
		return "", err
	}
	select {
	case result := <-jobResults:
		return result, nil
	case <-ctx.Done():
		return "", ctx.Err()
	case <-b.closed:
		return "", ErrClosed
	}
}

// kill sends sig to processes of a unit: "main" or "all".
func (b *bus) kill(ctx context.Context, unit, who string, sig int32) error {
	return b.call(ctx, "KillUnit", []any{unit, who, sig})
}

// stopUnit asks PID 1 to end a unit. From then on PID 1 does not restart the unit,
// whatever happens to its processes. A missing unit is not an error.
func (b *bus) stopUnit(ctx context.Context, unit string) error {
	var job any
	err := b.call(ctx, "StopUnit", []any{unit, "replace"}, &job)
	if isNoUnit(err) {
		return nil
	}
	return err
}

// resetFailed clears a unit's failed state, so that PID 1 can unload it. A missing unit is not an error.
func (b *bus) resetFailed(ctx context.Context, unit string) error {
	err := b.call(ctx, "ResetFailedUnit", []any{unit})
	if isNoUnit(err) {
		return nil
	}
	return err
}

// endUnit kills a unit and waits until PID 1 reports it ended and can unload it.
func (b *bus) endUnit(ctx context.Context, unit string) error {
	return b.endUnitWithin(ctx, unit, math.MaxInt64)
}

// endUnitWithin is endUnit with a limit for the wait after the kill. The time that PID 1 needs to answer does not count.
func (b *bus) endUnitWithin(ctx context.Context, unit string, limit time.Duration) error {
	w := &unitStopWatcher{done: make(chan struct{})}
	b.watch(unit, w)
	defer b.unwatch(unit)

	if err := b.stopUnit(ctx, unit); err != nil {
		return err
	}
	_ = b.kill(ctx, unit, "all", sigkill) // an empty unit is fine; its state is checked below

	props, err := b.unitProperties(ctx, unit, pid1.Unit)
	if st := unitStateOf(props); err == nil && (st.missing || st.isStopped()) {
		return b.resetFailed(ctx, unit)
	}
	wait, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	select {
	case <-w.done:
		return b.resetFailed(ctx, unit)
	case <-b.closed:
		return ErrClosed
	case <-wait.Done():
		return fmt.Errorf("%s is still there: %w", unit, wait.Err())
	}
}

// endUnitIgnoringCancel ends a unit as endUnit does, even if ctx has already ended.
func (b *bus) endUnitIgnoringCancel(ctx context.Context, unit string) error {
	return b.endUnitWithin(context.WithoutCancel(ctx), unit, endTimeout)
}

// endTimeout limits how long the driver waits for a killed unit to end.
const endTimeout = 10 * time.Second

// listedUnit is an entry of PID 1's list of units.
type listedUnit pid1.ListedUnit

func (l listedUnit) state() unitState { return unitState{active: l.Active, sub: l.Sub, changedUSec: 1} }

// ended reports whether the unit's copy has stopped for good. An inactive unit with a job has not: it is about to start,
// at the request of an agent that has died.
func (l listedUnit) ended() bool { return l.state().exited() || l.state().isStopped() && l.JobID == 0 }

// unitStopWatcher is a unitWatcher that closes a channel when its unit has stopped.
type unitStopWatcher struct {
	done   chan struct{}
	closed bool // the done channel is closed; only the goroutine that reads the bus uses this
}

func (w *unitStopWatcher) onPropertiesChanged(iface string, props map[string]dbus.Variant) {
	if iface == pid1.Unit && unitStateOf(props).isStopped() {
		w.onUnitRemoved()
	}
}

func (w *unitStopWatcher) onJobDone(string) {}

func (w *unitStopWatcher) onUnitRemoved() {
	if !w.closed {
		w.closed = true
		close(w.done)
	}
}
