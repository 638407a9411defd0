package copies

import (
	"context"
	"errors"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// start starts the copy through the driver. A fast restart (a.Fast) skips the preparation that is known to be done.
func (r *runner) start(ctx context.Context, a workload.Start) workload.Input {
	// This check comes first, because any access to a dead file server may block.
	if entries := r.assignment.app.WaitFor; len(entries) > 0 && r.m.cfg.DescribeHostWait != nil {
		if why := r.m.cfg.DescribeHostWait(ctx, entries); why != "" {
			return workload.StartFailed{Kind: workload.FailedWaiting, Why: why}
		}
	}

	checksAll := !a.Fast || !r.prepared
	if checksAll {
		r.outbox.flush()
		r.publish()
		if fail := r.checkPreconditions(); fail != nil {
			return *fail
		}
	}
	if err := r.scratch.prepareStart(&r.assignment, a.Clean); err != nil {
		return startFailed(err)
	}
	if checksAll {
		if r.proof != nil {
			r.sandboxProof()
		} else if err := r.m.cfg.Clear(ctx, r.id.ParentCopy(), r.assignment.created); err != nil {
			return workload.StartFailed{Kind: workload.FailedNow, Why: err.Error()}
		}
	}

	if r.proof == nil && (!a.Fast || r.dataInPlace != r.assignment.data.ID) {
		if err := r.m.cfg.Data(ctx, r.id.ParentCopy(), r.assignment.data); err != nil {
			return startFailed(err)
		}
		r.dataInPlace = r.assignment.data.ID
		r.checkForBackupToLoad()
		if r.flushedGeneration != r.assignment.spec.Generation && !a.Fast {
			r.flushedGeneration = r.assignment.spec.Generation
			r.flushData()
		}
	}
	if err := r.dataWatch.verify(&r.assignment); err != nil {
		return startFailed(err)
	}
	if r.dumpLoad.pending {
		if err := r.prepareDumpLoad(); err != nil {
			return startFailed(err)
		}
	}

	if fail := r.net.ensureNetwork(&r.assignment, a.Fast); fail != nil {
		return *fail
	}
	if err := r.seedVolumes(ctx, a.Fast); err != nil {
		return startFailed(err)
	}
	binds, err := r.collectBindMounts(ctx, a.Fast)
	if err != nil {
		return startFailed(err)
	}
	if err := r.openPackage(ctx); err != nil {
		return startFailed(err)
	}

	r.dataWatch.beginWatching(&r.assignment, r.m.cfg.Volumes)

	spec := r.net.applyTo(r.assignment.spec)
	spec.Binds, r.checks.binds, r.sharedVolumeOwners = binds, binds, r.assignment.ownersOfWritableVolumes()
	if r.scratch.fresh && spec.Container != nil {
		spec.Container = new(*spec.Container)
		spec.Container.Clean = true
	}
	if err := r.secrets.write(ctx, spec, a.Fast); err != nil {
		return startFailed(err)
	}

	if r.assignment.singleton {
		if spec.Lease = r.lease.acquire(r.assignment.target.Policy.Stop); spec.Lease == nil {
			return workload.StartFailed{Kind: workload.FailedWaiting, Why: reasonLeaseNotRenewed}
		}
		token := spec.Lease.Token
		spec.Renewed = func() time.Duration { return r.lease.latestDeadline(token) }
	}
	if r.assignment.app.Restart.Never {
		if err := r.store.recordGenerationStart(spec.Generation); err != nil {
			return workload.StartFailed{Kind: workload.FailedWaiting, Why: "record the start of a copy that must not run twice: " + err.Error()}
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

	r.scratch.fresh = false
	r.lease.trackInstance(h)
	if leased, kept := h.(workload.Leased); kept {
		r.lease.forwardMissedLeaseRenewal(ctx, leased)
	} else if r.assignment.singleton {
		return r.stopUnfencedSingleton(ctx, h)
	}
	r.handle, r.exits, r.heldPorts = h, h.Exited(), r.assignment.ports
	r.restartFreeze = restartFreezeState{known: true}
	r.checks.resetForNewInstance(ctx)
	r.checks.makeProbes(r.assignment)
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
	assigned := &r.assignment
	if assigned.invalidErr != nil {
		return &workload.StartFailed{Kind: workload.FailedForGood, Why: assigned.invalidErr.Error()}
	}
	if assigned.unfilledReason != "" {
		return &workload.StartFailed{Kind: workload.FailedWaiting, Why: assigned.unfilledReason}
	}
	if why := assigned.dataWaitReason(); why != "" {
		return &workload.StartFailed{Kind: workload.FailedWaiting, Why: why}
	}
	st := r.m.cfg.packageDownloadState(assigned)
	switch {
	case st.Failed:
		return &workload.StartFailed{Kind: workload.FailedForGood, Why: st.Why}
	case !st.Ready: // the package was removed after it had arrived
		return &workload.StartFailed{Kind: workload.FailedWaiting, Why: st.Why}
	}
	assigned.setPackage(st.Dir)
	r.prepared = true
	if !assigned.app.Run.HostNetwork() || r.id.IsOneOff() {
		return nil
	}
	return r.checkPortsFree(assigned)
}
