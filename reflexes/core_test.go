package reflexes

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// hostUnderTest is an engine under test with its facts.
type hostUnderTest struct {
	t       *testing.T
	e       *Engine
	now     Uptime
	facts   []Reading
	journal []JournalRecord
	acts    []PermittedAction
}

func newHost(t *testing.T, boot string, rules []*Rule) *hostUnderTest {
	h := &hostUnderTest{t: t, e: NewEngine(Config{Boot: boot, Seed: 1})}
	h.e.SetRules(0, rules)
	return h
}

// pass advances by d, second by second, and runs all permitted actions. It repeats the
// facts each second.
func (h *hostUnderTest) pass(d time.Duration) (acts []PermittedAction) {
	for end := h.now + d; h.now < end; {
		h.now += time.Second
		for i := range h.facts {
			h.facts[i].At = h.now
		}
		firings, _ := h.e.Step(h.now, h.facts)
		for _, f := range firings {
			if act, ok := h.e.Permit(h.now, f, SafeguardInputs{}); ok {
				acts = append(acts, act)
				h.e.Done(h.now, act.ID, true, "")
			}
		}
		h.journal = append(h.journal, h.e.TakeRecords()...)
	}
	h.acts = append(h.acts, acts...)
	return acts
}

const shedRule = `reflex "shed" {
  when     = "host.memory.available_ratio < 0.05"
  for      = "5s"
  act      = [restart("cache")]
  cooldown = "5s"
  limit    = "2/10m"
}`

func memory(f float64) []Reading {
	return []Reading{{Var: HostMemAvail, Target: Host(), Value: Float(f)}}
}

// swing alternates low and sufficient memory, so that each action counts as effective.
func (h *hostUnderTest) swing(n int) {
	for range n {
		h.facts = memory(0.01)
		h.pass(20 * time.Second)
		h.facts = memory(0.5)
		h.pass(70 * time.Second)
	}
}

// After a reboot, earlier actions keep their age: the limit is neither forgotten nor measured by the reset clock. The first
// action was 174 s old. Nothing is pending.
func TestActionRateLimitsSurviveAReboot(t *testing.T) {
	rules := compile(t, shedRule)
	old := newHost(t, "1", rules)
	old.swing(2)
	if len(old.acts) != 2 {
		t.Fatalf("%d acts before the boot", len(old.acts))
	}
	snap, err := old.e.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	for _, boot := range []string{"2", ""} { // "": the boot is unknown
		h := &hostUnderTest{t: t, e: NewEngine(Config{Boot: boot, Seed: 1})}
		if err := h.e.Restore(0, snap, old.journal); err != nil {
			t.Fatal(err)
		}
		h.e.SetRules(0, rules)
		h.facts = memory(0.01)
		if acts := h.pass(7 * time.Minute); len(acts) != 0 {
			t.Errorf("boot %q: acted after %s, with the limit used up before the boot", boot, h.now)
		}
		h.pass(10 * time.Second)
		if len(h.acts) == 0 {
			t.Errorf("boot %q: the limit never comes back", boot)
		}
		if h.acts != nil && h.acts[0].ID <= old.acts[1].ID {
			t.Errorf("boot %q: act %d was there before", boot, h.acts[0].ID)
		}
	}
}

// After an unreadable snapshot the engine keeps working, with its limits used up and in
// self-doubt.
func TestRuleEngineTreatsRateLimitsAsExhaustedAfterACorruptSnapshot(t *testing.T) {
	rules := compile(t, shedRule+"\n"+reviveRule)
	good, err := newHost(t, "1", rules).e.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	for name, data := range map[string]string{
		"empty": "", "noise": "\x00\x01", "cut short": string(good[:len(good)/2]), "another format": strings.Replace(string(good), `"format":1`, `"format":9`, 1),
		"an unknown field": strings.Replace(string(good), "{", `{"more":1,`, 1),
	} {
		h := &hostUnderTest{t: t, e: NewEngine(Config{Boot: "1", Seed: 1})}
		if err := h.e.Restore(0, []byte(data), nil); err == nil || !strings.Contains(err.Error(), "used up") {
			t.Errorf("%s: %v", name, err)
		}
		h.e.SetRules(0, rules)
		h.facts = memory(0.01)
		if acts := h.pass(9 * time.Minute); len(acts) != 0 {
			t.Errorf("%s: acted with a limit that nobody knows", name)
		}
		// An exited copy is still restarted, because that disrupts nothing.
		firings, _ := h.e.Step(h.now, Exit{Copy: "web/1", Count: 1, At: h.now}.AppendReadings(nil))
		if len(firings) != 1 {
			t.Fatalf("%s: %d firings for an exit", name, len(firings))
		}
		if _, ok := h.e.Permit(h.now, firings[0], SafeguardInputs{}); !ok {
			t.Errorf("%s: a copy that has ended stays down", name)
		}
		// A rule that is declared later has spent nothing.
		h.e.SetRules(h.now, compile(t, strings.Replace(shedRule, `"shed"`, `"new"`, 1)))
		if acts := h.pass(2 * time.Minute); len(acts) == 0 {
			t.Errorf("%s: a new rule begins with its limit used up", name)
		}
	}
}

