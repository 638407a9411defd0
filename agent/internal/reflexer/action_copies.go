package reflexer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// readyTimeout is how long an action on several copies of an app waits for one copy to stop, or to become ready after its
// restart.
const readyTimeout = 30 * time.Second

// localCopyActions acts on the copies of this host.
type localCopyActions struct {
	self      *mesh.Self
	copies    Copies
	freeze    FreezeStateSource
	history   *copyHistory
	budget    *disruptionBudget
	throttles *throttles
	requests  *leaderRequests
}

// copyAction performs an action on one copy. It must call precheck just before it changes anything, and stop if that fails.
type copyAction func(ctx context.Context, id workload.CopyID, o ApprovedAction, precheck func() error) error

// forEachCopy adapts an action on a single copy, so that it can also be aimed at a whole app. It then runs on each of the
// app's local copies.
func (c *localCopyActions) forEachCopy(do copyAction) func(context.Context, ApprovedAction) (string, error) {
	return func(ctx context.Context, o ApprovedAction) (string, error) { return c.actOnCopies(ctx, o, do) }
}

// actOnCopies applies an action to the targeted copies on this host, one after another, through their supervisors. It begins
// with unready copies, and disrupts a ready copy only within the disruption budget.
func (c *localCopyActions) actOnCopies(ctx context.Context, o ApprovedAction, do copyAction) (output string, err error) {
	ids := unreadyFirst(c.copies, localCopiesOf(c.copies, o.On))
	if len(ids) == 0 {
		return "", fmt.Errorf("nothing of %s is on this host", o.On)
	}

	for i, id := range ids {
		err := c.actOnCopy(ctx, id, o, do)
		if err == nil && o.Do.Op == "restart" && i < len(ids)-1 {
			err = c.awaitReady(ctx, id)
		}
		switch {
		case err != nil && i > 0 && errors.Is(err, ErrNotDone):
			// Report a partial success. ErrNotDone would claim that nothing happened, but earlier iterations have already
			// acted on other copies.
			return fmt.Sprintf("%s is left as it is: %s", id, err), nil
		case err != nil:
			return "", fmt.Errorf("%s %s: %w", o.Do.Op, id, err)
		}
	}
	return "", nil
}

// actOnCopy applies an action to one copy. If the action would stop the copy, it must fit into the app's disruption budget.
// For an app with update.min_ready, the leader must also agree.
func (c *localCopyActions) actOnCopy(ctx context.Context, id workload.CopyID, o ApprovedAction, do copyAction) error {
	var permitted time.Time
	if stopsProcesses(o.Do.Op, o.Revives) {
		if err := c.budget.acquire(ctx, id); err != nil {
			return err
		}
		defer c.budget.release(id)
		if c.requests.hasMinReady(id.App) && localReadiness(c.copies)[id] {
			if err := c.requests.permitCopyStop(ctx, o, id); err != nil {
				return err
			}
			permitted = time.Now()
		}
	}

	c.history.beginAction(id.String(), o.ID, o.Do.Op, stripVersionSuffixes(o.Chain))
	defer func() { c.history.endAction(id.String(), o.ID, c.self.Uptime()) }()

	precheck := func() error {
		if !permitted.IsZero() && time.Since(permitted) > time.Second { // the leader allows for at most one second between its permit and the stop
			return actionSkippedError{errPermitExpired}
		}
		return checkNotFrozen(c.freeze, id.App, o.Revives)
	}
	return do(ctx, id, o, precheck)
}

func (c *localCopyActions) restart(ctx context.Context, id workload.CopyID, o ApprovedAction, precheck func() error) error {
	return c.copies.Restart(ctx, id, fmt.Sprintf("restarted by reflex %s (act %d)", o.Rule, o.ID), o.Revives, precheck)
}

func (c *localCopyActions) stop(ctx context.Context, id workload.CopyID, o ApprovedAction, precheck func() error) error {
	if err := precheck(); err != nil {
		return err
	}
	if err := c.copies.StopByRule(id, baseRuleName(o.Rule)); err != nil {
		return err
	}
	c.awaitReportedReadiness(ctx, id, false) // the stop counts as done even if the wait times out
	return nil
}

// appsStoppedOnExit returns the argument of Copies.SetExitRules.
func appsStoppedOnExit(rules []*reflexes.Rule) func(app string) bool {
	rules = slices.DeleteFunc(slices.Clone(rules), func(r *reflexes.Rule) bool { return !r.StopsExitedCopies() })
	if len(rules) == 0 {
		return nil
	}
	return func(app string) bool {
		return slices.ContainsFunc(rules, func(r *reflexes.Rule) bool { return r.IsAboutCopiesOf(app) })
	}
}

func (c *localCopyActions) signal(ctx context.Context, id workload.CopyID, o ApprovedAction, precheck func() error) error {
	sig, err := workload.ParseSignal(o.Do.Args["signal"])
	if err != nil {
		return err
	}
	return c.copies.Signal(ctx, id, sig, precheck)
}

func (c *localCopyActions) throttle(ctx context.Context, id workload.CopyID, o ApprovedAction, precheck func() error) error {
	if err := precheck(); err != nil {
		return err
	}
	return c.throttles.throttleCopy(ctx, id, o)
}

func (c *localCopyActions) checkThrottleSupported(_ *reflexes.Rule, step *reflexes.Rung) error {
	return checkThrottle(step.Do, c.copies.CanThrottle)
}

// awaitReady waits until a restarted copy is ready, so that the next copy is not restarted too early.
func (c *localCopyActions) awaitReady(ctx context.Context, id workload.CopyID) error {
	if !c.awaitReportedReadiness(ctx, id, true) {
		return errors.New("it runs again but is not ready; the other copies are left as they are")
	}
	return nil
}

// awaitReportedReadiness waits until a copy has become ready or unready, as requested. It returns false if that does not
// happen within readyTimeout.
func (c *localCopyActions) awaitReportedReadiness(ctx context.Context, id workload.CopyID, wantReady bool) bool {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	for {
		changed := c.copies.Changed()
		if localReadiness(c.copies)[id] == wantReady {
			return true
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return false
		}
	}
}

// localCopiesOf lists the copies of this host that t selects.
func localCopiesOf(c Copies, t reflexes.Target) (out []workload.CopyID) {
	for _, id := range c.Of(appOf(t)) {
		if t.Scope == reflexes.ScopeApp || t.Name == id.String() {
			out = append(out, id)
		}
	}
	return out
}

// localReadiness returns the readiness of each copy on this host.
func localReadiness(c Copies) map[workload.CopyID]bool {
	ready := map[workload.CopyID]bool{}
	for _, r := range c.Reports() {
		ready[r.ID] = r.Ready && !r.Exited
	}
	return ready
}

// unreadyFirst sorts unready copies first: acting on them disrupts nothing.
func unreadyFirst(c Copies, ids []workload.CopyID) []workload.CopyID {
	ready := localReadiness(c)
	slices.SortStableFunc(ids, func(a, b workload.CopyID) int {
		switch {
		case ready[a] == ready[b]:
			return 0
		case ready[a]:
			return 1
		}
		return -1
	})
	return ids
}
