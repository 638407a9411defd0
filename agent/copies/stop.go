package copies

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/workload"
)

const (
	// exitGrace is how long a runner waits for the exit status of a stopped copy.
	exitGrace = time.Second
	// maxWithdrawnWait is how long a new order may be pending while the old copy is still certain to be out of load
	// balancing. The leader takes a copy out before it updates it, and puts it back one second after this limit.
	maxWithdrawnWait = 2 * time.Second
)

// stop stops the copy through the driver and waits for it, when the supervisor asks for
// that. It blocks only this copy's runner. Manager.Fence kills singletons directly.
func (r *runner) stop(ctx context.Context, a workload.Stop) workload.Input {
	served := r.view.st.Ready || r.view.unchecked // no lock is needed: only this goroutine writes r.view
	r.outbox.flush()
	r.publish()
	r.checks.endInstance()
	r.load.stop()
	if r.handle == nil {
		return workload.StopEnded{}
	}

	// The copy is now reported as not ready. Other hosts need a moment to stop sending to it.
	if served && !r.awaitStopDelay(ctx) {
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
	return workload.StopEnded{Exit: exit}
}

// awaitStopDelay waits for stop.delay, less the time for which the leader had already taken the copy out of load balancing.
// That information may arrive after the order. It returns false if ctx ends first.
func (r *runner) awaitStopDelay(ctx context.Context) bool {
	services, end := r.m.cfg.Services, time.Now().Add(r.order.app.StopDelay().Std())
	var passed time.Duration
	for {
		changed := services.Changed()
		if before := services.Withdrawn(r.id, r.order.target.Generation); before > 0 && r.waited <= maxWithdrawnWait {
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

// flushData flushes the copy's volumes, and those that it borrows for writing, to disk. It runs before the mesh learns of a
// stop or of a job's end, and before a first start on files that a user may have put there. A restart after a crash skips
// it.
func (r *runner) flushData() {
	if r.m.cfg.Flush == nil || r.scratch != nil {
		return
	}
	ids := r.lenders
	if r.order.data.ID != 0 || r.hasData {
		ids = append(slices.Clip(ids), r.id.Owner())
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

	released := []workload.Net{r.net.Net} // instances may share a network
	for _, h := range r.duplicates {
		if n := r.m.nets[h]; !slices.Contains(released, n) {
			r.m.releaseNet(r.id, n)
			released = append(released, n)
		}
	}
	r.duplicates = nil
	return true
}

// stopUnfencedSingleton stops a singleton that a driver has started without a keeper process, because nothing would stop it when
// its lease expires.
func (r *runner) stopUnfencedSingleton(ctx context.Context, h workload.Handle) workload.Input {
	why := errors.New("this driver cannot run singletons")
	if err := h.Stop(ctx, 0, 0); err != nil {
		why = errors.Join(why, err)
	}
	r.lease.trackInstance(nil)
	return workload.StartFailed{Kind: workload.FailedForGood, Why: why.Error()}
}
