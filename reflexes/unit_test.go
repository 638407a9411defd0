package reflexes

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
)

// A hook with a named user can do anything to the host, such as reboot it. It needs a
// limit, a cooldown and a token.
func TestRunActionWithAUserNeedsALimitACooldownAndABudgetToken(t *testing.T) {
	c, err := NewCompiler()
	if err != nil {
		t.Fatal(err)
	}
	hook := func(user string) intent.Reflex {
		r := intent.Reflex{Name: "reboot", When: "host.memory.available_ratio < 0.01", Act: []intent.Action{{Op: "run", Target: "/sbin/reboot"}}}
		if user != "" {
			r.Act[0].Args = map[string]string{"user": user}
		}
		return r
	}
	if r, err := c.Compile(hook(""), ""); err != nil || r.Class() != ClassA {
		t.Errorf("as nobody: %v", err)
	}
	if _, err := c.Compile(hook("root"), ""); err == nil || !strings.Contains(err.Error(), "needs a limit and a cooldown") {
		t.Errorf("as root: %v", err)
	}
	r := hook("root")
	r.Limit, r.Cooldown = "1/1h", intent.Hour
	if _, err := c.Compile(r, ""); err != nil {
		t.Error(err)
	}
	e := NewEngine(Config{Boot: "b"})
	rule, err := c.Compile(r, "")
	if err != nil {
		t.Fatal(err)
	}
	e.SetRules(0, []*Rule{rule})
	for now := Uptime(0); now < 5*time.Second; now += time.Second {
		firings, _ := e.Step(now, []Reading{{Var: HostMemAvail, Target: Host(), Value: Float(0), At: now}})
		for _, f := range firings {
			if _, ok := e.Permit(now, f, SafeguardInputs{NoToken: true}); ok {
				t.Errorf("at %s it acts without a token", now)
			}
		}
	}
	if !slices.ContainsFunc(e.TakeOutcomes(), func(o Outcome) bool { return o.Reason == ReasonTokens }) {
		t.Error("it lacks no token")
	}
}

// A systemd unit is not a copy. Restarting it is a mesh-wide action, which needs all
// safeguards.
func TestUnitRestartIsAMeshWideAction(t *testing.T) {
	unit := func(scope string, do intent.Action) intent.Reflex {
		return intent.Reflex{
			Name: "heal", Scope: scope, When: "unit.state == 'failed'", Act: []intent.Action{do},
			Cooldown: intent.Minute, Limit: "3/1h",
		}
	}
	restart := intent.Action{Op: "restart"}
	c, err := NewCompiler()
	if err != nil {
		t.Fatal(err)
	}
	r, err := c.Compile(unit("unit:nginx.service", restart), "")
	if err != nil {
		t.Fatal(err)
	}
	if name := r.SystemdUnitOfStep(&r.Rungs[0]); r.Class() != ClassB || name != "nginx.service" || r.Rungs[0].Do.Op != "restart" || !r.Rungs[0].op.durable {
		t.Errorf("class %s, %s of unit %q, durable %v", r.Class(), &r.Rungs[0], name, r.Rungs[0].op.durable)
	}
	for _, do := range []intent.Action{{Op: "stop"}, {Op: "signal", Args: map[string]string{"signal": "SIGHUP"}}} {
		r, err := c.Compile(unit("unit:nginx.service", do), "")
		if err != nil {
			t.Fatal(err)
		}
		if name := r.SystemdUnitOfStep(&r.Rungs[0]); r.Class() != ClassB || name != "nginx.service" || r.Rungs[0].Do.Op != do.Op || !r.Rungs[0].op.durable {
			t.Errorf("class %s, %s of unit %q", r.Class(), &r.Rungs[0], name)
		}
	}
	if on := r.Rungs[0].resolveActionTarget(Target{ScopeUnit, "nginx.service"}); on.Scope != ScopeUnit || on.Name != "nginx.service" {
		t.Errorf("it acts on %s", on)
	}
	r, err = c.Compile(unit("unit:nginx.service", intent.Action{Op: "restart", Target: "web"}), "")
	if name := r.SystemdUnitOfStep(&r.Rungs[0]); err != nil || r.Class() != ClassA || name != "" {
		t.Errorf("the restart of an app because of a unit: %v, %+v", err, r)
	}
	bare := unit("unit:nginx.service", restart)
	bare.Limit = ""
	for want, bad := range map[string]intent.Reflex{
		"needs a limit and a cooldown": bare, "restart() of a unit needs its name": unit("unit:*", restart),
		"stop() of a unit needs its name": unit("unit:*.service", intent.Action{Op: "stop"}),
	} {
		if _, err := c.Compile(bad, ""); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", want, err)
		}
	}
}

const sitesRule = `reflex "sites" {
  scope        = "unit:site-*"
  when         = "unit.state == 'inactive' || unit.state == 'failed'"
  act          = [restart()]
  local_repair = true
}`

func (h *repairHost) actedOn() (units []string) {
	for _, act := range h.acts {
		units = append(units, act.On.Name)
	}
	slices.Sort(units)
	return units
}

