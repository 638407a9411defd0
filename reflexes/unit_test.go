package reflexes

import (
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
// safeguards and the unit's exact name.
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
		"needs a limit and a cooldown": bare, "restart() of a unit needs its name": unit("unit:nginx*", restart),
		"stop() of a unit needs its name": unit("unit:nginx*", intent.Action{Op: "stop"}),
	} {
		if _, err := c.Compile(bad, ""); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", want, err)
		}
	}
}
