package reflexer

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/systemd"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// unitWorld models a host with only PID 1 and the throttles. The agent and the host may restart
// at any time.
type unitWorld struct {
	t    *testing.T
	dir  string
	boot string
	up   reflexes.Uptime

	is    map[string]workload.Throttle // the limits that PID 1 applies to units
	told  int
	fails error // the error that PID 1 returns
	dies  bool  // the agent dies once PID 1 has applied the throttle

	active map[ruleTarget]bool
	rules  map[string]bool
	*throttles
}

func newUnitWorld(t *testing.T) *unitWorld {
	w := &unitWorld{t: t, dir: t.TempDir(), boot: "first", is: map[string]workload.Throttle{}, active: map[ruleTarget]bool{}, rules: map[string]bool{}}
	if err := os.MkdirAll(filepath.Join(w.dir, Dir), 0o700); err != nil {
		t.Fatal(err)
	}
	w.begin()
	return w
}

// begin starts the agent.
func (w *unitWorld) begin() {
	w.t.Helper()
	self := &mesh.Self{Clock: func() (string, time.Duration) { return w.boot, w.up }}
	cfg := &Config{DataDir: w.dir, Mesh: mesh.Membership{Self: self}, Freeze: newFreeze(w.t), Logger: slog.New(slog.DiscardHandler)}
	var err error
	if w.throttles, err = openThrottles(cfg, nil); err != nil {
		w.t.Fatal(err)
	}
	w.pid1 = w.throttleUnit
}

// throttleUnit fakes PID 1 and systemd.ThrottleUnit.
func (w *unitWorld) throttleUnit(
	_ context.Context, unit string, most workload.Throttle, was systemd.UnitThrottleState, note func(systemd.UnitThrottleState) error,
) (systemd.UnitThrottleState, error) {
	if w.fails != nil {
		return was, w.fails
	}
	w.told++
	if most == (workload.Throttle{}) {
		delete(w.is, unit)
		return systemd.UnitThrottleState{}, nil
	}
	now := systemd.UnitThrottleState{"CPUQuota": {File: unit, Told: []uint64{uint64(most.CPU * 100), uint64(most.Memory)}}}
	if err := note(now); err != nil {
		return was, err
	}
	if w.is[unit] = most; w.dies {
		panic(errDied)
	}
	return now, nil
}

var errDied = errors.New("the agent has died")

// throttle fires a rule.
func (w *unitWorld) throttle(rule, unit string, args map[string]string) (err error) {
	defer func() {
		if w.dies && recover() == errDied {
			w.dies, err = false, errDied
			w.begin()
		}
	}()
	target := unitTarget(unit)
	w.active[ruleTarget{rule, target}], w.rules[rule] = true, true
	act := reflexes.PermittedAction{}
	act.Rule, act.Target, act.On, act.Do = rule, target, target, intent.Action{Op: "throttle", Args: args}
	return w.addUnitThrottle(w.t.Context(), unit, ApprovedAction{PermittedAction: act})
}

// look advances time and reconciles the throttles.
func (w *unitWorld) look(d time.Duration) {
	w.up += d
	w.expireAndApply(w.t.Context(), slices.Clone(w.list), func(one throttle, now reflexes.Uptime) bool {
		return w.hasEnded(one, now, w.active, w.rules, true)
	})
}

func (w *unitWorld) want(when, unit string, most workload.Throttle) {
	w.t.Helper()
	if got := w.is[unit]; got != most {
		w.t.Errorf("%s: %s is held to %+v, want %+v", when, unit, got, most)
	}
}

