package reflexer

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/systemd"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// unitTimeout bounds the wait for the restart or stop of a systemd unit. When it expires, systemd continues with the unit's
// own timeouts.
const unitTimeout = 2 * time.Minute

// systemdUnitActions acts on systemd units of this host that are not copies.
type systemdUnitActions struct {
	requests  *leaderRequests
	throttles *throttles
	consents  consents
}

// checkUnitAction returns an error unless this host can apply the action to a systemd unit, and allows it.
func (u *systemdUnitActions) checkUnitAction(do intent.Action, unit string, byRule bool) error {
	if err := u.consents.checkUnit(do, unit, byRule); err != nil {
		return err
	}

	op := do.Op
	if (op == "signal" || op == "throttle") && !strings.HasSuffix(unit, ".service") && !strings.HasSuffix(unit, "*") {
		return fmt.Errorf("%s %s: only a service has processes of its own", op, unit)
	}
	if err := systemd.Available(); err != nil {
		return fmt.Errorf("%s %s: %w", op, unit, err)
	}
	return nil
}

// checkStepAllowed returns why this host cannot perform a step at all. For a pattern it is enough that the host allows one
// unit that matches; each action is checked again for its own unit.
func (u *systemdUnitActions) checkStepAllowed(r *reflexes.Rule, step *reflexes.Rung) error {
	unit := r.SystemdUnitOfStep(step)
	if strings.Contains(unit, "*") {
		for _, listed := range slices.Concat(u.consents.repairs, u.consents.units) {
			if r.AppliesTo(unitTarget(listed)) && u.checkUnitAction(step.Do, listed, r.LocalRepair) == nil {
				return nil
			}
		}
	}
	return u.checkUnitAction(step.Do, unit, r.LocalRepair)
}

// checkActions returns why this host refuses one of a step's actions on systemd units, or nil.
func (u *systemdUnitActions) checkActions(actions []reflexes.StepAction, byRule bool) error {
	for _, a := range actions {
		if a.On.Scope == reflexes.ScopeUnit && a.Do.CanActOnUnit() {
			if err := u.checkUnitAction(a.Do, a.On.Name, byRule); err != nil {
				return err
			}
		}
	}
	return nil
}

func (u *systemdUnitActions) checkThrottleSupported(r *reflexes.Rule, step *reflexes.Rung) error {
	if err := u.checkStepAllowed(r, step); err != nil {
		return err
	}
	return checkThrottle(step.Do, systemd.CanThrottle) // units always use systemd, whichever driver runs the copies
}

// withAuthorization makes an action on a systemd unit ask the leader first, unless the action is a local repair.
func (u *systemdUnitActions) withAuthorization(do func(context.Context, ApprovedAction) error) func(context.Context, ApprovedAction) (string, error) {
	return func(ctx context.Context, o ApprovedAction) (string, error) {
		if err := u.requests.permitActionOnThisHost(ctx, o); err != nil {
			return "", err
		}
		ctx, cancel := context.WithTimeout(ctx, unitTimeout)
		defer cancel()
		return "", do(ctx, o)
	}
}

func restartUnit(ctx context.Context, o ApprovedAction) error {
	return systemd.RestartUnit(ctx, o.On.Name)
}

func stopUnit(ctx context.Context, o ApprovedAction) error { return systemd.StopUnit(ctx, o.On.Name) }

func signalUnit(ctx context.Context, o ApprovedAction) error {
	sig, err := workload.ParseSignal(o.Do.Args["signal"])
	if err != nil {
		return err
	}
	return systemd.SignalUnit(ctx, o.On.Name, sig)
}

func (u *systemdUnitActions) throttle(ctx context.Context, o ApprovedAction) error {
	return u.throttles.addUnitThrottle(ctx, o.On.Name, o)
}
