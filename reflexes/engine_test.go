package reflexes

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

const reviveRule = `app "web" {
  run { command = ["web"] }
  reflex "revive" {
    when = "exit.count > 0"
    act  = [restart()]
  }
}`

// An hour of a copy that ends as soon as it is started.
func TestCrashLoopRestartsAreRateLimited(t *testing.T) {
	rules := compile(t, reviveRule)
	for _, seed := range tiertest.Seeds(t, 200) {
		e := NewEngine(Config{Seed: seed})
		e.SetRules(0, rules)
		var count, lastAct Uptime
		var buf []Reading
		acts, shouts, facts := 0, 0, Exit{Copy: "web/1", Count: 1, At: 1}.AppendReadings(nil)
		count = 1
		for now := Uptime(1); now < time.Hour; {
			firings, wake := e.Step(now, facts)
			facts = nil
			for _, f := range firings {
				act, ok := e.Permit(now, f, SafeguardInputs{})
				if !ok {
					t.Fatalf("seed %d: not permitted", seed)
				}
				acts, lastAct = acts+1, now
				e.Done(now, act.ID, true, "")
				count++
				buf = Exit{Copy: "web/1", Count: int64(count), At: now + time.Millisecond}.AppendReadings(buf[:0])
				facts = buf
			}
			for _, o := range e.TakeOutcomes() {
				if o.NeedsHuman() {
					shouts++
				}
			}
			if facts != nil {
				now += time.Millisecond
			} else {
				now = max(wake, now+1)
			}
		}
		if acts > 70 || lastAct < 58*time.Minute || shouts < 20 || shouts > 61 {
			t.Fatalf("seed %d: %d acts, the last at %s, %d calls for a person", seed, acts, lastAct, shouts)
		}
	}
}

type mutant string

const (
	sound     mutant = ""
	forgetful mutant = "budget reset on restart"
	early     mutant = "freeze checked at enqueue"
)

// live simulates a host with recurring low memory, random agent kills and delayed actions.
// It returns the times of the actions, and whether one began during a freeze.
func live(rules []*Rule, seed uint64, bug mutant) (acts []Uptime, whileFrozen bool) {
	rnd := rand.New(rand.NewPCG(seed, 1))
	e := NewEngine(Config{Seed: seed, Boot: "b"})
	e.SetRules(0, rules)
	var journal []JournalRecord
	var snap []byte
	var queue []Firing
	var auth, seen SafeguardInputs
	var due Uptime
	for now := Uptime(0); now < time.Hour; now += 500 * time.Millisecond {
		if rnd.IntN(60) == 0 {
			auth.Frozen = !auth.Frozen
		}
		low := 0.5
		if now/(10*time.Second)%8 == 1 { // far enough apart to be separate incidents
			low = 0.01
		}
		firings, _ := e.Step(now, []Reading{{Var: HostMemAvail, Target: Host(), Value: Float(low), At: now}})
		if len(firings) > 0 {
			queue, seen, due = append(queue[:0], firings...), auth, now+time.Duration(rnd.IntN(4))*500*time.Millisecond
		}
		if len(queue) > 0 && now >= due {
			with := auth
			if bug == early {
				with = seen
			}
			act, ok := e.Permit(now, queue[0], with)
			journal = append(journal, e.TakeRecords()...)
			queue = queue[:0]
			if ok {
				acts = append(acts, now)
				whileFrozen = whileFrozen || auth.Frozen
				if rnd.IntN(3) > 0 { // otherwise the agent dies before the result
					e.Done(now, act.ID, true, "")
				}
			}
		}
		journal = append(journal, e.TakeRecords()...)
		e.TakeOutcomes()
		if rnd.IntN(100) == 0 {
			snap, _ = e.Snapshot()
		}
		if rnd.IntN(150) == 0 {
			e = NewEngine(Config{Seed: seed, Boot: "b"})
			if bug != forgetful {
				if err := e.Restore(now, snap, journal); err != nil {
					panic(err)
				}
			}
			e.SetRules(now, rules)
			queue = queue[:0]
		}
	}
	return acts, whileFrozen
}

