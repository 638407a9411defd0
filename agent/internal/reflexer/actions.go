package reflexer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// action is one operation that a rule can order.
type action struct {
	// check is an optional precondition. It returns an error if this host is unable or not allowed to perform the given step
	// of a rule.
	check func(*reflexes.Rule, *reflexes.Rung) error
	// do performs the action and returns its output.
	do func(context.Context, ApprovedAction) (output string, err error)
	// alreadyDone reports whether the action's goal is already met, so that no budget token is spent. It may be nil.
	alreadyDone func(on reflexes.Target) bool
}

// actionKey identifies an action in the table. Some operations exist twice: for copies and for systemd units.
type actionKey struct {
	op     string
	onUnit bool
}

// actionTable maps each action name to its implementation. Four actions are handled elsewhere: outcomeRecorder implements
// "emit" and "webhook", the rule engine's loop implements "cordon", and the engine itself "mute".
func actionTable(c *localCopyActions, u *systemdUnitActions, h *hookRunner, a *addressClaims, l *leaderRequests) map[actionKey]action {
	return map[actionKey]action{
		{op: "restart"}:  {do: c.forEachCopy(c.restart)},
		{op: "stop"}:     {do: c.forEachCopy(c.stop)},
		{op: "signal"}:   {do: c.forEachCopy(c.signal)},
		{op: "throttle"}: {check: c.checkThrottleSupported, do: c.forEachCopy(c.throttle)},

		{op: "restart", onUnit: true}:  {check: u.checkStepAllowed, do: u.withAuthorization(restartUnit)},
		{op: "stop", onUnit: true}:     {check: u.checkStepAllowed, do: u.withAuthorization(stopUnit)},
		{op: "signal", onUnit: true}:   {check: u.checkStepAllowed, do: u.withAuthorization(signalUnit)},
		{op: "throttle", onUnit: true}: {check: u.checkThrottleSupported, do: u.withAuthorization(u.throttle)},

		{op: "run"}:        {check: h.checkStepAllowed, do: h.run},
		{op: "claim"}:      {check: a.checkStepAllowed, do: a.claim},
		{op: "evict"}:      {do: l.requestEviction, alreadyDone: l.isEvicted},
		{op: "drain_self"}: {do: l.requestHostDrain, alreadyDone: l.isDraining},
	}
}

// actionRunner runs the safety checks for a rule that has triggered, and performs the rule's action.
type actionRunner struct {
	self     *mesh.Self
	copies   Copies
	turns    *crossHostCoordinator
	consents consents
	requests *leaderRequests
	freeze   FreezeStateSource
	history  *copyHistory
	stages   *stageTracker
	gate     *massFailureGate
	budget   *disruptionBudget
	claims   *addressClaims
	units    *systemdUnitActions

	incidents *peerIncidents
	router    *mesh.Router
	table     map[actionKey]action
}

// find returns the action for an operation. With onUnit it prefers the variant for systemd units, if there is one.
func (ar *actionRunner) find(op string, onUnit bool) action {
	if a, ok := ar.table[actionKey{op, onUnit}]; ok {
		return a
	}
	return ar.table[actionKey{op: op}]
}