func TestActionOnAPatternNeedsOneThatSelectsSomeUnits(t *testing.T) {
	c, err := NewCompiler()
	if err != nil {
		t.Fatal(err)
	}
	const all, none = "matches every", "cannot act on what"
	for pattern, want := range map[string]string{
		"site-*.service": "", "site-*": "", "*-worker.service": "", "wg-quick@*": "", "*php*": "",
		"*": all, "**": all, "*.service": all, "*.*": all, "*service": all, "*.t*": all, "*e*": all,
		"ganglion-*": none, "ganglion.*": none, "site-*.slice": none, "site-*@.service": none,
	} {
		_, err := c.Compile(intent.Reflex{
			Name: "r", Scope: "unit:" + pattern, When: "unit.state == 'failed'", Act: []intent.Action{{Op: "restart"}}, LocalRepair: true,
		}, "")
		if (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: %v, want %q", pattern, err, want)
		}
	}
}

func TestActionOnAPatternReachesOnlyUnitsInUseThatAreNotOurs(t *testing.T) {
	wide := strings.Replace(sitesRule, "site-*", "*site*", 1)
	withLeader := strings.Replace(wide, "local_repair = true", "limit = \"9/1h\"\ncooldown = \"1m\"", 1)
	for _, rule := range []string{wide, withLeader} {
		facts := []Reading{{Var: UnitState, Target: Target{ScopeUnit, "site-not-looked-up.service"}, Value: Text("inactive")}}
		for name, inUse := range map[string]bool{
			"site-a.service": true, "site@b.service": true, "site-off.service": false, "other.service": true,
			"site@.service": true, "ganglion-site-1.service": true, "site.slice": true,
		} {
			facts = append(facts, unitReadings(Target{ScopeUnit, name}, "inactive", inUse)...)
		}
		h := newRepairHost(t, compile(t, rule), facts...)
		if h.run(10 * time.Second); !slices.Equal(h.actedOn(), []string{"site-a.service", "site@b.service"}) {
			t.Errorf("acted on %v by %s", h.actedOn(), rule)
		}
	}
}

func TestUnitsThatFailTogetherShareTheLimitsOfTheRuleAndTheHost(t *testing.T) {
	for limit, want := range map[string]int{"": 6, `limit = "100/1h"`: 20} {
		var facts []Reading
		for i := range 25 {
			facts = append(facts, unitReadings(Target{ScopeUnit, fmt.Sprintf("site-%d.service", i)}, "failed", true)...)
		}
		h := newRepairHost(t, compile(t, strings.Replace(sitesRule, "}", limit+"\n}", 1)), facts...)
		if h.run(10 * time.Second); len(slices.Compact(h.actedOn())) != want {
			t.Errorf("with %q it acted on %v, want %d units", limit, h.actedOn(), want)
		}
	}
}

func TestUnitIsRestartedEachTimeItReachesAnAge(t *testing.T) {
	h := newRepairHost(t, compile(t, strings.Replace(redisRule, "unit.state != 'active'", "unit.uptime_seconds > 900", 1)))
	var startedAt Uptime
	for h.now < 2*time.Hour+5*time.Minute {
		h.facts = append(unitReadings(redisUnit, "active", true), Reading{Var: UnitUptime, Target: redisUnit, Value: Float((h.now - startedAt).Seconds())})
		before := len(h.acts)
		if h.run(time.Second); len(h.acts) > before {
			startedAt = h.now
		}
	}
	if len(h.acts) != 8 || slices.ContainsFunc(h.acts, func(a PermittedAction) bool { return a.Do.Op != "restart" }) || h.troubleText() != "" {
		t.Errorf("%d actions in two hours; trouble: %s", len(h.acts), h.troubleText())
	}
}

func TestCrashLoopThatSystemdRepairsIsCountedButIsNoFailure(t *testing.T) {
	h := newRepairHost(t, compile(t, strings.Replace(redisRule, "unit.state != 'active'", "unit.failures > 0", 1)+`
reflex "loop" {
  scope = "unit:redis.service"
  when  = "unit.failures_10m >= 3"
  act   = [emit("loop", "critical")]
}`), append(unitReadings(redisUnit, "active", true),
		Reading{Var: UnitFailures, Target: redisUnit, Value: Int(0)}, Reading{Var: UnitAutoRestarts, Target: redisUnit, Value: Int(3)})...)
	if h.run(10 * time.Second); len(h.acts) != 1 || h.acts[0].Rule != "loop" {
		t.Errorf("actions: %+v", h.acts)
	}
}

func TestNoRuleActsOnAUnitInAStateThatIsNotKnown(t *testing.T) {
	h := newRepairHost(t, compile(t, redisRule), append(unitReadings(redisUnit, "", false), Reading{Var: UnitSub, Target: redisUnit, Value: Text("new")})...)
	if h.run(10 * time.Second); len(h.acts) > 0 || !strings.Contains(h.troubleText(), "that this release does not know") {
		t.Errorf("actions: %+v; trouble: %s", h.acts, h.troubleText())
	}
}

func TestUnitsOfAStoryAreInUseUnlessItSaysOtherwise(t *testing.T) {
	story, err := ParseReplayScript(`1s unit:site-a.service unit.state = "inactive"
1s unit:site-b.service unit.in_use = false
2s unit:site-b.service unit.state = "inactive"`)
	if err != nil {
		t.Fatal(err)
	}
	got, err := Replay(compile(t, sitesRule), RepeatSampledValues(story, 10*time.Second), ReplayOptions{})
	if err != nil || !strings.Contains(got, "site-a.service: fired") || strings.Contains(got, "site-b.service: fired") {
		t.Errorf("%v:\n%s", err, got)
	}
}
