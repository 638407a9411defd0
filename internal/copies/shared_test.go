package copies

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// anyVolumes has the data of every copy.
type anyVolumes struct{ noVolumes }

func (anyVolumes) Share(context.Context, workload.CopyID, string, string, bool) error { return nil }

// borrows mounts the volume of web/0, whose data has a number.
func borrows(data uint64, readOnly bool) func(*state.Assignment) {
	return func(a *state.Assignment) {
		a.Spec.Volumes = map[string]intent.Volume{"up": {Path: "/up", From: "web", ReadOnly: readOnly}}
		a.Borrowed = []state.Borrowed{{Volume: "up", Lender: topology.CopyKey{App: "web"}, Dir: "volumes/up", Data: state.Data{ID: data}}}
	}
}

func TestWriterToASharedVolumeWaitsForItsDataAndPausesWithItsOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var flushed sync.Map
		r := newRig(t)
		r.cfg.Volumes, r.cfg.Flush = anyVolumes{}, func(id workload.CopyID) error { flushed.Store(id, true); return nil }
		r.boot()
		defer r.kill()
		web, worker, reader := copyOf("web", 0), copyOf("worker", 0), copyOf("reader", 0)
		r.set(assign("worker", 0, 1, borrows(0, false)))
		if why := r.report(worker).Why; r.startsOf(worker) > 0 || !strings.Contains(why, "waits for the data of web/0") {
			t.Fatalf("without the data: %d starts, %q", r.startsOf(worker), why)
		}
		both := []state.Assignment{assign("worker", 0, 1, borrows(7, false)), assign("reader", 0, 1, borrows(7, true))}
		r.set(both...)
		pass(time.Second)
		resume := r.pause(web, time.Minute)
		if len(r.host.Running()) != 2 || !r.host.Paused(worker) || r.host.Paused(reader) {
			t.Errorf("%v run; the writer is paused: %v, the reader: %v", r.host.Running(), r.host.Paused(worker), r.host.Paused(reader))
		}
		if err := resume(); err != nil || r.host.Paused(worker) {
			t.Errorf("resume: %v; still paused: %v", err, r.host.Paused(worker))
		}
		if err := r.m.Purge(t.Context(), web); err == nil {
			t.Error("a volume in use was purged")
		}
		resume = r.pause(web, time.Minute)
		r.set(append(slices.Clone(both), assign("job", 0, 1, borrows(7, false)))...)
		if resume() == nil {
			t.Error("the pause has held although a new writer has started")
		}
		flushed.Clear()
		r.set()
		pass(time.Minute)
		if _, ok := flushed.Load(web); !ok {
			t.Error("the stop of a borrower has not flushed the volume")
		}
	})
}
