package reflexes

import (
	"testing"
	"time"
)

const oomRule = `reflex "dump" {
  when = "host.oom.count > 0"
  act  = [signal("web", "SIGQUIT")]
}`

// kill delivers one more OOM kill at the given time, and reports whether the rule acted
// within five seconds.
func (h *hostUnderTest) kill(count int64, now Uptime) bool {
	h.pass(now - h.now)
	h.facts = []Reading{{Var: HostOOMCount, Target: Host(), Value: Int(count)}}
	return len(h.pass(5*time.Second)) > 0
}

// An edge rule that is off stays off until ten minutes pass without an edge, however many
// edges came meanwhile.
func TestDisabledRuleResumesAfterAQuietPeriod(t *testing.T) {
	h := newHost(t, "1", compile(t, oomRule))
	for n, want := range []bool{true, true, false, false, false} {
		if acted := h.kill(int64(n+1), Uptime(n)*10*time.Second+time.Second); acted != want {
			t.Fatalf("kill %d: acted %v; %+v", n+1, acted, h.e.Explain(h.now, ""))
		}
	}
	if h.kill(6, 10*time.Minute) {
		t.Error("it acts again, less than ten minutes after the last")
	}
	if !h.kill(7, time.Hour) {
		t.Errorf("it is off for ever: %+v", h.e.Explain(h.now, ""))
	}
}

// Time in which the host was suspended does not count toward the duration of a condition.
func TestHostSuspendDoesNotCountTowardAConditionsDuration(t *testing.T) {
	h := newHost(t, "1", compile(t, `app "web" {
  run { command = ["web"] }
  reflex "late" {
    when      = "!app.ready"
    for       = "30s"
    clear_for = "30s"
    act       = [restart()]
  }
}`))
	ready := func(is bool) {
		h.e.Step(h.now, []Reading{{Var: AppReady, Target: CopyTarget("web/0"), Value: Bool(is), At: h.now}})
	}
	ready(false)
	h.pass(2 * time.Second)
	h.now += time.Hour
	if acts := h.pass(27 * time.Second); len(acts) > 0 {
		t.Fatal("an hour in which the host was suspended counts")
	}
	if acts := h.pass(4 * time.Second); len(acts) != 1 {
		t.Fatalf("after 30 s in all it acts %d times", len(acts))
	}
	ready(true)
	h.e.TakeOutcomes()
	h.now += time.Hour
	h.pass(20 * time.Second)
	if told := h.e.TakeOutcomes(); len(told) > 0 {
		t.Errorf("an hour in which the host was suspended counts for its end: %+v", told)
	}
	h.pass(20 * time.Second)
	if told := h.e.TakeOutcomes(); len(told) != 1 || told[0].Kind != Cleared {
		t.Errorf("after 30 s: %+v", told)
	}
}

// The current step of a rule survives an agent restart, even while the condition is clear.
// An incident that was over for a stable period is not restored.
func TestCurrentStepSurvivesAgentRestart(t *testing.T) {
	rules := compile(t, `reflex "shed" {
  when     = "host.memory.available_ratio < 0.05"
  act      = [signal("cache", "SIGHUP"), restart("cache")]
  cooldown = "5s"
}`)
	for rest, want := range map[time.Duration]string{10 * time.Second: "restart", 3 * time.Minute: "signal"} {
		h := newHost(t, "1", rules)
		h.facts = memory(0.01)
		h.pass(8 * time.Second) // two signals
		h.facts = memory(0.5)
		h.pass(rest)
		data, err := h.e.Snapshot()
		if err != nil {
			t.Fatal(err)
		}
		next := &hostUnderTest{t: t, e: NewEngine(Config{Boot: "1", Seed: 1}), now: h.now, facts: memory(0.01)}
		if err := next.e.Restore(next.now, data, nil); err != nil {
			t.Fatal(err)
		}
		next.e.SetRules(next.now, rules)
		next.pass(20 * time.Second)
		if len(h.acts) != 2 || len(next.acts) == 0 || next.acts[0].Do.Op != want {
			t.Errorf("after %s without the fault: %+v, then %+v; want %s", rest, h.acts, next.acts, want)
		}
	}
}

// A rule backs off after any restart of a crashing copy as long as after its own action.
func TestRuleBacksOffAfterRestartsThatItDidNotCause(t *testing.T) {
	for by, want := range map[CauseKind]int{CauseNone: 0, CauseAct: 1} {
		h := newHost(t, "1", compile(t, reviveRule))
		web := CopyTarget("web/0")
		tell := func(f ...Reading) int {
			h.facts = f
			return len(h.pass(time.Second))
		}
		count, restarts := int64(0), int64(0)
		for range 200 { // until the wait is a minute, and over
			count++
			tell(Reading{Var: AppRestarts, Target: web, Value: Int(restarts)}, Reading{Var: ExitCount, Target: web, Value: Int(count)})
		}
		h.pass(2*time.Minute + 10*time.Second)
		restarts++
		tell(Reading{Var: AppRestarts, Target: web, Value: Int(restarts), Cause: Cause{Kind: by}})
		if got := tell(Reading{Var: ExitCount, Target: web, Value: Int(count + 1)}); got != want {
			t.Errorf("restarted a second ago by cause %d: %d acts, want %d", by, got, want)
		}
	}
}

func TestTriesSayWhenARuleLeavesAStep(t *testing.T) {
	for _, c := range []struct {
		tries, act            string
		wantSignals, wantRuns int
		givesUp               bool
	}{
		{"1", `[signal("web", "SIGHUP"), run("/bin/fix")]`, 1, 1, true},
		{"5", `[run("/bin/fix")]`, 0, 5, true},
		{"-1", `[signal("web", "SIGHUP"), run("/bin/fix")]`, 2, 28, false},
	} {
		h := newHost(t, "1", compile(t, "reflex \"r\" {\n when = \"host.memory.available_ratio < 0.05\"\n act = "+c.act+
			"\n cooldown = \"2m\"\n tries = "+c.tries+"\n}"))
		h.facts = memory(0.01)
		count := map[string]int{}
		for _, act := range h.pass(time.Hour) {
			count[act.Do.Op]++
		}
		if isOff := h.e.Explain(h.now, "r")[0].State == "off"; count["signal"] != c.wantSignals || count["run"] != c.wantRuns || isOff != c.givesUp {
			t.Errorf("tries = %s: actions %v, off %t", c.tries, count, isOff)
		}
	}
}