func overspent(acts []Uptime, l RateLimit) bool {
	for i := l.N; i < len(acts); i++ {
		if acts[i]-acts[i-l.N] < l.Per {
			return true
		}
	}
	return false
}

func TestRuleRateLimitAndFreezeSurviveAgentRestarts(t *testing.T) {
	rules := compile(t, `reflex "shed" {
  when     = "host.memory.available_ratio < 0.05"
  act      = [restart("cache")]
  cooldown = "1s"
  limit    = "3/10m"
}`)
	limit := RateLimit{3, 10 * time.Minute}
	total := 0
	for _, seed := range tiertest.Seeds(t, 100) {
		acts, frozen := live(rules, seed, sound)
		total += len(acts)
		if frozen || overspent(acts, limit) {
			t.Fatalf("seed %d: acted while frozen: %v; acts %v", seed, frozen, acts)
		}
	}
	if total < 500 {
		tiertest.TooFew(t, "%d acts in all: nothing was tested", total)
	}
	for _, bug := range []mutant{forgetful, early} {
		caught := false
		for seed := uint64(0); seed < 100 && !caught; seed++ {
			acts, frozen := live(rules, seed, bug)
			caught = frozen || overspent(acts, limit)
		}
		if !caught {
			t.Errorf("%s: not caught", bug)
		}
	}
}

func FuzzRestore(f *testing.F) {
	rules := compile(f, reviveRule)
	e := NewEngine(Config{Boot: "b"})
	e.SetRules(0, rules)
	firings, _ := e.Step(1, Exit{Copy: "web/1", Count: 1, At: 1}.AppendReadings(nil))
	e.Permit(1, firings[0], SafeguardInputs{})
	good, err := e.Snapshot()
	if err != nil {
		f.Fatal(err)
	}
	f.Add(good)
	f.Add([]byte("{}"))
	f.Fuzz(func(t *testing.T, data []byte) {
		e := NewEngine(Config{Boot: "b"})
		_ = e.Restore(time.Hour, data, nil)
		e.SetRules(time.Hour, rules)
		for i := range int64(5) {
			now := time.Hour + time.Duration(i)*time.Minute
			firings, _ := e.Step(now, Exit{Copy: "web/1", Count: i + 1, At: now}.AppendReadings(nil))
			for _, f := range firings {
				if act, ok := e.Permit(now, f, SafeguardInputs{}); ok {
					e.Done(now, act.ID, true, "")
				}
			}
		}
		e.Explain(2*time.Hour, "")
	})
}

// BenchmarkThousandRules evaluates a thousand rules on ten facts that change ten times a
// second. Each rule reads all facts, because only the last one decides.
func BenchmarkThousandRules(b *testing.B) {
	ids := []VarID{HostMemAvail, HostCPUBusy, HostLoad, HostSwapUsed, HostPids, HostFiles, HostUptime, HostPSICPUSome1s, HostPSICPUSome10s, HostPSIMemoryFull1s}
	var when []string
	for _, id := range ids {
		when = append(when, id.String()+" > 0.4")
	}
	when[len(when)-1] = ids[len(ids)-1].String() + " > 0.9"
	one := compile(b, fmt.Sprintf("reflex \"shed\" {\n  when = %q\n  act  = [emit(\"x\")]\n}", strings.Join(when, " && ")))[0]
	rules := make([]*Rule, 1000)
	for i := range rules {
		r := *one
		r.Name += string(rune('a'+i/100)) + string(rune('a'+i/10%10)) + string(rune('a'+i%10))
		rules[i] = &r
	}
	e := NewEngine(Config{})
	e.SetRules(0, rules)
	facts := make([]Reading, len(ids))
	now, n := Uptime(0), 0
	b.ReportAllocs()
	const life = 10 * time.Second // of a host, in one op
	for b.Loop() {
		for end := now + life; now < end; {
			n++
			now += 100 * time.Millisecond
			for i, id := range ids {
				facts[i] = Reading{Var: id, Target: Host(), Value: Float(0.5 + float64(n%7)/100), At: now}
			}
			e.Step(now, facts)
		}
	}
	b.ReportMetric(100*float64(b.Elapsed())/float64(life)/float64(b.N), "%core")
}