// checkRule returns why this host cannot perform every step of a rule, or nil.
func (ar *actionRunner) checkRule(r *reflexes.Rule) error {
	for i := range r.Rungs {
		for _, step := range r.Rungs[i].Parts() {
			if check := ar.find(step.Do.Op, r.SystemdUnitOfStep(step) != "").check; check != nil {
				if err := check(r, step); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// collectSafetyChecks gathers what the rule engine needs to decide whether a triggered rule may act. Examples are whether the mesh
// is frozen, whether the app can spare a copy, and whether the leader is reachable.
func (ar *actionRunner) collectSafetyChecks(f reflexes.Firing) reflexes.SafeguardInputs {
	app := appOf(f.On)
	if f.Rung.Leased() {
		app = appOf(f.Target)
	}
	frozen, hard := ar.freeze.FreezeState().IsAppFrozen(app)
	a := reflexes.SafeguardInputs{Frozen: frozen, Hard: hard}
	if f.Once {
		if a.NotHere = ar.incidents.whyNotHere(f.Rule, f.Target.Name, slices.ContainsFunc(f.Facts, saysPeerFailed)); a.NotHere != reflexes.ReasonNone {
			return a
		}
	}
	if f.Class == reflexes.ClassTell || f.Rung.RestartsExitedCopy() {
		return a // the checks below do not apply to notifications, or to restarting an exited copy
	}

	// A rule's own target is always on this host. If the action is aimed at another app, that app may have no copy here.
	if f.On != f.Target && appOf(f.On) != "" && len(localCopiesOf(ar.copies, f.On)) == 0 {
		a.Absent = true
		return a
	}
	if !frozen {
		a.Scarce, a.Listening = ar.budget.checkAction(f)
	}
	ar.turns.addOtherHostsProgress(f, &a)

	if f.Class == reflexes.ClassB {
		version := reflexes.Version{Rule: f.Rule, Stage: f.Stage}
		a.Staged = ar.stages.whyNotInForce(version)
		a.FewHosts = f.LocalRepair && hasFewHosts(f.Rule, ar.self.Name, ar.turns.pool.Members())
		if a.Repair = ar.consents.isRepairStep(f); a.Repair && a.Staged == "" && !f.Dry && !f.Held && !frozen {
			// Tell the leader now that this rule version is about to act. Hosts take turns to act on one rule, and the
			// report can travel during that wait.
			ar.stages.reportLeaderlessAction(version)
		}
		done := ar.find(f.Rung.Do.Op, false).alreadyDone
		a.GateShut, a.Needless = ar.gate.blocksMeshWideActions(time.Now()), done != nil && done(f.On)
		// Without contact to the leader, deny the action here and do not attempt it. An attempt is logged to disk before it
		// asks for the leader's permission. A crash during that futile wait would leave an action with an unknown result.
		if a.Permitted = ar.router.Contact.IsRecent(); !a.Permitted {
			a.Lacks = "no leader receives the reports of this host"
		}
	}
	if f.Rung.Leased() {
		a.Leased, a.Asking, a.Lacks = ar.claims.leaseState(f)
	}
	return a
}

// perform performs a permitted action and returns its output. Copies are changed through their
// supervisors, and the mesh through the leader.
func (ar *actionRunner) perform(ctx context.Context, o ApprovedAction) (output string, err error) {
	ar.history.setEventID(o.ID, eventlog.ActID(time.Now(), ar.self.ID(), uint64(o.ID)))
	if o.Absent {
		return fmt.Sprintf("nothing of %s is on this host", o.On), nil
	}
	if o.Class == reflexes.ClassB {
		if why := ar.stages.whyNotInForce(reflexes.Version{Rule: o.Rule, Stage: o.Stage}); why != "" {
			return "", actionSkippedError{fmt.Errorf("it is not in force on this host any more (%s)", why)}
		}
	}

	// A host may allow only some of the units that a pattern matches. The others must not spend the rule's limit.
	if err := ar.units.checkActions(append([]reflexes.StepAction{{Do: o.Do, On: o.On}}, o.Sequence...), o.LocalRepair); err != nil {
		return "", actionSkippedError{err}
	}

	performStep := ar.performOne
	if o.Sequence != nil {
		performStep = ar.performSequence
	}
	if o.Once {
		output, err = ar.incidents.performOnce(ctx, o, performStep)
	} else {
		output, err = performStep(ctx, o)
	}

	if errors.As(err, new(*permitDeniedError)) {
		ar.history.takeEventID(o.ID) // drop the reserved event ID, because a denied action emits no event
	}
	return output, err
}

func (ar *actionRunner) performOne(ctx context.Context, o ApprovedAction) (output string, err error) {
	if do := ar.find(o.Do.Op, o.On.Scope == reflexes.ScopeUnit).do; do != nil {
		return do(ctx, o)
	}
	if o.Do.Op != "" { // an empty Op is valid: such a step only emits events
		return "", fmt.Errorf("this release cannot %s", o.Do.Op)
	}
	return "", nil
}

// performSequence performs the actions of a nested list in order, under one permit. An action that fails does not stop the
// others: a service that cannot dump its state needs its restart all the more.
func (ar *actionRunner) performSequence(ctx context.Context, o ApprovedAction) (output string, err error) {
	if o.Class == reflexes.ClassB {
		if err := ar.requests.permitActionOnThisHost(ctx, o); err != nil {
			return "", err
		}
		o.hasPermit = true
	}

	var outputs, failures []string
	for i, action := range o.Sequence {
		o.Do, o.On = action.Do, action.On
		output, err := ar.performOne(ctx, o)
		switch {
		case err != nil && (ctx.Err() != nil || i == 0 && errors.Is(err, ErrNotDone)):
			return "", err
		case err != nil:
			failures = append(failures, err.Error()) // as text, because the step has begun and must count against the limits
		case output != "":
			outputs = append(outputs, output)
		}
	}

	if failures != nil {
		return "", errors.New(strings.Join(failures, "; "))
	}
	return strings.Join(outputs, "\n"), nil
}

// appOf returns the name of the app for a target that is an app or a copy, and "" for other targets.
func appOf(t reflexes.Target) string {
	if t.Scope != reflexes.ScopeCopy && t.Scope != reflexes.ScopeApp {
		return ""
	}
	app, _, _ := strings.Cut(t.Name, "/")
	return app
}

// checkNotFrozen returns a actionSkippedError if "ganglion freeze" forbids automatic actions on the app. Call it just before
// acting, because a freeze may have begun while the action was queued. Restarting an exited copy is forbidden only by a hard
// freeze.
func checkNotFrozen(f FreezeStateSource, app string, restartsExitedCopy bool) error {
	if frozen, hard := f.FreezeState().IsAppFrozen(app); frozen && (hard || !restartsExitedCopy) {
		return actionSkippedError{errors.New("frozen meanwhile")}
	}
	return nil
}

// actionSkippedError means that an action was held back, which does not count against its rule. It
// matches ErrNotDone.
type actionSkippedError struct{ error }

// Is reports whether target is ErrNotDone.
func (e actionSkippedError) Is(target error) bool { return target == ErrNotDone }

// Unwrap returns the reason.
func (e actionSkippedError) Unwrap() error { return e.error }