// TestTightestUnitThrottleApplies: a unit gets the tightest limits of all throttles that are in
// force.
func TestTightestUnitThrottleApplies(t *testing.T) {
	const u = "mine.service"
	w := newUnitWorld(t)
	for rule, args := range map[string]map[string]string{"a": {"cpu": "50%"}, "b": {"cpu": "20%", "memory": "64MiB", "for": "1m"}, "c": {"memory": "32MiB"}} {
		if err := w.throttle(rule, u, args); err != nil {
			t.Fatal(err)
		}
	}
	w.want("all three", u, workload.Throttle{CPU: 0.2, Memory: 32 << 20})
	if err := w.throttle("a", u, map[string]string{"cpu": "10%"}); err != nil {
		t.Fatal(err)
	}
	w.want("one again", u, workload.Throttle{CPU: 0.1, Memory: 32 << 20})
	w.active[ruleTarget{"c", unitTarget(u)}], w.active[ruleTarget{"b", unitTarget(u)}] = false, false
	w.look(30 * time.Second)
	w.want("one is over, and one has its time", u, workload.Throttle{CPU: 0.1, Memory: 64 << 20})
	w.look(31 * time.Second)
	w.want("time is up", u, workload.Throttle{CPU: 0.1})
	if holds := w.describe("a", unitTarget(u)); len(holds) != 1 || holds[0] != "mine.service held to 0.1 cores until it is over" {
		t.Errorf("holds %q", holds)
	}
	told := w.told
	w.look(time.Second)
	if w.told != told {
		t.Error("PID 1 is asked at each sign of any copy")
	}
	if w.look(throttleRecheck); w.told != told+1 {
		t.Errorf("PID 1 is looked at %d times", w.told-told)
	}
	delete(w.rules, "a")
	w.look(time.Second)
	w.want("without rules", u, workload.Throttle{})
	if w.hasWork() || len(w.units) > 0 {
		t.Errorf("left: %+v, %+v, %+v", w.list, w.needsApply, w.units)
	}
}

// TestUnitThrottlesSurviveAgentRestarts: throttles survive a restart of the agent, and a later run releases
// them. After a reboot they count as released.
func TestUnitThrottlesSurviveAgentRestarts(t *testing.T) {
	const u = "mine.service"
	half := map[string]string{"cpu": "50%"}
	w := newUnitWorld(t)
	if err := w.throttle("a", u, half); err != nil {
		t.Fatal(err)
	}
	w.begin()
	w.look(0)
	w.want("the next life", u, workload.Throttle{CPU: 0.5})
	w.active[ruleTarget{"a", unitTarget(u)}] = false
	w.fails = errors.New("PID 1 is away")
	w.look(time.Second)
	w.begin()
	w.look(time.Second)
	w.want("while PID 1 is away", u, workload.Throttle{CPU: 0.5})
	w.fails = nil
	w.look(time.Second)
	w.want("when it is back", u, workload.Throttle{})

	w.dies = true
	if err := w.throttle("a", u, half); !errors.Is(err, errDied) {
		t.Errorf("the agent has not died: %v", err)
	}
	w.want("begun by a life that ended in between", u, workload.Throttle{CPU: 0.5})
	w.active[ruleTarget{"a", unitTarget(u)}] = false
	w.look(time.Second)
	w.want("ended by the next one", u, workload.Throttle{})

	if err := w.throttle("a", u, half); err != nil {
		t.Fatal(err)
	}
	w.boot, w.up, w.is, w.told = "second", 0, map[string]workload.Throttle{}, 0
	w.begin()
	w.look(time.Minute)
	if w.told > 0 || w.hasWork() || len(w.describe("a", unitTarget(u))) > 0 {
		t.Errorf("after a boot: told %d times, held %+v", w.told, w.list)
	}
}

// TestRefusedUnitThrottleLeavesTheStateUnchanged: a refused throttle leaves the state unchanged.
func TestRefusedUnitThrottleLeavesTheStateUnchanged(t *testing.T) {
	const u = "mine.service"
	w := newUnitWorld(t)
	w.fails = errors.New("it does not run")
	if err := w.throttle("a", u, map[string]string{"cpu": "50%"}); err == nil || w.hasWork() {
		t.Errorf("%v, left %+v, %+v", err, w.list, w.needsApply)
	}
	w.begin()
	if w.hasWork() {
		t.Errorf("kept on disk: %+v, %+v", w.list, w.units)
	}
}
