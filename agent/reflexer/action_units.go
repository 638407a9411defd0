package reflexer

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/hostconfig"
	"github.com/ganglion-mesh/ganglion/reflexes"
	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/systemd"
)

// unitPatience bounds the wait for the restart or stop of a unit. After it, systemd continues
// with the unit's own timeouts.
const unitPatience = 2 * time.Minute

// CheckUnits validates the units on which reflexes may act.
func CheckUnits(units []string) error {
	return hostconfig.Named("reflex_units", hostconfig.CheckUnits(units))
}

// unitActions acts on systemd units of this host that are not copies.
type unitActions struct {
	requests  *leaderRequests
	throttles *throttles

	allowed []string
	repairs localRepairs
	source  hostconfig.Source
}

// mayOnUnit returns why a reflex may not do something to a unit of this host, or nil. An action that
// names the unit itself must be a local repair.
func (u *unitActions) mayOnUnit(do intent.Action, unit string) error {
	op, list := do.Op, fmt.Sprintf("[%q]", unit)
	switch _, named := do.Unit(); {
	case slices.Contains(u.repairs, unit):
	case named:
		return fmt.Errorf("this host does not let reflexes %s %s: it is not in local_repairs; %s", op, unit, u.source.Advice("*", "local_repairs", list))
	case !slices.Contains(u.allowed, unit):
		return fmt.Errorf("this host does not let reflexes %s %s: it is not in reflex_units; %s", op, unit, u.source.Advice("*", "reflex_units", list))
	}
	if (op == "signal" || op == "throttle") && !strings.HasSuffix(unit, ".service") {
		return fmt.Errorf("%s %s: only a service has processes of its own", op, unit)
	}
	if err := systemd.Available(); err != nil {
		return fmt.Errorf("%s %s: %w", op, unit, err)
	}
	return nil
}

func (u *unitActions) check(r *reflexes.Rule, step *reflexes.Rung) error {
	return u.mayOnUnit(step.Do, r.UnitOf(step))
}

func (u *unitActions) checkThrottle(r *reflexes.Rule, step *reflexes.Rung) error {
	if err := u.check(r, step); err != nil {
		return err
	}
	return checkThrottle(step.Do, systemd.CanThrottle) // whichever driver the copies have
}

// permitted runs do on the unit of an order if this host allows it, and the leader too unless it is a
// local repair.
func (u *unitActions) permitted(do func(context.Context, Order) error) func(context.Context, Order) (string, error) {
	return func(ctx context.Context, o Order) (string, error) {
		if err := u.mayOnUnit(o.Do, o.On.Name); err != nil {
			return "", err
		}
		if err := u.requests.permitLocal(ctx, o); err != nil {
			return "", err
		}
		ctx, cancel := context.WithTimeout(ctx, unitPatience)
		defer cancel()
		return "", do(ctx, o)
	}
}

func restartUnit(ctx context.Context, o Order) error { return systemd.RestartUnit(ctx, o.On.Name) }

func stopUnit(ctx context.Context, o Order) error { return systemd.StopUnit(ctx, o.On.Name) }

func signalUnit(ctx context.Context, o Order) error {
	sig, err := workload.ParseSignal(o.Do.Args["signal"])
	if err != nil {
		return err
	}
	return systemd.SignalUnit(ctx, o.On.Name, sig)
}

func (u *unitActions) throttle(ctx context.Context, o Order) error {
	return u.throttles.beginUnit(ctx, o.On.Name, o)
}