// The default cooldown also applies to a rule with a limit.
func TestDefaultRuleCooldownIsOneMinute(t *testing.T) {
	for _, more := range []string{"", `limit = "5/10m"`, `mode = "observe"`} {
		r := compile(t, `reflex "r" {
  when = "host.memory.available_ratio < 0.05"
  act  = [restart("cache")]
  `+more+`
}`)[0]
		if r.cooldown != time.Minute {
			t.Errorf("with %q: %s", more, r.cooldown)
		}
	}
}

// An unchanged rule keeps its used limit and its pending time. A changed rule is reset.
func TestReloadingAnUnchangedRuleKeepsItsTimerAndRateLimit(t *testing.T) {
	rules := compile(t, shedRule)
	h := newHost(t, "1", rules)
	h.facts = memory(0.01)
	h.pass(4 * time.Second)
	h.e.SetRules(h.now, compile(t, shedRule+"\n"+strings.Replace(shedRule, `"shed"`, `"other"`, 1)+"\n"+reviveRule)) // pending for 4 s
	if acts := h.pass(3 * time.Second); len(acts) == 0 || acts[0].Rule != "shed" {
		t.Fatalf("after 7 s: %v", acts)
	}
	h.e.SetRules(h.now, rules)
	h.facts = memory(0.5)
	h.pass(70 * time.Second)
	h.swing(1)
	for range 3 {
		h.e.SetRules(h.now, compile(t, shedRule))
		h.swing(1)
	}
	if n := len(slices.DeleteFunc(slices.Clone(h.acts), func(a PermittedAction) bool { return a.Rule != "shed" })); n != 2 {
		t.Errorf("%d acts within the limit of 2: setting the same rules refills it", n)
	}
	h.e.SetRules(h.now, compile(t, strings.Replace(shedRule, "0.05", "0.06", 1)))
	before := len(h.acts)
	h.swing(1)
	if len(h.acts) == before {
		t.Error("a rule that says something else did not begin anew")
	}
}

// Two rules act on one copy in sequence: the app's own rule goes first, one action runs at
// a time, and the target's back-off is shared.
func TestTwoRulesActOnOneCopyInTurnAndShareItsBackoff(t *testing.T) {
	h := newHost(t, "1", compile(t, `app "web" {
  run { command = ["web"] }
  reflex "fat" {
    when = "app.mem_ratio > 0.9"
    act  = [restart()]
  }
}
reflex "slow" {
  when  = "app.psi.memory.full_10s > 0.5"
  scope = "copy:web"
  act   = [restart()]
}`))
	target := CopyTarget("web/1")
	h.facts = []Reading{{Var: AppMemRatio, Target: target, Value: Float(0.95)}, {Var: AppPSIMemoryFull10s, Target: target, Value: Float(0.9)}}
	firings, _ := h.e.Step(time.Second, at(h.facts, time.Second))
	if len(firings) != 1 || firings[0].Rule != "fat" {
		t.Fatalf("both want to act, and these may: %v", firings)
	}
	act, ok := h.e.Permit(time.Second, firings[0], SafeguardInputs{})
	if !ok {
		t.Fatal("the first was not permitted")
	}
	if again, _ := h.e.Step(2*time.Second, at(h.facts, 2*time.Second)); len(again) != 0 {
		t.Errorf("a second act while one is under way: %v", again)
	}
	h.e.Done(3*time.Second, act.ID, true, "")
	told := false
	for _, o := range h.e.TakeOutcomes() {
		told = told || o.Rule == "slow" && o.Kind == Suppressed && (o.Reason == ReasonPriority || o.Reason == ReasonBusy) && o.Detail == "fat"
	}
	if !told {
		t.Error("that the other rule was held back, and by which, is not told")
	}
	h.now = 3 * time.Second
	acts := h.pass(2 * time.Minute)
	for i := 1; i < len(acts); i++ {
		if acts[i].On != target {
			t.Errorf("acted on %s", acts[i].On)
		}
	}
	if len(acts) == 0 || len(acts) > 6 {
		t.Errorf("%d acts of two rules in 2 min on one copy", len(acts))
	}
}

