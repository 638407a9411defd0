package copies

import (
	"cmp"
	"context"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/packages"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/workload"
)

// waitingCopyOrder is an order to run a copy that cannot start yet. It may wait for its package, its secrets, another app's
// address, its host's network, or the apps that it starts after. The previous order stays in force meanwhile, so the old
// version never stops before the new one can start.
type waitingCopyOrder struct {
	order          copyOrder
	since          time.Time
	state          packages.State // state of the package download; its Why field also explains any other wait
	packageChanged <-chan struct{}
}

// acceptOrDeferOrder makes o the runner's current order, or keeps it pending until its copy can start. An order that starts
// nothing is accepted at once. It returns the time of the next step.
func (r *runner) acceptOrDeferOrder(ctx context.Context, o copyOrder) time.Time {
	r.viewAge.beginWork()
	packageChanged, servicesChanged, secretsChanged := r.m.cfg.Packages.Changed(), r.m.cfg.Services.Changed(), r.m.cfg.Secrets.Changed()
	if o.unfilled != "" {
		o = o.withPlaceholdersFilled(&r.m.cfg)
	}
	st := r.m.cfg.packageDownloadState(&o)

	starts, waits := o.target.Stopped == "" && o.fault == nil && !r.runsGenerationOf(o), ""
	if r.dependencies.expired = nil; starts {
		// Only a first start waits for other apps: not an update in place, a restart or a finished job.
		last, generation := r.store.last, o.target.Generation
		first := r.handle == nil && last.Generation != generation && (last.Completed != generation || o.spec.MayEnd)
		waits = cmp.Or(r.dependencies.waitReason(o, first, r.m.cfg.Services, &r.outbox), o.unfilled, r.net.waitReason(&o))
	}
	if r.servicesChanged, r.secretsChanged = nil, nil; waits != "" || o.unfilled != "" {
		r.servicesChanged, r.secretsChanged = servicesChanged, secretsChanged
	}

	if starts && (!st.Ready || waits != "") {
		if o.secretLost {
			st.Why, st.Failed = o.unfilled, true
		} else if st.Ready {
			st.Why = waits
		}
		next := &waitingCopyOrder{order: o, since: time.Now(), state: st, packageChanged: packageChanged}
		reported := false
		if a := r.pending; a != nil && a.order.target.Generation == o.target.Generation {
			next.since, reported = a.since, a.state.Failed
		}
		if r.pending = next; st.Failed && !reported {
			r.emitSupervisorEvent(workload.Note{Kind: workload.NoteNeedsHuman, Why: st.Why})
		}
		return r.step(ctx, workload.Tick{})
	}

	if a := r.pending; a != nil && a.order.target.Generation == o.target.Generation {
		r.waited = time.Since(a.since)
	} else if r.order.target.Generation != o.target.Generation {
		r.waited = 0
	}
	r.pending = nil
	r.setCurrentOrder(o, st)
	if o.unfilled == "" {
		r.checks.beginSmokeChecks(ctx, r.order)
	}
	return r.step(ctx, workload.Want{Target: &o.target})
}

// runsGenerationOf reports whether the running instance has the generation that the order asks for. If so, the order's
// package is already on this host.
func (r *runner) runsGenerationOf(o copyOrder) bool {
	inst := r.sup.Status().Instance
	return inst != nil && inst.Spec.Generation == o.target.Generation
}

// changed returns a channel that is closed when the package's state may have changed. It
// returns nil if a is nil.
func (a *waitingCopyOrder) changed() <-chan struct{} {
	if a == nil {
		return nil
	}
	return a.packageChanged
}

// pendingOrCurrentOrder returns the pending order, or current if none is pending.
func (a *waitingCopyOrder) pendingOrCurrentOrder(current copyOrder) copyOrder {
	if a == nil {
		return current
	}
	return a.order
}

// amendReport adds the pending order to a copy's report. While an older order is in force, the report describes that one. If
// the package cannot be fetched, the report shows the new generation as failed, although the old one keeps running.
func (a *waitingCopyOrder) amendReport(rep *CopyReport, older bool, now time.Time) {
	t := a.order.target
	if older && !a.state.Failed {
		if rep.Why == "" {
			rep.Why = "version " + t.Version + " waits: " + a.state.Why
		}
		return
	}

	rep.Generation, rep.Failed, rep.Why = t.Generation, a.state.Failed, a.state.Why
	if a.state.Failed { // only a failed fetch adds its waiting time to the copy's age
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

// setCurrentOrder makes o the current order. It sets the package directory at once, because the copy's next start may be a
// fast restart, which skips that preparation.
func (r *runner) setCurrentOrder(o copyOrder, st packages.State) {
	o.spec.Package = st.Dir
	r.order, r.prepared = o, st.Ready && o.fault == nil && o.unfilled == ""
	if r.checks.probes == nil && r.runsGenerationOf(o) && o.unfilled == "" {
		r.checks.makeProbes(r.order)
		r.checks.beginDeferredProbes(r.order)
	}
}
