package copies

import (
	"context"
	"errors"
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

func (r *rig) pause(id workload.CopyID, limit time.Duration) (resume func() error) {
	r.t.Helper()
	p, err := r.m.Pause(r.t.Context(), []workload.CopyID{id}, limit)
	if err != nil {
		r.t.Fatal(err)
	}
	return p.Resume
}

func TestPausesOfACopyRunOneAtATimeAndEndAtTheirTimeLimit(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		db := copyOf("db", 0)
		resume := r.pause(db, time.Minute)
		r.set(assign("db", 0, 1))
		if resume() == nil {
			t.Error("the pause has held through a start")
		}
		forgotten := r.pause(db, time.Second)
		resume = r.pause(db, time.Minute)
		if err := forgotten(); !errors.Is(err, workload.ErrPauseLimit) || !r.host.Paused(db) {
			t.Errorf("the first pause: %v; the second holds: %v", err, r.host.Paused(db))
		}
		if err := resume(); err != nil || r.host.Paused(db) {
			t.Errorf("resume: %v; still paused: %v", err, r.host.Paused(db))
		}
		resume = r.pause(db, time.Minute)
		r.set()
		pass(10 * time.Second)
		if resume() == nil || len(r.host.Running()) > 0 {
			t.Errorf("a stop during a pause: %v, and %v runs", resume(), r.host.Running())
		}
	})
}

func TestPauseFailsUntilTheAgentHasAdoptedItsRunningCopies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, err := New(newRig(t).cfg)
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if _, err := m.Pause(ctx, []workload.CopyID{copyOf("db", 0)}, time.Second); err == nil {
			t.Error("a copy that may run unadopted was paused")
		}
	})
}

func strictCheck(argv ...string) intent.Check {
	return intent.Check{Type: intent.CheckExec, Command: argv, Every: intent.Second, Timeout: intent.Second, Failures: 1, Grace: intent.Second}
}

func TestPauseDoesNotFailHealthChecks(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		db := copyOf("db", 0)
		r.set(assign("db", 0, 1, check(strictCheck("exit", "0"))))
		pass(time.Minute)
		before := r.told(db)
		for range 5 {
			resume := r.pause(db, time.Hour)
			pass(2 * time.Minute)
			if err := resume(); err != nil {
				t.Fatal(err)
			}
		}
		pass(time.Minute)
		wantStrings(t, "events", r.told(db), before...)
	})
}

func TestHungCopyIsFoundUnhealthyEvenIfItIsPausedRepeatedly(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		db := copyOf("db", 0)
		resume := r.pause(db, time.Second)
		r.set(assign("db", 0, 1, check(strictCheck("sleep"))))
		for range 40 {
			_ = resume() // a start ends the pause
			resume = r.pause(db, time.Second)
			pass(500 * time.Millisecond)
		}
		_ = resume()
		if told := r.told(db); !slices.Contains(told, "unhealthy") {
			t.Errorf("events %q of a copy that hangs", told)
		}
	})
}

func TestPauseCoversOneOffCommands(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.cfg.EndOneOff = func(context.Context, uint64) error { return nil }
		r.boot()
		defer r.kill()

		db := copyOf("db", 0)
		borrower := assign("backup", 0, 1, func(a *state.Assignment) {
			a.Spec.Volumes = map[string]intent.Volume{"data": {From: "db"}}
			a.Borrowed = []state.Borrowed{{Volume: "data", Lender: topology.CopyKey(db), Data: state.Data{ID: 1}}}
		})
		orders := []state.OneOffOrder{{ID: 1, Assignment: assign("db", 0, 1)}, {ID: 2, Assignment: borrower}}
		r.m.Set(state.HostAssignments{MeshID: "m", Host: "h1", Index: 100, OneOffs: orders})
		synctest.Wait()

		for _, order := range orders {
			id := workload.CopyID(order.Assignment.Placement.Key()).OneOff(1)
			run := func() (end func()) {
				ctx, cancel := context.WithCancel(t.Context())
				req := OneOff{ID: order.ID, App: id.App, Begins: func(workload.CopyID) {}, Waits: func(string) {}}
				go r.m.RunOneOff(ctx, req, workload.Command{Stdin: os.Stdin, Stdout: os.Stdin, Stderr: os.Stdin})
				synctest.Wait()
				return func() {
					cancel()
					pass(time.Second)
				}
			}
			before, _ := r.m.WritersStopped(nil, db)
			earlier := r.pause(db, time.Minute)
			end := run()
			if earlier() == nil {
				t.Errorf("the pause has held through the start of %s", id)
			}
			if _, stopped := r.m.WritersStopped(nil, db); stopped || len(r.host.Running()) != 1 {
				t.Errorf("the writers have stopped: %t, while %v runs", stopped, r.host.Running())
			}

			resume := r.pause(db, time.Minute)
			if paused := r.host.Paused(id); resume() != nil || !paused {
				t.Errorf("%s is paused: %t; resume: %v", id, paused, resume())
			}
			end()
			if after, stopped := r.m.WritersStopped(nil, db); !stopped || after == before {
				t.Errorf("after %s, the writers have stopped: %t, and their count went from %d to %d", id, stopped, before, after)
			}
		}
	})
}
