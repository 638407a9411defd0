package copies

import (
	"cmp"
	"context"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/packages"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/workload"
)

// waitingCopyOrder is an assignment whose copy cannot start yet. It may be waiting for a package, a secret, the network, or
// another app. The previous assignment stays in effect meanwhile, so the old version keeps running until the new one can
// start.
type waitingCopyOrder struct {
	order          copyOrder
	since          time.Time
	state          packages.State // state of the package download; its Why field also explains any other wait
	packageChanged <-chan struct{}
}

// acceptOrDeferOrder applies a new assignment, or holds it back until everything that the copy needs to start is available.
// An assignment that requires no start is applied at once. It returns when the supervisor must run next.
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

// runsGenerationOf reports whether the running process already has the assigned generation. If so, its package is already on
// this host.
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

// pendingOrCurrentOrder returns the assignment that is waiting to be applied. If the receiver is nil, it returns the given
// one instead.
func (a *waitingCopyOrder) pendingOrCurrentOrder(current copyOrder) copyOrder {
	if a == nil {
		return current
	}
	return a.order
}

// amendReport adds to a copy's report why its new assignment is waiting. If a previous version is still in effect, the
// report goes on describing that version. But if the new package cannot be fetched, the report shows the new generation as
// failed.
func (a *waitingCopyOrder) amendReport(rep *CopyReport, older bool, now time.Time) {
	t := a.order.target
	if older && !a.state.Failed {
		if rep.Why == "" {
			rep.Why = "version " + t.Version + " waits: " + a.state.Why
		}
		return
	}

	rep.Generation, rep.Failed, rep.Why = t.Generation, a.state.Failed, a.state.Why
	if a.state.Failed { // the failed generation never started, so report its waiting time as its age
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

// setCurrentOrder makes the given assignment the one that the runner follows. It stores the package directory in the spec
// right away, because a fast restart after a crash does not look it up.
func (r *runner) setCurrentOrder(o copyOrder, st packages.State) {
	o.spec.Package = st.Dir
	r.order, r.prepared = o, st.Ready && o.fault == nil && o.unfilled == ""
	if r.checks.probes == nil && r.runsGenerationOf(o) && o.unfilled == "" {
		r.checks.makeProbes(r.order)
		r.checks.beginDeferredProbes(r.order)
	}
}
