package planner

import (
	"strings"
	"testing"
	"time"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

// readyFor reports a copy as ready for d. failed is the host's memory of an earlier failure.
func readyFor(d time.Duration, failed bool) func(*CopyObs) {
	return func(o *CopyObs) { o.ReadyFor, o.Age, o.Failed = d, time.Hour, failed }
}

// heldWorld has an app whose first version is held.
func heldWorld(t *testing.T, spec intent.App) *jobWorld {
	w := newJobWorld(t, "h1")
	w.Put(spec)
	w.settle()
	w.fails(spec.Name)
	w.wantState(spec.Name, AppHeld)
	return w
}

func (w *jobWorld) wantState(app string, want AppState) {
	w.T.Helper()
	if st := w.status(app); st.State != want {
		w.T.Fatalf("%s is %s (%s), want %s", app, st.State, st.Why, want)
	}
}

func TestHaltedRolloutClearsWhenCopiesAreHealthy(t *testing.T) {
	w := heldWorld(t, NewApp("api", 1))
	w.is("api", CopyRunning, readyFor(time.Second, false))
	w.wantState("api", AppHeld)
	w.is("api", CopyRunning, readyFor(6*time.Second, true))
	w.wantState("api", AppHeld)
	w.is("api", CopyRunning, readyFor(10*time.Second, false))
	w.wantState("api", AppSteady)
	if a := w.App("api"); a.Stable != a.Version || a.Rollout.Reason != "" || a.History[0].Outcome != OutcomeDone {
		t.Errorf("%+v, history %+v", a.Rollout, a.History)
	}

	w.Must(Command{RestartApp: &RestartApp{App: "api"}})
	w.settle()
	w.fails("api")
	w.wantState("api", AppHeld)
	w.is("api", CopyRunning, readyFor(10*time.Second, false))
	w.wantState("api", AppSteady)
}

func TestRecoveredAppMustPassItsSmokeCheck(t *testing.T) {
	w := heldWorld(t, NewApp("api", 1, func(a *intent.App) {
		a.Checks = []intent.Check{{Type: intent.CheckSmoke, Command: []string{"/bin/try"}}}
	}))
	w.is("api", CopyRunning, readyFor(time.Minute, false))
	w.wantState("api", AppPending)
	w.is("api", CopyRunning, readyFor(time.Minute, false), func(o *CopyObs) {
		o.Smoke, o.SmokeEnd = w.App("api").Rollout.SmokeID, SmokeFailed
	})
	w.wantState("api", AppHeld)
}

func TestFailedRolloutStaysHeldWhenItsOnlyCopyBecomesReady(t *testing.T) {
	hold := func(a *intent.App) { a.Count, a.PerHost, a.Update.OnFailure = nil, true, intent.OnFailureHold }
	w := newJobWorld(t, "h1")
	w.Put(NewApp("api", 1, hold))
	w.settle()
	w.is("api", CopyRunning, readyFor(time.Minute, false))
	w.Put(NewApp("api", 1, hold, env("2")))
	w.settle()
	w.fails("api")
	w.is("api", CopyRunning, readyFor(time.Minute, false))
	w.wantState("api", AppHeld)
}

func TestScalingUpDoesNotRestartACopyThatHasJustRecovered(t *testing.T) {
	w := heldWorld(t, NewApp("api", 1))
	w.is("api", CopyRunning, readyFor(time.Second, true))
	before, _ := w.State.Placement(CopyKey{App: "api"})
	w.Put(NewApp("api", 2))
	w.settle()
	well(w.State, w.observations()) // api/1 is healthy, so api/0 could be spared
	w.is("api", CopyRunning, readyFor(6*time.Second, true))
	if after, _ := w.State.Placement(CopyKey{App: "api"}); after.Generation != before.Generation {
		t.Error("the ready copy was restarted")
	}
	w.wantState("api", AppSteady)
}

func TestHeldRolloutQuotesTheLatestCrashOfACopyThatIsReadyInBetween(t *testing.T) {
	r := newErrorRig(t, func(a *intent.App) {
		a.Update.MaxErrorRate, a.Update.OnFailure, a.Update.Order = 0, intent.OnFailureHold, intent.OrderStopFirst
	})
	r.readyFor = 0
	r.want("the copy is changed", "rolling")
	for _, cause := range []string{"no such database", "disk full"} {
		for _, o := range r.obs.Hosts {
			for key, c := range o.Copies {
				c.LapsedAfter, c.LapsedWhy = time.Minute, cause
				o.Copies[key] = c
			}
		}
		for _, c := range Decide(r.State, r.obs).Commands {
			r.Must(c)
		}
		if st := Status(r.State, r.obs)[0]; st.State != AppHeld || !strings.Contains(st.Why, cause) {
			t.Errorf("%s: %s, want %q", st.State, st.Why, cause)
		}
	}
}
