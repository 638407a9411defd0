package reflexes

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
)

const claimRule = `reflex "vip" {
  scope    = "link:up0"
  when     = "link.up"
  act      = [claim("10.0.0.10/24")]
  cooldown = "1s"
  limit    = "3/10m"
}`

// claimant is an engine with a rule that claims.
type claimant struct {
	*Engine
	t     *testing.T
	now   Uptime
	told  []Outcome
	fails int // how many of the next actions fail
}

func newClaimant(t *testing.T, rule string) *claimant {
	c := &claimant{Engine: NewEngine(Config{Boot: "b", Seed: 1}), t: t, now: time.Hour}
	c.SetRules(c.now, compile(t, rule))
	return c
}

var up0 = Target{ScopeLink, "up0"}

// step advances one second with the link up or down, and runs the permitted actions. It
// reports whether an action ran, and whether only the lease was missing.
func (c *claimant) step(up bool, a SafeguardInputs) (acted, unleased bool) {
	c.t.Helper()
	c.now += time.Second
	firings, _ := c.Step(c.now, []Reading{{Var: LinkUp, Target: up0, Value: Bool(up), At: c.now}})
	for _, f := range firings {
		if act, ok := c.Permit(c.now, f, a); ok {
			acted = true
			if act.Class != ClassB || !act.Durable {
				c.t.Errorf("act %+v: want class B, durable and without a loan", act)
			}
			c.Done(c.now, act.ID, c.fails == 0, "")
			c.fails = max(c.fails-1, 0)
		}
		unleased = unleased || c.TakeLeaseRequest()
	}
	c.told = append(c.told, c.TakeOutcomes()...)
	return acted, unleased
}

func TestAddressClaimNeedsALeaseButNoBudgetToken(t *testing.T) {
	c := newClaimant(t, claimRule)
	for range 3 {
		if acted, unleased := c.step(true, SafeguardInputs{Asking: true}); acted || !unleased {
			t.Fatalf("acted %v, wants its lease %v", acted, unleased)
		}
	}
	if len(c.told) > 0 {
		t.Errorf("while its lease is asked for: %+v", c.told)
	}
	for range 90 {
		if acted, unleased := c.step(true, SafeguardInputs{Lacks: "h2 has it"}); acted || !unleased {
			t.Fatalf("acted %v, wants its lease %v", acted, unleased)
		}
	}
	if len(c.told) != 1 || c.told[0].Reason != ReasonLease || c.told[0].Detail != "h2 has it" {
		t.Errorf("a host that stands by says so once: %+v", c.told)
	}
	for what, a := range map[string]SafeguardInputs{"frozen": {Frozen: true, Leased: true}} {
		if acted, unleased := c.step(true, a); acted || unleased {
			t.Errorf("%s: acted %v, wants a lease %v", what, acted, unleased)
		}
	}
	c.OnLeaseAcquired(c.now, "vip", up0)
	if acted, _ := c.step(true, SafeguardInputs{Leased: true, SameRule: 5, GateShut: true}); !acted {
		t.Fatal("with its lease it does not act")
	}
}

// One host's view of a peer is enough to claim an address, because the leader grants the
// lease only while it is free. It is not enough for any other mesh-wide action, on any
// host or in any test of a rule.
func TestRuleAboutAnotherHostMayClaimAnIPButTakeNoOtherMeshWideAction(t *testing.T) {
	rule := func(act string) string {
		return `reflex "vip" {
  scope    = "peer:gw1"
  when     = "peer.state == 'failed'"
  act      = [` + act + `]
  cooldown = "1s"
  limit    = "3/10m"
}`
	}
	c := newClaimant(t, rule(`claim("10.0.0.10/24")`))
	gw1 := Reading{Var: PeerState, Target: Target{ScopePeer, "gw1"}, Value: Text("failed")}
	for _, a := range []SafeguardInputs{{}, {Leased: true, GateShut: true}, {Leased: true}} {
		c.now += 2 * time.Second
		gw1.At = c.now
		firings, _ := c.Step(c.now, []Reading{gw1})
		if len(firings) != 1 {
			t.Fatalf("%d firings; told %+v", len(firings), c.TakeOutcomes())
		}
		if _, ok := c.Permit(c.now, firings[0], a); ok != (a.Leased && !a.GateShut) || c.TakeLeaseRequest() == a.Leased {
			t.Errorf("with the lease %v and the gate shut %v: acts %v", a.Leased, a.GateShut, ok)
		}
	}
	compiler, err := NewCompiler()
	if err != nil {
		t.Fatal(err)
	}
	for _, op := range []string{"evict", "drain_self"} {
		r := compile(t, rule(`claim("10.0.0.10/24")`))[0].Source()
		r.Act = []intent.Action{{Op: op}}
		if op == "evict" {
			r.Act[0].Target = "web"
		}
		if _, err := compiler.Compile(r, ""); err == nil || !strings.Contains(err.Error(), op+" is not done for what one host sees of another") {
			t.Errorf("%s: %v", op, err)
		}
	}
}

