package reflexer

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// action is one operation that a rule can order.
type action struct {
	// check is an optional precondition. It returns an error if this host is unable or not allowed to perform the given step
	// of a rule.
	check func(*reflexes.Rule, *reflexes.Rung) error
	// do performs the action and returns its output.
	do func(context.Context, Order) (output string, err error)
	// alreadyDone reports whether the action's goal is already met, so that no budget token is spent. It may be nil.
	alreadyDone func(on reflexes.Target) bool
}

// actionKey identifies an action in the table. Some operations exist twice: for copies and for systemd units.
type actionKey struct {
	op     string
	onUnit bool
}

// actionTable maps each action name to its implementation. Three actions are handled elsewhere: outcomeRecorder implements
// "emit" and "webhook", and the rule engine's loop implements "cordon".
func actionTable(c *copyActions, u *systemdUnitActions, h *hookRunner, a *addressClaims, l *leaderRequests) map[actionKey]action {
	return map[actionKey]action{
		{op: "restart"}:  {do: c.forEachCopy(c.restart)},
		{op: "stop"}:     {do: c.forEachCopy(c.stop)},
		{op: "signal"}:   {do: c.forEachCopy(c.signal)},
		{op: "throttle"}: {check: c.checkThrottle, do: c.forEachCopy(c.throttle)},

		{op: "restart", onUnit: true}:  {check: u.checkRuleStep, do: u.withPermit(restartUnit)},
		{op: "stop", onUnit: true}:     {check: u.checkRuleStep, do: u.withPermit(stopUnit)},
		{op: "signal", onUnit: true}:   {check: u.checkRuleStep, do: u.withPermit(signalUnit)},
		{op: "throttle", onUnit: true}: {check: u.checkThrottle, do: u.withPermit(u.throttle)},

		{op: "run"}:        {check: h.checkRuleStep, do: h.run},
		{op: "claim"}:      {check: a.checkRuleStep, do: a.claim},
		{op: "evict"}:      {do: l.evict, alreadyDone: l.isEvicted},
		{op: "drain_self"}: {do: l.drain, alreadyDone: l.isDraining},
	}
}

// actionRunner runs the safety checks for a rule that has triggered, and performs the rule's action.
type actionRunner struct {
	self    *mesh.Self
	copies  Copies
	turns   *ruleTurnTaking
	repairs localRepairs
	freeze  Freeze
	history *copyHistory
	staging *ruleRolloutTracker
	gate    *failureGate
	budget  *disruptionBudget
	claims  *addressClaims

	router *mesh.Router
	table  map[actionKey]action
}

// find returns the action for an operation. With onUnit it prefers the variant for systemd units, if there is one.
func (x *actionRunner) find(op string, onUnit bool) action {
	if a, ok := x.table[actionKey{op, onUnit}]; ok {
		return a
	}
	return x.table[actionKey{op: op}]
}

// checkRule returns why this host cannot perform every step of a rule, or nil.
func (x *actionRunner) checkRule(r *reflexes.Rule) error {
	for i := range r.Rungs {
		step := &r.Rungs[i]
		if check := x.find(step.Do.Op, r.UnitOf(step) != "").check; check != nil {
			if err := check(r, step); err != nil {
				return err
			}
		}
	}
	return nil
}

