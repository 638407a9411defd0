package copies

import (
	"context"
	"errors"
	"time"

	"github.com/ganglion-mesh/ganglion/workload"
)

// start starts the copy through the driver. A fast restart (a.Fast) skips the preparation that is known to be done.
func (r *runner) start(ctx context.Context, a workload.Start) workload.Input {
	if !a.Fast || !r.prepared {
		r.outbox.flush()
		r.publish()
		if fail := r.checkPreconditions(); fail != nil {
			return *fail
		}
		if r.scratch != nil {
			r.confineScratchCopy()
		} else if err := r.m.cfg.Clear(ctx, r.id.Owner(), r.order.created); err != nil {
			return workload.StartFailed{Kind: workload.FailedNow, Why: err.Error()}
		}
	}

	if r.scratch == nil && (!a.Fast || r.dataInPlace != r.order.data.ID) {
		if err := r.m.cfg.Data(ctx, r.id.Owner(), r.order.data); err != nil {
			return startFailed(err)
		}
		r.dataInPlace = r.order.data.ID
		r.checkForPendingDump()
		if r.flushedGeneration != r.order.spec.Generation && !a.Fast {
			r.flushedGeneration = r.order.spec.Generation
			r.flushData()
		}
	}
	if r.load.pending {
		if err := r.prepareDumpLoad(); err != nil {
			return startFailed(err)
		}
	}

	if fail := r.net.ensureNetwork(&r.order, a.Fast); fail != nil {
		return *fail
	}
	if err := r.seedVolumes(ctx, a.Fast); err != nil {
		return startFailed(err)
	}
	binds, err := r.collectBindMounts(ctx, a.Fast)
	if err != nil {
		return startFailed(err)
	}

	spec := r.net.applyTo(r.order.spec)
	spec.Binds, r.checks.binds, r.lenders = binds, binds, r.order.ownersOfWritableVolumes()
	if a.Clean && spec.Container != nil {
		spec.Container = new(*spec.Container)
		spec.Container.Clean = true
	}
	if err := r.secrets.write(ctx, spec, a.Fast); err != nil {
		return startFailed(err)
	}

	if r.order.singleton {
		if spec.Lease = r.lease.acquire(r.order.target.Policy.Stop); spec.Lease == nil {
			return workload.StartFailed{Kind: workload.FailedWaiting, Why: reasonLeaseNotRenewed}
		}
		token := spec.Lease.Token
		spec.Renewed = func() time.Duration { return r.lease.latestDeadline(token) }
	}
	if r.order.app.Restart.Never {
		if err := r.store.recordGenerationStart(spec.Generation); err != nil {
			return workload.StartFailed{Kind: workload.FailedWaiting, Why: "record the start of a job that must not run twice: " + err.Error()}
		}
	}

	h, err := r.m.cfg.Driver.Start(ctx, spec, a.N)
	if err != nil {
		r.lease.trackInstance(nil)
		if spec.Lease != nil && !r.lease.isLive(spec.Lease) { // the lease ran out, which is not the copy's failure
			r.m.log.Debug("start", "copy", r.id.String(), "error", err)
			return workload.StartFailed{Kind: workload.FailedWaiting, Why: reasonLeaseNotRenewed}
		}
		r.m.log.Warn("start", "copy", r.id.String(), "error", err)
		return startFailed(err)
	}

	r.lease.trackInstance(h)
	if leased, kept := h.(workload.Leased); kept {
		r.lease.forwardMissedLeaseRenewal(ctx, leased)
	} else if r.order.singleton {
		return r.stopUnfencedSingleton(ctx, h)
	}
	r.handle, r.exits, r.heldPorts = h, h.Exited(), r.order.ports
	r.keeper = keeperProcessFreezeState{known: true}
	r.checks.resetForNewInstance(ctx)
	r.checks.makeProbes(r.order)
	return workload.Started{Instance: h.Instance()}
}

func startFailed(err error) workload.StartFailed {
	var bad *workload.StartError
	if errors.As(err, &bad) {
		return workload.StartFailed{Kind: workload.FailedForGood, Why: bad.Err.Error()}
	}
	return workload.StartFailed{Kind: workload.FailedNow, Why: err.Error()}
}

// checkPreconditions verifies that the assignment is valid, the package has arrived and the ports are free. That gives a
// clearer error than a failed start would.
func (r *runner) checkPreconditions() *workload.StartFailed {
	o := &r.order
	if o.fault != nil {
		return &workload.StartFailed{Kind: workload.FailedForGood, Why: o.fault.Error()}
	}
	if o.unfilled != "" {
		return &workload.StartFailed{Kind: workload.FailedWaiting, Why: o.unfilled}
	}
	if why := o.dataWaitReason(); why != "" {
		return &workload.StartFailed{Kind: workload.FailedWaiting, Why: why}
	}
	st := r.m.cfg.packageDownloadState(o)
	switch {
	case st.Failed:
		return &workload.StartFailed{Kind: workload.FailedForGood, Why: st.Why}
	case !st.Ready: // the package was removed after it had arrived
		return &workload.StartFailed{Kind: workload.FailedWaiting, Why: st.Why}
	}
	o.spec.Package, r.prepared = st.Dir, true
	if !o.app.Run.HostNetwork() || r.id.IsOneOff() {
		return nil
	}
	return r.checkPortsFree(o)
}
