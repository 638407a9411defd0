package copies

import (
	"cmp"
	"context"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/packages"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/workload"
)

// awaited is an order that waits for its package, its secrets, the address of a reference, its
// host's network, or the apps that it starts after. The previous order stays in force until then,
// so the old version never stops before the new one can start.
type awaited struct {
	order   order
	since   time.Time
	state   packages.State // Why also gives the reason of the other waits
	arrival <-chan struct{}
}

// consider takes an order, or defers it until it can start. An order that starts nothing waits
// for nothing.
func (r *runner) consider(ctx context.Context, o order) time.Time {
	r.viewAge.beginWork()
	arrival, named, fetched := r.m.cfg.Packages.Changed(), r.m.cfg.Services.Changed(), r.m.cfg.Secrets.Changed()
	if o.unfilled != "" {
		o = o.filled(&r.m.cfg)
	}
	st := r.m.cfg.packagesOf(&o)
	starts, waits := o.target.Stopped == "" && o.fault == nil && !r.runs(o), ""
	if r.after.expired = nil; starts {
		// Only a first start waits for other apps: not an update in place, a restart or a finished job.
		last, generation := r.memory.last, o.target.Generation
		first := r.handle == nil && last.Generation != generation && (last.Completed != generation || o.spec.MayEnd)
		waits = cmp.Or(r.after.waits(o, first, r.m.cfg.Services, &r.outbox), o.unfilled, r.net.waits(&o))
	}
	if r.named, r.fetched = nil, nil; waits != "" || o.unfilled != "" {
		r.named, r.fetched = named, fetched
	}
	if starts && (!st.Ready || waits != "") {
		if o.lost {
			st.Why, st.Failed = o.unfilled, true
		} else if st.Ready {
			st.Why = waits
		}
		next := &awaited{order: o, since: time.Now(), state: st, arrival: arrival}
		reported := false
		if a := r.awaited; a != nil && a.order.target.Generation == o.target.Generation {
			next.since, reported = a.since, a.state.Failed
		}
		if r.awaited = next; st.Failed && !reported {
			r.emit(workload.Note{Kind: workload.NoteNeedsHuman, Why: st.Why})
		}
		return r.step(ctx, workload.Tick{})
	}
	r.awaited = nil
	r.takeOrder(o, st)
	if o.unfilled == "" {
		r.checks.beginSmoke(ctx, r.order)
	}
	return r.step(ctx, workload.Want{Target: &o.target})
}

// runs reports whether o's generation already runs, and so has its package.
func (r *runner) runs(o order) bool {
	inst := r.sup.Status().Instance
	return inst != nil && inst.Spec.Generation == o.target.Generation
}

// changed returns a channel that is closed when the package's state may have changed. It
// returns nil if a is nil.
func (a *awaited) changed() <-chan struct{} {
	if a == nil {
		return nil
	}
	return a.arrival
}

// orderOr returns the order that waits, or current if a is nil.
func (a *awaited) orderOr(current order) order {
	if a == nil {
		return current
	}
	return a.order
}

// amend adds the waiting order to a report. While an older order is in force, the report
// describes that one. If the package cannot be fetched, the report shows the new
// generation as failed, although the old one keeps running.
func (a *awaited) amend(rep *CopyReport, older bool, now time.Time) {
	t := a.order.target
	if older && !a.state.Failed {
		if rep.Why == "" {
			rep.Why = "version " + t.Version + " waits: " + a.state.Why
		}
		return
	}
	rep.Generation, rep.Failed, rep.Why = t.Generation, a.state.Failed, a.state.Why
	if a.state.Failed { // the age does not grow during the fetch
		rep.Age = now.Sub(a.since)
	}
	if older {
		return
	}
	rep.Version, rep.Ports, rep.Restarts, rep.Age = t.Version, a.order.ports, 0, 0
	switch {
	case a.state.Failed:
		rep.State, rep.Age = topology.CopyFailed, now.Sub(a.since)
	case a.state.Ready:
		rep.State = topology.CopyPending
	default:
		rep.State = topology.CopyFetching
	}
}

// takeOrder makes o the current order. It sets the package directory now, because the next
// start of a running copy may take the fast path.
func (r *runner) takeOrder(o order, st packages.State) {
	o.spec.Package = st.Dir
	r.order, r.prepared = o, st.Ready && o.fault == nil && o.unfilled == ""
	if r.checks.probes == nil && r.runs(o) && o.unfilled == "" {
		r.checks.makeProbes(r.order)
		r.checks.beginHeld(r.order)
	}
}