// authorityFor gathers what the rule engine needs to decide whether a triggered rule may act. Examples are whether the mesh
// is frozen, whether the app can spare a copy, and whether the leader is reachable.
func (x *actionRunner) authorityFor(f reflexes.Firing) reflexes.Authority {
	app := appOf(f.On)
	if f.Rung.Leased() {
		app = appOf(f.Target)
	}
	frozen, hard := x.freeze.View().Holds(app)
	a := reflexes.Authority{Frozen: frozen, Hard: hard}
	if f.Class == reflexes.ClassTell || f.Rung.Revives() {
		return a // the checks below do not apply to notifications, or to restarting an exited copy
	}

	// A rule's own target is always on this host. If the action is aimed at another app, that app may have no copy here.
	if f.On != f.Target && appOf(f.On) != "" && len(localCopiesOf(x.copies, f.On)) == 0 {
		a.Absent = true
		return a
	}
	if !frozen {
		a.Scarce, a.Listening = x.budget.checkFiring(f)
	}
	x.turns.addOtherHostsProgress(f, &a)

	if f.Class == reflexes.ClassB {
		version := reflexes.Version{Rule: f.Rule, Stage: f.Stage}
		a.Staged = x.staging.whyNotInForce(version)
		if a.Repair = x.repairs.includesAction(f.Rung.Do, f.On); a.Repair && a.Staged == "" && !f.Dry && !f.Held && !frozen {
			// Tell the leader now that this rule version is about to act. Hosts take turns to act on one rule, and the
			// report can travel during that wait.
			x.staging.noteLocalRepair(version)
		}
		done := x.find(f.Rung.Do.Op, false).alreadyDone
		a.GateShut, a.Needless = x.gate.blocksMeshWideActions(time.Now()), done != nil && done(f.On)
		// Without contact to the leader, deny the action here and do not attempt it. An attempt is logged to disk before it
		// asks for the leader's permission. A crash during that futile wait would leave an action with an unknown result.
		if a.Permitted = x.router.Contact.Holds(); !a.Permitted {
			a.Lacks = "no leader receives the reports of this host"
		}
	}
	if f.Rung.Leased() {
		a.Leased, a.Asking, a.Lacks = x.claims.leaseState(f)
	}
	return a
}

// perform performs a permitted action and returns its output. Copies are changed through their
// supervisors, and the mesh through the leader.
func (x *actionRunner) perform(ctx context.Context, o Order) (output string, err error) {
	x.history.setEventID(o.ID, events.ActID(time.Now(), x.self.ID(), uint64(o.ID)))
	if o.Absent {
		return fmt.Sprintf("nothing of %s is on this host", o.On), nil
	}
	if o.Class == reflexes.ClassB {
		if why := x.staging.whyNotInForce(reflexes.Version{Rule: o.Rule, Stage: o.Stage}); why != "" {
			return "", notDoneError{fmt.Errorf("it is not in force on this host any more (%s)", why)}
		}
	}

	if do := x.find(o.Do.Op, o.On.Scope == reflexes.ScopeUnit).do; do != nil {
		output, err = do(ctx, o)
	} else if o.Do.Op != "" { // an empty Op is valid: such a step only emits events
		err = fmt.Errorf("this release cannot %s", o.Do.Op)
	}

	if errors.As(err, new(*permitDeniedError)) {
		x.history.takeEventID(o.ID) // drop the reserved event ID, because a denied action emits no event
	}
	x.staging.noteActionResult(ctx, o, err)
	return output, err
}

// appOf returns the name of the app for a target that is an app or a copy, and "" for other targets.
func appOf(t reflexes.Target) string {
	if t.Scope != reflexes.ScopeCopy && t.Scope != reflexes.ScopeApp {
		return ""
	}
	app, _, _ := strings.Cut(t.Name, "/")
	return app
}

// checkNotFrozen returns a notDoneError if "ganglion freeze" forbids automatic actions on the app. Call it just before
// acting, because a freeze may have begun while the action was queued. Restarting an exited copy is forbidden only by a hard
// freeze.
func checkNotFrozen(f Freeze, app string, revives bool) error {
	if frozen, hard := f.View().Holds(app); frozen && (hard || !revives) {
		return notDoneError{errors.New("frozen meanwhile")}
	}
	return nil
}

// notDoneError means that an action was held back, which does not count against its rule. It
// matches ErrNotDone.
type notDoneError struct{ error }

// Is reports whether target is ErrNotDone.
func (e notDoneError) Is(target error) bool { return target == ErrNotDone }

// Unwrap returns the reason.
func (e notDoneError) Unwrap() error { return e.error }
