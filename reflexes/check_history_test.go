package reflexes

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

func probeRule(forChecks, more string) string {
	return "reflex \"probe\" {\n when = \"!sense.probe.ok\"\n for_checks = \"" + forChecks + "\"\n act = [restart(\"web\"), emit(\"ill\", \"critical\")]\n" + more + "\n}"
}

// probe plans one result of the sense for each interval: x is a failure, and any other character a success.
func (h *reactingHost) probe(interval time.Duration, results string) {
	for i, result := range results {
		h.after(time.Duration(i)*interval, func() {
			h.readings = append(h.readings, Reading{Var: SenseOK, Target: Target{ScopeSense, "probe"}, Value: Bool(result != 'x'), At: h.now})
		})
	}
}

// Each run of a sense is one check. The rule fires at the first check that completes the quota, and at no other.
func TestRuleFiresWhenItsConditionHeldInEnoughChecks(t *testing.T) {
	for _, seed := range tiertest.Seeds(t, 1000) {
		random := rand.New(rand.NewPCG(seed, 98))
		of := []int{1, 3, 10, 64}[random.IntN(4)]
		held, interval, share := 1+random.IntN(of), time.Duration(1+random.IntN(60))*time.Second, random.Float64()

		results, want := make([]byte, 100), -1
		for i := range results {
			if results[i] = '.'; random.Float64() < share {
				results[i] = 'x'
			}
			window := slices.Clone(results[max(i+1-of, 0) : i+1])
			if want < 0 && len(slices.DeleteFunc(window, func(c byte) bool { return c != 'x' })) >= held {
				want = i
			}
		}

		h := newReactingHost(t, probeRule(strconv.Itoa(held)+"/"+strconv.Itoa(of), ""))
		start := h.now
		h.probe(interval, string(results))
		h.pass(110 * interval)
		if got := len(h.runs) > 0; got != (want >= 0) || got && h.runs[0].start != start+time.Duration(want)*interval {
			t.Fatalf("seed %d: %d/%d of %s each %s: runs %+v, want the first at check %d", seed, held, of, results, interval, h.runs, want)
		}
	}
}

func TestChecksFromBeforeAnActionDoNotCountAgain(t *testing.T) {
	for results, want := range map[string][]string{
		"x.x.x.......":       {"restart"},
		"xxx.x.x.....":       {"restart"},
		"xxxxxxxxxxxx......": {"restart", "restart", ""},
	} {
		h := newReactingHost(t, probeRule("3/10", ""))
		h.probe(time.Minute, results)
		h.pass(time.Hour)
		var got []string
		for _, run := range h.runs {
			got = append(got, run.op)
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: %q, want %q", results, got, want)
		}
	}
}

func TestEverySpacesTheChecks(t *testing.T) {
	h := newReactingHost(t, probeRule("3/3", `every = "5s"`))
	start := h.now
	h.probe(time.Second, "x....x....x....")
	if h.pass(time.Minute); len(h.runs) != 1 || h.runs[0].start != start+10*time.Second {
		t.Errorf("a sampled variable: runs %+v", h.runs)
	}

	h = newReactingHost(t, "reflex \"down\" {\n scope = \"link:eth0\"\n when = \"!link.up\"\n for_checks = \"3/5\"\n every = \"1m\"\n act = [emit(\"down\")]\n}")
	h.after(0, func() {
		h.readings = []Reading{{Var: LinkUp, Target: Target{ScopeLink, "eth0"}, Value: Bool(false), At: h.now}}
	})
	if h.pass(time.Hour); len(h.runs) != 1 || h.runs[0].start != start+2*time.Minute {
		t.Errorf("a state: runs %+v", h.runs)
	}
}

// A rehearsal begins at time 0.
func TestChangesAtOneInstantAreOneCheck(t *testing.T) {
	h := newHost(t, "1", compile(t, probeRule("2/3", "")))
	for _, ok := range []bool{false, true, false} {
		if firings, _ := h.e.Step(0, []Reading{{Var: SenseOK, Target: Target{ScopeSense, "probe"}, Value: Bool(ok)}}); len(firings) > 0 {
			t.Fatal("the rule fires after one check")
		}
	}
}
