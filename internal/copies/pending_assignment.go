package copies

import (
	"cmp"
	"context"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/packages"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// pendingAssignment is an assignment whose copy cannot start yet. It may be waiting for a package, a secret, the network, or
// another app. The previous assignment stays in effect meanwhile, so the old version keeps running until the new one can
// start.
type pendingAssignment struct {
	assignment     copyAssignment
	since          time.Time
	state          packages.State // state of the package download; its Why field also explains any other wait
	packageChanged <-chan struct{}
}

// applyOrDeferAssignment applies a new assignment, or holds it back until everything that the copy needs to start is available.
// An assignment that requires no start is applied at once. It returns when the supervisor must run next.
func (r *runner) applyOrDeferAssignment(ctx context.Context, assigned copyAssignment) time.Time {
	r.stallDetector.markRunnerBusy()
	packageChanged, servicesChanged, secretsChanged := r.m.cfg.Packages.Changed(), r.m.cfg.Services.Changed(), r.m.cfg.Secrets.Changed()
	if assigned.unfilledReason != "" {
		assigned = assigned.withPlaceholdersFilled(&r.m.cfg)
	}
	st := r.m.cfg.packageDownloadState(&assigned)

	starts, waitReason := assigned.target.Stopped == "" && assigned.target.Ended == nil && assigned.invalidErr == nil &&
		!r.runsAssignedGeneration(assigned), ""
	if r.dependencies.expired = nil; starts {
		// Only a first start waits for other apps: not an update in place, a restart or a finished job.
		last, generation := r.store.last, assigned.target.Generation
		first := r.handle == nil && last.Generation != generation && (last.Completed != generation || assigned.spec.MayEnd || assigned.target.Policy.AtBoot)
		waitReason = cmp.Or(r.dependencies.waitReason(assigned, first, r.m.cfg.Services, &r.outbox), assigned.unfilledReason, r.net.waitReason(&assigned))
	}
	if r.servicesChanged, r.secretsChanged = nil, nil; waitReason != "" || assigned.unfilledReason != "" {
		r.servicesChanged, r.secretsChanged = servicesChanged, secretsChanged
	}

	if starts && (!st.Ready || waitReason != "") {
		if assigned.secretLost {
			st.Why, st.Failed = assigned.unfilledReason, true
		} else if st.Ready {
			st.Why = waitReason
		}
		r.reserveUserWhileWaiting(ctx, assigned)
		next := &pendingAssignment{assignment: assigned, since: time.Now(), state: st, packageChanged: packageChanged}
		reported := false
		if a := r.pending; a != nil && a.assignment.target.Generation == assigned.target.Generation {
			next.since, reported = a.since, a.state.Failed
		}
		if r.pending = next; st.Failed && !reported {
			r.emitSupervisorEvent(workload.CopyEvent{Kind: workload.NoteNeedsHuman, Why: st.Why})
		}
		return r.step(ctx, workload.Tick{})
	}

	if a := r.pending; a != nil && a.assignment.target.Generation == assigned.target.Generation {
		r.waited = time.Since(a.since)
	} else if r.assignment.target.Generation != assigned.target.Generation {
		r.waited = 0
	}
	r.pending = nil
	r.setCurrentAssignment(assigned, st)
	if assigned.unfilledReason == "" {
		r.checks.beginSmokeChecks(ctx, r.assignment)
	}
	return r.step(ctx, workload.DesiredStateChanged{Target: &assigned.target})
}

// runsAssignedGeneration reports whether the running process already has the assigned generation. If so, its package is already on
// this host.
func (r *runner) runsAssignedGeneration(assigned copyAssignment) bool {
	inst := r.sup.Status().Instance
	return inst != nil && inst.Spec.Generation == assigned.target.Generation
}

// packageStateChanged returns a channel that is closed when the package's state may have changed. It
// returns nil if a is nil.
func (a *pendingAssignment) packageStateChanged() <-chan struct{} {
	if a == nil {
		return nil
	}
	return a.packageChanged
}

// latestAssignment returns the assignment that is waiting to be applied. If the receiver is nil, it returns the given
// one instead.
func (a *pendingAssignment) latestAssignment(current copyAssignment) copyAssignment {
	if a == nil {
		return current
	}
	return a.assignment
}

// addWaitReasonToReport adds to a copy's report why its new assignment is waiting. If a previous version is still in effect, the
// report goes on describing that version. But if the new package cannot be fetched, the report shows the new generation as
// failed.
func (a *pendingAssignment) addWaitReasonToReport(rep *CopyReport, hasPreviousVersion bool, now time.Time) {
	t := a.assignment.target
	if hasPreviousVersion && !a.state.Failed {
		if rep.Why == "" {
			rep.Why = "version " + t.Version + " waits: " + a.state.Why
		}
		return
	}

	rep.Generation, rep.Failed, rep.Why = t.Generation, a.state.Failed, a.state.Why
	if a.state.Failed { // the failed generation never started, so report its waiting time as its age
		rep.Age = now.Sub(a.since)
	}
	if hasPreviousVersion {
		return
	}

	rep.Version, rep.Ports, rep.Restarts, rep.Age = t.Version, a.assignment.ports, 0, 0
	switch {
	case a.state.Failed:
		rep.State, rep.Age = topology.CopyFailed, now.Sub(a.since)
	case a.state.Ready:
		rep.State = topology.CopyPending
	default:
		rep.State = topology.CopyFetching
	}
}

// setCurrentAssignment makes the given assignment the one that the runner follows. It stores the package directory in the spec
// right away, because a fast restart after a crash does not look it up.
func (r *runner) setCurrentAssignment(assigned copyAssignment, st packages.State) {
	assigned.setPackage(st.Dir)
	r.assignment, r.prepared = assigned, st.Ready && assigned.invalidErr == nil && assigned.unfilledReason == ""
	r.dataWatch.follow(&r.assignment, r.m.cfg.Volumes)
	if r.checks.probes == nil && r.runsAssignedGeneration(assigned) && assigned.unfilledReason == "" {
		r.checks.makeProbes(r.assignment)
		r.checks.beginDeferredProbes(r.assignment)
	}
}
