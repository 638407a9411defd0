package reflexes

import (
	"slices"
	"testing"
	"time"
)

// answered advances by d, second by second, and ends each action with result r.
func (h *hostUnderTest) answered(d time.Duration, r Result) (acts int, told []Outcome) {
	for end := h.now + d; h.now < end; {
		h.now += time.Second
		firings, _ := h.e.Step(h.now, at(h.facts, h.now))
		for _, f := range firings {
			if act, ok := h.e.Permit(h.now, f, SafeguardInputs{Permitted: true}); ok {
				acts++
				h.e.RecordActionResult(h.now, act.ID, r, "no room")
			}
		}
		told = append(told, h.e.TakeOutcomes()...)
	}
	return acts, told
}

// An action that ends as NotDone is no failure of its rule and does not count toward the
// limit. The rule retries it, paced, for as long as needed.
func TestSkippedActionIsNotAFailure(t *testing.T) {
	h := newHost(t, "1", compile(t, shedRule))
	h.facts = memory(0.01)
	acts, told := h.answered(20*time.Minute, NotDone)
	if acts < 15 || acts > 60 {
		t.Errorf("tried %d times in 20 minutes", acts)
	}
	said := 0
	for _, o := range told {
		switch {
		case o.Kind == Suppressed && o.Reason == ReasonNotDone && o.Detail == "no room" && o.Retry > o.At && len(o.Facts) == 1:
			said++
		case o.Kind != Fired:
			t.Errorf("told: %s", o.text())
		}
	}
	if said != acts {
		t.Errorf("%d tries, told of %d", acts, said)
	}
	if acts, _ := h.answered(10*time.Minute, Succeeded); acts != 2 {
		t.Errorf("when there is room it acts %d times, want the 2 that its limit allows", acts)
	}
}

// An edge stays pending if its action ends as NotDone. If the rule was changed meanwhile,
// the edge is dropped, but the outcome is still emitted.
func TestTriggerStaysPendingAfterASkippedAction(t *testing.T) {
	h := newHost(t, "1", compile(t, reviveRule))
	exit := func(n int64) []Firing {
		h.now += time.Hour
		firings, _ := h.e.Step(h.now, Exit{Copy: "web/1", Count: n, At: h.now}.AppendReadings(nil))
		return firings
	}
	act, _ := h.e.Permit(h.now, exit(1)[0], SafeguardInputs{})
	h.e.RecordActionResult(h.now, act.ID, NotDone, "no room")
	if acts, _ := h.answered(time.Minute, Succeeded); acts != 1 {
		t.Errorf("an exit is answered %d times", acts)
	}
	act, _ = h.e.Permit(h.now, exit(2)[0], SafeguardInputs{})
	h.e.SetRules(h.now, nil)
	h.e.TakeOutcomes()
	h.e.RecordActionResult(h.now, act.ID, NotDone, "no room")
	if told := h.e.TakeOutcomes(); len(told) != 1 || told[0].Reason != ReasonNotDone || told[0].Rule != "revive" {
		t.Errorf("of a rule that is gone is told %+v", told)
	}
}

// ended returns the outcomes of finished actions.
func ended(told []Outcome) (out []Outcome) {
	for _, o := range told {
		if o.Kind == Finished {
			out = append(out, o)
		}
	}
	return out
}

