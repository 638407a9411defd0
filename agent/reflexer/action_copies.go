package reflexer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/reflexes"
	"github.com/ganglion-mesh/ganglion/workload"
)

// readyPatience is how long an action on several copies of an app waits for one to be ready
// after its restart, or to stop, before it goes on to the next.
const readyPatience = 30 * time.Second

// copyActions acts on the copies of this host.
type copyActions struct {
	self      *mesh.Self
	copies    Copies
	freeze    Freeze
	history   *copyHistory
	budget    *disruptionBudget
	throttles *throttles
	requests  *leaderRequests
}

// copyAction acts on one copy. It calls may just before it changes anything.
type copyAction func(ctx context.Context, id workload.CopyID, o Order, may func() error) error

// each applies do to every copy that an order means.
func (c *copyActions) each(do copyAction) func(context.Context, Order) (string, error) {
	return func(ctx context.Context, o Order) (string, error) { return c.actOnCopies(ctx, o, do) }
}

// actOnCopies acts on copies, always through their supervisors. It takes unready copies first,
// and a ready one only within the disruption budget.
func (c *copyActions) actOnCopies(ctx context.Context, o Order, do copyAction) (said string, err error) {
	ids := unreadyFirst(c.copies, onHere(c.copies, o.On))
	if len(ids) == 0 {
		return "", fmt.Errorf("nothing of %s is on this host", o.On)
	}
	for i, id := range ids {
		err := c.actOn(ctx, id, o, do)
		if err == nil && o.Do.Op == "restart" && i < len(ids)-1 {
			err = c.awaitReady(ctx, id)
		}
		switch {
		case err != nil && i > 0 && errors.Is(err, ErrNotDone):
			return fmt.Sprintf("%s is left as it is: %s", id, err), nil // the earlier copies stay changed
		case err != nil:
			return "", fmt.Errorf("%s %s: %w", o.Do.Op, id, err)
		}
	}
	return "", nil
}

func (c *copyActions) actOn(ctx context.Context, id workload.CopyID, o Order, do copyAction) error {
	var permitted time.Time
	if takes(o.Do.Op, o.Revives) {
		if err := c.budget.acquire(ctx, id); err != nil {
			return err
		}
		defer c.budget.release(id)
		if c.requests.hasMinReady(id.App) && readyHere(c.copies)[id] {
			if err := c.requests.permitTake(ctx, o, id); err != nil {
				return err
			}
			permitted = time.Now()
		}
	}
	c.history.begin(id.String(), o.ID, o.Do.Op, plainChain(o.Chain))
	defer func() { c.history.end(id.String(), o.ID, c.self.Uptime()) }()
	may := func() error {
		if !permitted.IsZero() && time.Since(permitted) > time.Second { // the leader allows for this much
			return notDoneError{errPermitExpired}
		}
		return unfrozen(c.freeze, id.App, o.Revives)
	}
	return do(ctx, id, o, may)
}

func (c *copyActions) restart(ctx context.Context, id workload.CopyID, o Order, may func() error) error {
	return c.copies.Restart(ctx, id, fmt.Sprintf("restarted by reflex %s (act %d)", o.Rule, o.ID), o.Revives, may)
}

func (c *copyActions) stop(ctx context.Context, id workload.CopyID, _ Order, may func() error) error {
	if err := may(); err != nil {
		return err
	}
	if err := c.copies.StopLocal(id); err != nil {
		return err
	}
	c.awaitReport(ctx, id, false) // the stop stands, however long it takes
	return nil
}

func (c *copyActions) signal(ctx context.Context, id workload.CopyID, o Order, may func() error) error {
	sig, err := workload.ParseSignal(o.Do.Args["signal"])
	if err != nil {
		return err
	}
	return c.copies.Signal(ctx, id, sig, may)
}

func (c *copyActions) throttle(ctx context.Context, id workload.CopyID, o Order, may func() error) error {
	if err := may(); err != nil {
		return err
	}
	return c.throttles.begin(ctx, id, o)
}

func (c *copyActions) checkThrottle(_ *reflexes.Rule, step *reflexes.Rung) error {
	return checkThrottle(step.Do, c.copies.CanThrottle)
}

// awaitReady waits until a copy is ready, so that the next is not restarted
// before.
func (c *copyActions) awaitReady(ctx context.Context, id workload.CopyID) error {
	if !c.awaitReport(ctx, id, true) {
		return errors.New("it runs again but is not ready; the other copies are left as they are")
	}
	return nil
}

// awaitReport waits until a copy is reported as ready, or as not ready, for readyPatience
// at most. It reports whether it was.
func (c *copyActions) awaitReport(ctx context.Context, id workload.CopyID, ready bool) bool {
	ctx, cancel := context.WithTimeout(ctx, readyPatience)
	defer cancel()
	for {
		changed := c.copies.Changed()
		if readyHere(c.copies)[id] == ready {
			return true
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return false
		}
	}
}

// onHere lists the copies of this host that t selects.
func onHere(c Copies, t reflexes.Target) (out []workload.CopyID) {
	for _, id := range c.Of(appOf(t)) {
		if t.Scope == reflexes.ScopeApp || t.Name == id.String() {
			out = append(out, id)
		}
	}
	return out
}

// readyHere returns the readiness of each copy on this host.
func readyHere(c Copies) map[workload.CopyID]bool {
	ready := map[workload.CopyID]bool{}
	for _, r := range c.Reports() {
		ready[r.ID] = r.Ready
	}
	return ready
}

// unreadyFirst sorts unready copies first: acting on them disrupts nothing.
func unreadyFirst(c Copies, ids []workload.CopyID) []workload.CopyID {
	ready := readyHere(c)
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