// A claim stays in force without an effect check until it is lost.
func TestAddressClaimLastsUntilClearedOrLost(t *testing.T) {
	c := newClaimant(t, claimRule)
	leased := SafeguardInputs{Leased: true}
	if acted, _ := c.step(true, leased); !acted {
		t.Fatal("it does not act")
	}
	for range 1200 {
		if acted, _ := c.step(true, leased); acted {
			t.Fatal("it acts again though it has what it wants")
		}
	}
	data, err := c.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	next := &claimant{Engine: NewEngine(Config{Boot: "b", Seed: 1}), t: t, now: c.now}
	if err := next.Restore(next.now, data, nil); err != nil {
		t.Fatal(err)
	}
	next.SetRules(next.now, compile(t, claimRule))
	for range 60 {
		if acted, _ := next.step(true, leased); acted {
			t.Fatal("another life of the agent acts again")
		}
	}
	c.OnLeaseLost(c.now, "vip", up0)
	if acted, _ := c.step(true, leased); !acted {
		t.Error("it does not want back what it has lost")
	}
	c.told = nil
	c.step(false, leased)
	if acted, _ := c.step(false, leased); acted || len(c.told) != 1 || c.told[0].Kind != Cleared {
		t.Errorf("over: acted %v, %+v", acted, c.told)
	}
	for _, o := range c.told {
		if o.NeedsHuman() {
			t.Errorf("calls for a person: %+v", o)
		}
	}
}

// A claim stays in force if only the journal records it, because the agent was killed
// before its next snapshot. A claim with an unknown result counts as lost.
func TestJournaledAddressClaimSurvivesACrash(t *testing.T) {
	for _, known := range []bool{true, false} {
		c := newClaimant(t, claimRule)
		c.step(false, SafeguardInputs{Leased: true})
		data, err := c.Snapshot()
		if err != nil {
			t.Fatal(err)
		}
		if acted, _ := c.step(true, SafeguardInputs{Leased: true}); !acted {
			t.Fatal("it does not act")
		}
		journal := c.TakeRecords()
		if !known {
			journal = slices.DeleteFunc(journal, func(r JournalRecord) bool { return r.Kind == RecordResult })
		}
		next := &claimant{Engine: NewEngine(Config{Boot: "b", Seed: 1}), t: t, now: c.now}
		if err := next.Restore(next.now, data, journal); err != nil {
			t.Fatal(err)
		}
		next.SetRules(next.now, compile(t, claimRule))
		again := 0
		for range 120 {
			if acted, _ := next.step(true, SafeguardInputs{Leased: true}); acted {
				again++
			}
		}
		if known && again > 0 || !known && again != 1 {
			t.Errorf("result known %v: acts %d times again", known, again)
		}
		for _, o := range next.told {
			if o.NeedsHuman() {
				t.Errorf("result known %v: calls for a person: %+v", known, o)
			}
		}
	}
}

func TestRuleThatClaimsAnIPAddressCannotBeTriggeredByASingleEvent(t *testing.T) {
	c, err := NewCompiler()
	if err != nil {
		t.Fatal(err)
	}
	bad := intent.Reflex{
		Name: "vip", Scope: "copy:web", When: "exit.count > 0",
		Act: []intent.Action{{Op: "claim", Target: "10.0.0.10/24"}}, Cooldown: intent.Second, Limit: "3/10m",
	}
	if _, err := c.Compile(bad, ""); err == nil || !strings.Contains(err.Error(), "is an instant") {
		t.Errorf("an instant: %v", err)
	}
}

// A claim can fail on a full disk, or because its lease ended first. That disrupts
// nothing, so the rule retries within its limit. A successful claim resets the count of
// failures.
func TestFailedAddressClaimIsRetried(t *testing.T) {
	leased := SafeguardInputs{Leased: true}
	c := newClaimant(t, claimRule)
	c.fails = 2
	acts := 0
	for range 30 {
		if acted, _ := c.step(true, leased); acted {
			acts++
		}
	}
	if acts != 3 {
		t.Fatalf("two claims fail: acts %d times, want a third", acts)
	}
	for range 3 {
		for range 600 {
			c.step(true, leased)
		}
		c.fails = 1
		c.OnLeaseLost(c.now, "vip", up0)
		c.step(true, leased)
		if got := c.Explain(c.now, "vip")[0].Tries; got != 0 || c.fails != 0 {
			t.Fatalf("one claim fails after long use: %d counted before it", got)
		}
	}
	for _, o := range c.told {
		if o.NeedsHuman() {
			t.Errorf("calls for a person: %+v", o)
		}
	}
	c.fails = 1000
	c.OnLeaseLost(c.now, "vip", up0)
	for range 60 {
		c.step(true, leased)
	}
	if x := c.Explain(c.now, "vip")[0]; x.State != "exhausted" ||
		!slices.ContainsFunc(c.told, func(o Outcome) bool { return o.NeedsHuman() && o.Reason == ReasonLimit }) {
		t.Errorf("all claims fail: %+v, told %+v", x, c.told)
	}
}

// In a round of reboots, all hosts that could take an address have just booted. A busy
// boot may also pause the agent.
func TestJustBootedHostMayClaimAFloatingIPIfItHasTheLease(t *testing.T) {
	snap, err := newClaimant(t, claimRule).Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	for _, paused := range []bool{false, true} {
		c := &claimant{Engine: NewEngine(Config{Boot: "next", Seed: 1}), t: t}
		if err := c.Restore(0, snap, nil); err != nil {
			t.Fatal(err)
		}
		c.SetRules(0, compile(t, claimRule))
		if paused {
			c.Step(0, []Reading{{Var: ClockGaps, Target: Host(), Value: Int(1)}})
		}
		if acted, _ := c.step(true, SafeguardInputs{Leased: true}); !acted {
			t.Errorf("paused since the boot: %t; claimed: %t", paused, acted)
		}
	}
}
