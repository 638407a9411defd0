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
	// check returns why this host cannot perform the step of a rule. Nil: every host can.
	check func(*reflexes.Rule, *reflexes.Rung) error
	// do performs the action and returns its output.
	do func(context.Context, Order) (output string, err error)
	// alreadyDone reports whether the goal is met, so that no token is spent. It may be nil.
	alreadyDone func(on reflexes.Target) bool
}

// actionKey selects an action: some operations apply to copies and to systemd units.
type actionKey struct {
	op     string
	onUnit bool
}

// actionTable lists every action. Emit and webhook have no rows: outcomes sends them with the
// event of the step. Cordon has none either: the loop reports it as a state.
func actionTable(c *copyActions, u *unitActions, h *hooks, a *addressClaims, l *leaderRequests) map[actionKey]action {
	return map[actionKey]action{
		{op: "restart"}:  {do: c.each(c.restart)},
		{op: "stop"}:     {do: c.each(c.stop)},
		{op: "signal"}:   {do: c.each(c.signal)},
		{op: "throttle"}: {check: c.checkThrottle, do: c.each(c.throttle)},

		{op: "restart", onUnit: true}:  {check: u.check, do: u.permitted(restartUnit)},
		{op: "stop", onUnit: true}:     {check: u.check, do: u.permitted(stopUnit)},
		{op: "signal", onUnit: true}:   {check: u.check, do: u.permitted(signalUnit)},
		{op: "throttle", onUnit: true}: {check: u.checkThrottle, do: u.permitted(u.throttle)},

		{op: "run"}:        {check: h.check, do: h.run},
		{op: "claim"}:      {check: a.check, do: a.claim},
		{op: "evict"}:      {do: l.evict, alreadyDone: l.evicted},
		{op: "drain_self"}: {do: l.drain, alreadyDone: l.draining},
	}
}

// actions checks the safeguards of a firing and performs its action.
type actions struct {
	self    *mesh.Self
	copies  Copies
	turns   *turns
	repairs localRepairs
	freeze  Freeze
	history *copyHistory
	staging *staging
	gate    *failureGate
	budget  *disruptionBudget
	claims  *addressClaims

	router *mesh.Router
	table  map[actionKey]action
}

// find returns the row of an operation. The row for units, if there is one, comes first.
func (x *actions) find(op string, onUnit bool) action {
	if a, ok := x.table[actionKey{op, onUnit}]; ok {
		return a
	}
	return x.table[actionKey{op: op}]
}

// check returns why this host cannot perform every step of a rule, or nil.
func (x *actions) check(r *reflexes.Rule) error {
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

// authority returns the current state of the safeguards for a firing.
func (x *actions) authority(f reflexes.Firing) reflexes.Authority {
	app := appOf(f.On)
	if f.Rung.Leased() {
		app = appOf(f.Target)
	}
	frozen, hard := x.freeze.View().Holds(app)
	a := reflexes.Authority{Frozen: frozen, Hard: hard}
	if f.Class == reflexes.ClassTell || f.Rung.Revives() {
		return a // no lookup on the path from exit to restart
	}

	// An action on the rule's own target has that target here.
	if f.On != f.Target && appOf(f.On) != "" && len(onHere(x.copies, f.On)) == 0 {
		a.Absent = true
		return a
	}
	if !frozen {
		a.Scarce, a.Listening = x.budget.short(f)
	}
	x.turns.describe(f, &a)

	if f.Class == reflexes.ClassB {
		version := reflexes.Version{Rule: f.Rule, Stage: f.Stage}
		a.Staged = x.staging.notInForce(version)
		if a.Repair = x.repairs.cover(f.Rung.Do, f.On); a.Repair && a.Staged == "" && !f.Dry && !f.Held && !frozen {
			x.staging.noteRepair(version) // the report leaves while the host listens for others
		}
		done := x.find(f.Rung.Do.Op, false).alreadyDone
		a.GateShut, a.Needless = x.gate.shut(time.Now()), done != nil && done(f.On)
		// A host that is cut off does not even ask: a request is recorded as an action, whose
		// result would be unknown if the agent died while it waits.
		if a.Permitted = x.router.Contact.Holds(); !a.Permitted {
			a.Lacks = "no leader receives the reports of this host"
		}
	}
	if f.Rung.Leased() {
		a.Leased, a.Asking, a.Lacks = x.claims.leased(f)
	}
	return a
}

// act performs a permitted action and returns its output. Copies are changed through their
// supervisors, and the mesh through the leader.
func (x *actions) act(ctx context.Context, o Order) (said string, err error) {
	x.history.setEventID(o.ID, events.ActID(time.Now(), x.self.ID(), uint64(o.ID)))
	if o.Absent {
		return fmt.Sprintf("nothing of %s is on this host", o.On), nil
	}
	if o.Class == reflexes.ClassB {
		if why := x.staging.notInForce(reflexes.Version{Rule: o.Rule, Stage: o.Stage}); why != "" {
			return "", notDoneError{fmt.Errorf("it is not in force on this host any more (%s)", why)}
		}
	}
	if do := x.find(o.Do.Op, o.On.Scope == reflexes.ScopeUnit).do; do != nil {
		said, err = do(ctx, o)
	} else if o.Do.Op != "" { // a step without an operation only emits
		err = fmt.Errorf("this release cannot %s", o.Do.Op)
	}
	if errors.As(err, new(*deniedError)) {
		x.history.takeEventID(o.ID) // no event follows
	}
	x.staging.judgeAct(ctx, o, err)
	return said, err
}

// appOf is the app that a target is, or is a copy of; empty for others.
func appOf(t reflexes.Target) string {
	if t.Scope != reflexes.ScopeCopy && t.Scope != reflexes.ScopeApp {
		return ""
	}
	app, _, _ := strings.Cut(t.Name, "/")
	return app
}

// unfrozen checks the freeze (S8) again: an action may have waited for others on its copy since
// it was permitted.
func unfrozen(f Freeze, app string, revives bool) error {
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