// Each action is reported once, with its evidence, whatever happens to its rule or to the
// agent meanwhile. The next agent process reports it, even after a reboot and when the
// target is gone.
func TestEachActionIsReportedOnce(t *testing.T) {
	exits := func(e *Engine, now Uptime) PermittedAction {
		firings, _ := e.Step(now, Exit{Copy: "web/1", Count: 1, At: now}.AppendReadings(nil))
		act, ok := e.Permit(now, firings[0], SafeguardInputs{})
		if !ok {
			t.Fatal("not permitted")
		}
		return act
	}
	rules := compile(t, reviveRule)
	now := time.Hour
	for name, c := range map[string]struct {
		boot   string
		stored bool // a snapshot was taken during the action
		known  bool // the result was journalled and reported
	}{
		"killed": {boot: "1"}, "killed after a snapshot": {boot: "1", stored: true}, "the host booted": {boot: "2"},
		"the host booted after a snapshot": {boot: "2", stored: true}, "killed after the end": {boot: "1", known: true},
		"killed after a snapshot and the end": {boot: "1", stored: true, known: true},
	} {
		t.Run(name, func(t *testing.T) {
			e := newHost(t, "1", rules).e
			act := exits(e, now)
			journal := slices.Clone(e.TakeRecords())
			journal[0].Facts = slices.Clone(journal[0].Facts)
			var snap []byte
			if c.stored {
				snap, _ = e.Snapshot()
				journal = nil
			}
			want := 1
			if c.known {
				e.Done(now, act.ID, true, "")
				journal = append(journal, e.TakeRecords()...)
				want = 0
			}
			for life := range 3 { // each agent process reports only unreported actions
				next := NewEngine(Config{Boot: c.boot, Seed: 1})
				if err := next.Restore(now, snap, journal); err != nil {
					t.Fatal(err)
				}
				next.SetRules(now, rules)
				told := ended(next.TakeOutcomes())
				if len(told) != want {
					t.Fatalf("life %d tells %+v, want %d", life, told, want)
				}
				if want == 1 && (!told[0].Lost || len(told[0].Facts) != 1 || told[0].Facts[0].Var != ExitCount || told[0].Chain != "revive") {
					t.Errorf("told: %+v", told[0])
				}
				journal = append(journal, next.TakeRecords()...)
				want = 0
				next.Step(now, []Reading{{Var: AppReady, Target: CopyTarget("web/1"), Value: Bool(true), At: now}})
				if firings, _ := next.Step(now+10*time.Minute, nil); len(firings)+len(next.TakeRecords()) > 0 {
					t.Errorf("life %d does it again", life)
				}
			}
		})
	}
	e := newHost(t, "1", rules).e
	act := exits(e, now)
	e.SetRules(now, compile(t, shedRule))
	e.TakeOutcomes()
	e.Done(now, act.ID, true, "")
	if told := ended(e.TakeOutcomes()); len(told) != 1 || !told[0].OK || len(told[0].Facts) != 1 || told[0].Action != "restart()" {
		t.Errorf("of a rule that was changed: %+v", told)
	}
}

// A denied permit costs nothing: no limit, cooldown or back-off, also after a crash.
func TestDeniedActionUsesUpNoRateLimitOrCooldown(t *testing.T) {
	rules := compile(t, `reflex "flee" {
  when     = "disk.read_only"
  scope    = "disk:/var"
  act      = [drain_self()]
  cooldown = "10m"
  limit    = "1/1h"
}`)
	e, now := NewEngine(Config{Boot: "1"}), Uptime(0)
	e.SetRules(now, rules)
	run := func(d time.Duration, r Result) (started int) {
		for end := now + d; now < end; now += time.Second {
			firings, _ := e.Step(now, []Reading{{Var: DiskReadOnly, Target: Target{ScopeDisk, "/var"}, Value: Bool(true), At: now}})
			for _, f := range firings {
				if act, ok := e.Permit(now, f, SafeguardInputs{Permitted: true}); ok {
					started++
					e.RecordActionResult(now, act.ID, r, "")
				}
			}
		}
		return started
	}
	if n := run(time.Minute, Denied); n < 55 {
		t.Errorf("%d requests in 60 steps", n)
	}
	if n := len(e.journal.history); n != 0 {
		t.Errorf("%d records of denials displace those of actions", n)
	}
	journal := e.TakeRecords()
	e = NewEngine(Config{Boot: "1"})
	if err := e.Restore(now, nil, journal); err != nil {
		t.Fatal(err)
	}
	e.SetRules(now, rules)
	if n := run(10*time.Second, Succeeded); n != 1 {
		t.Errorf("%d actions after a crash, want 1", n)
	}
}

// The first release stored borrowed tokens with the state.
func TestRuleEngineLoadsStateSavedByTheFirstRelease(t *testing.T) {
	state := `{"format":1,"boot":"1","at":0,"acts":1,"loans":[{"id":7,"tokens":1,"until":120,"spent":1}],"history":[{"act":1,"loan":7}]}`
	if err := NewEngine(Config{Boot: "1"}).Restore(0, []byte(state), nil); err != nil {
		t.Error(err)
	}
}
