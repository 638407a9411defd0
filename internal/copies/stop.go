package copies

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/spec"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

const (
	// exitGrace is how long a runner waits for the exit status of a stopped copy.
	exitGrace = time.Second
	// The leader takes a copy out of load balancing before updating it, but puts it back if the update does not begin soon.
	// maxWithdrawnWait is how long an update may be delayed before the host must assume that this has happened. It is one
	// second shorter than the leader's timeout.
	maxWithdrawnWait = 2 * time.Second
)

// stop stops the copy through the driver and waits for it, when the supervisor asks for
// that. It blocks only this copy's runner. Manager.Fence kills singletons directly.
func (r *runner) stop(ctx context.Context, a workload.Stop) workload.Input {
	wasServing := r.published.st.Ready || r.published.unchecked // no lock is needed: only this goroutine writes the published state
	r.outbox.flush()
	r.publish()
	r.checks.endInstance()
	r.dumpLoad.stop()
	if r.handle == nil {
		return workload.StopEnded{}
	}

	// The copy is now reported as not ready. Other hosts need a moment to stop sending to it.
	if wasServing && !r.awaitStopDelay(ctx) {
		return workload.StopEnded{Err: ctx.Err()}
	}

	begun := time.Now()
	if err := r.handle.Stop(ctx, a.Rule.Signal, a.Rule.Grace); err != nil {
		r.m.log.Warn("stop", "copy", r.id.String(), "error", err)
		return workload.StopEnded{Err: err}
	}

	r.stopDuration = time.Since(begun)
	exit := awaitFinalExitStatus(r.exits)
	r.handle, r.exits, r.heldPorts, r.exitRecordKept = nil, nil, nil, true
	r.lease.trackInstance(nil)
	r.flushData()
	r.finishDumpLoad()
	r.dataWatch.compare()
	return workload.StopEnded{Exit: exit}
}

// awaitStopDelay gives other hosts time (stop.delay) to stop sending traffic to the copy. Time that the copy has already
// spent out of load balancing is deducted. The leader may report that time late, so the wait is recalculated on each update.
// It returns false if ctx ends first.
func (r *runner) awaitStopDelay(ctx context.Context) bool {
	services, end := r.m.cfg.Services, time.Now().Add(spec.StopDelay(r.assignment.app).Std())
	var passed time.Duration
	for {
		changed := services.Changed()
		if before := services.Withdrawn(r.id, r.assignment.target.Generation); before > 0 && r.waited <= maxWithdrawnWait {
			passed = before + r.waited
		}
		left := time.Until(end) - passed
		if left <= 0 {
			return true
		}
		select {
		case <-ctx.Done():
			return false
		case <-changed:
		case <-time.After(left):
		}
	}
}

// flushData syncs to disk all volumes that the copy can write to, including those of other apps. It is called before a stop
// or a job's completion is reported. It is also called before the first start, because a user may have just copied files in.
// A restart after a crash skips it.
func (r *runner) flushData() {
	if r.m.cfg.Flush == nil || r.proof != nil {
		return
	}
	ids := r.sharedVolumeOwners
	if r.assignment.data.ID != 0 || r.hasData {
		ids = append(slices.Clip(ids), r.id.ParentCopy())
	}
	for _, id := range ids {
		if err := r.m.cfg.Flush(id); err != nil {
			r.m.log.Error("flush the volumes of a copy: its last writes may be lost", "copy", id.String(), "error", err)
		}
	}
}

// awaitFinalExitStatus reads how a stopped copy ended.
func awaitFinalExitStatus(exits <-chan workload.Exit) (last workload.Exit) {
	late := time.NewTimer(exitGrace)
	defer late.Stop()
	for {
		select {
		case exit, ok := <-exits:
			if !ok {
				return last
			}
			if last = exit; exit.Successor == nil {
				return last
			}
		case <-late.C:
			return last
		}
	}
}

// stopDuplicates kills duplicate instances of this copy before supervision begins. It
// reports whether all are gone.
func (r *runner) stopDuplicates(ctx context.Context) bool {
	for _, h := range r.duplicates {
		for {
			err := h.Stop(ctx, 0, 0)
			if err == nil {
				break
			}
			r.m.log.Error("stop a duplicate instance", "copy", r.id.String(), "pid", h.Instance().Pid, "error", err)
			if !sleep.For(ctx, time.Second) {
				return false
			}
		}
	}

	// Release each duplicate's network only once, and never the one that the surviving process uses.
	released := []workload.Net{r.net.Net}
	for _, h := range r.duplicates {
		if n := r.m.nets[h]; !slices.Contains(released, n) {
			r.m.releaseNet(r.id, n)
			released = append(released, n)
		}
	}
	r.duplicates = nil
	return true
}

// stopUnfencedSingleton stops a singleton right after its start if the driver cannot enforce leases. Nothing would kill such
// a process when its lease expires.
func (r *runner) stopUnfencedSingleton(ctx context.Context, h workload.Handle) workload.Input {
	why := errors.New("this driver cannot run singletons")
	if err := h.Stop(ctx, 0, 0); err != nil {
		why = errors.Join(why, err)
	}
	r.lease.trackInstance(nil)
	return workload.StartFailed{Kind: workload.FailedForGood, Why: why.Error()}
}