func at(facts []Reading, now Uptime) []Reading {
	out := slices.Clone(facts)
	for i := range out {
		out[i].At = now
	}
	return out
}

// From an exit to its permit nothing is allocated.
func TestRuleEngineHandlesACopyExitWithoutAllocating(t *testing.T) {
	tiertest.Slow(t, "measures memory, which the race detector changes")
	e := NewEngine(Config{Boot: "1", Seed: 1})
	e.SetRules(0, compile(t, reviveRule))
	now, count := time.Second, int64(0)
	buf := make([]Reading, 0, 8)
	permitted := 0
	exit := func() {
		now += 10 * time.Minute // long enough to reset the target's back-off
		count++
		buf = Exit{Copy: "web/1", Count: count, Signal: "SIGKILL", Code: -1, At: now}.AppendReadings(buf[:0])
		firings, _ := e.Step(now, buf)
		for _, f := range firings {
			if act, ok := e.Permit(now, f, SafeguardInputs{}); ok {
				permitted++
				e.TakeRecords()
				e.TakeOutcomes()
				e.Done(now+time.Millisecond, act.ID, true, "")
			}
		}
		e.TakeRecords()
		e.TakeOutcomes()
		for e.NextWakeTime() < now+9*time.Minute {
			e.Step(e.NextWakeTime(), nil)
			e.TakeOutcomes()
		}
	}
	for range 300 { // the history is full by then
		exit()
	}
	if permitted < 250 {
		t.Fatalf("%d of 300 exits were answered", permitted)
	}
	if n := testing.AllocsPerRun(200, exit); n != 0 {
		t.Errorf("%.1f allocations an exit", n)
	}
}

// One copy crashes for an hour. The engine restarts it at most 70 times, still tries at
// the end, and calls for a person about once a minute. Other copies are unaffected.
func TestCrashLoopLeavesNeighboursAlone(t *testing.T) {
	rules := compile(t, reviveRule+"\n"+strings.ReplaceAll(strings.ReplaceAll(reviveRule, `"web"`, `"db"`), `"revive"`, `"revive-db"`))
	for _, seed := range tiertest.Seeds(t, 50) {
		e := NewEngine(Config{Boot: "1", Seed: seed})
		e.SetRules(0, rules)
		restarts, last, calls := 0, Uptime(0), []Uptime{}
		count, dbCount := int64(0), int64(0)
		var pending []Reading
		for now := Uptime(0); now < time.Hour; {
			facts := pending
			pending = nil
			if now == 0 {
				count++
				facts = Exit{Copy: "web/1", Count: count, At: now}.AppendReadings(nil)
			}
			if minute := int64(now / (7 * time.Minute)); minute > dbCount { // a neighbour ends now and then
				dbCount = minute
				facts = Exit{Copy: "db/1", Count: dbCount, At: now}.AppendReadings(facts)
			}
			firings, wake := e.Step(now, facts)
			dbFired := false
			for _, f := range firings {
				act, ok := e.Permit(now, f, SafeguardInputs{})
				if !ok {
					t.Fatalf("seed %d at %s: %s is not permitted", seed, now, f.Rule)
				}
				e.Done(now, act.ID, true, "")
				if f.Rule == "revive-db" {
					dbFired = true
					continue
				}
				restarts, last = restarts+1, now
				count++
				pending = Exit{Copy: "web/1", Count: count, At: now + time.Millisecond}.AppendReadings(nil)
			}
			if len(facts) > 0 && facts[len(facts)-1].Target.Name == "db/1" && !dbFired {
				t.Fatalf("seed %d at %s: the neighbour waits for the copy that loops", seed, now)
			}
			for _, o := range e.TakeOutcomes() {
				if o.NeedsHuman() {
					calls = append(calls, now)
				}
				if o.Rule == "revive-db" && (o.Kind == Suppressed || o.NeedsHuman()) {
					t.Fatalf("seed %d: of the neighbour: %+v", seed, o)
				}
			}
			next := min(max(wake, now+1), (now/(7*time.Minute)+1)*7*time.Minute)
			if pending != nil {
				next = now + time.Millisecond
			}
			now = next
		}
		if restarts > 70 || last < 58*time.Minute {
			t.Fatalf("seed %d: %d restarts, the last at %s", seed, restarts, last)
		}
		for i := 1; i < len(calls); i++ {
			if gap := calls[i] - calls[i-1]; gap < 59*time.Second || gap > 3*time.Minute {
				t.Fatalf("seed %d: a call after %s", seed, gap)
			}
		}
		if len(calls) < 25 {
			t.Fatalf("seed %d: %d calls", seed, len(calls))
		}
	}
}
