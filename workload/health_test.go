package workload

import (
	"testing"
	"time"

	"pgregory.net/rapid"
)

func oneCheck(failures int, grace time.Duration) Policy {
	return Policy{Settle: DefaultSettle, Checks: []CheckPolicy{{Name: "c", Every: time.Second, Grace: grace, Failures: failures, Live: true}}}
}

func TestFailuresCountOnlyPastTheGraceAndInARow(t *testing.T) {
	h := newHealth(epoch, oneCheck(2, 10*time.Second), false)
	at := func(d time.Duration) time.Time { return epoch.Add(d) }
	for i := range 9 {
		h.result(at(time.Duration(i)*time.Second), Probed{Check: 0, Outcome: Failed, Why: "refused"})
	}
	if _, bad := h.unhealthy(); bad {
		t.Fatal("failures within the grace counted")
	}
	h.result(at(10*time.Second), Probed{Check: 0, Outcome: Failed, Why: "refused"})
	h.result(at(11*time.Second), Probed{Check: 0, Outcome: Unknown, Why: "no answer from a starved host"})
	h.result(at(12*time.Second), Probed{Check: 0, Outcome: Passed, Why: ""})
	h.result(at(13*time.Second), Probed{Check: 0, Outcome: Failed, Why: "refused"})
	if _, bad := h.unhealthy(); bad || !h.ready(at(13*time.Second)) {
		t.Fatal("two failures that were not in a row made it unhealthy")
	}
	h.result(at(14*time.Second), Probed{Check: 0, Outcome: Unknown, Why: ""})
	h.result(at(15*time.Second), Probed{Check: 0, Outcome: Failed, Why: "refused"})
	if a, bad := h.unhealthy(); !bad || a != (checkFailure{"c", 2, "c: refused", true}) || h.ready(at(15*time.Second)) {
		t.Fatalf("two in a row with an unknown between: %+v %v", a, bad)
	}
	h.result(at(16*time.Second), Probed{Check: 0, Outcome: Passed, Why: ""})
	if _, bad := h.unhealthy(); bad || !h.ready(at(16*time.Second)) {
		t.Fatal("did not recover")
	}
	h.result(at(16*time.Second), Probed{Check: 7, Outcome: Failed, Why: "no such check"}) // must not panic
}

func TestACheckIsProbedOneAtATime(t *testing.T) {
	h := newHealth(epoch, oneCheck(1, 0), false)
	if got := h.due(epoch); len(got) != 1 {
		t.Fatalf("due at once: %v", got)
	}
	if got := h.due(epoch.Add(time.Hour)); len(got) != 0 || !h.wake(epoch.Add(time.Hour)).IsZero() {
		t.Fatal("due again while a probe is in flight")
	}
	h.result(epoch.Add(time.Minute), Probed{Check: 0, Outcome: Passed, Why: ""})
	if at := h.wake(epoch.Add(time.Minute)); !at.Equal(epoch.Add(time.Minute + time.Second)) {
		t.Fatalf("next at %s", at)
	}
}

// An Unknown result changes nothing, at any position in the sequence.
func TestUnknownNeitherCountsNorClears(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		results := rapid.SliceOf(rapid.SampledFrom([]Outcome{Passed, Failed, Unknown})).Draw(t, "results")
		p := oneCheck(rapid.IntRange(1, 4).Draw(t, "failures"), 0)
		with, without := newHealth(epoch, p, false), newHealth(epoch, p, false)
		for _, o := range results {
			with.result(epoch, Probed{Outcome: o, Why: "x"})
			if o != Unknown {
				without.result(epoch, Probed{Outcome: o, Why: "x"})
			}
		}
		_, a := with.unhealthy()
		_, b := without.unhealthy()
		if a != b || with.ready(epoch) != without.ready(epoch) {
			t.Fatalf("unhealthy %v and %v", a, b)
		}
	})
}

// Unknown results are ignored for only a minute, because the copy itself may be
// overloading its host.
func TestUnknownCountsInTheEnd(t *testing.T) {
	p := oneCheck(3, 0)
	h := newHealth(epoch, p, false)
	h.result(epoch, Probed{Outcome: Passed})
	for s := 1; ; s++ {
		now := epoch.Add(time.Duration(s) * time.Second)
		o := Unknown
		if s == 50 {
			o = Passed // restarts the minute
		}
		h.result(now, Probed{Outcome: o, Why: "no answer", Timeout: true})
		if a, bad := h.unhealthy(); bad {
			if want := 50 + 1 + 60 + 2; s != want || a.why != "c: no answer" {
				t.Errorf("unhealthy after %d s, want %d: %+v", s, want, a)
			}
			return
		}
		if s > 1000 {
			t.Fatal("healthy for ever, without an answer")
		}
	}
}

// On a busy host a timeout is Unknown, and restarts nothing. It still steers the traffic away.
func TestCopyIsDoubtedWhileItsCheckDoesNotPass(t *testing.T) {
	h := newHealth(epoch, oneCheck(3, 0), false)
	for _, probe := range []struct {
		at      time.Duration
		outcome Outcome
		doubted bool
	}{{0, Passed, false}, {5, Unknown, false}, {10, Unknown, true}, {15, Passed, false}, {20, Failed, false}, {25, Failed, true}} {
		now := epoch.Add(probe.at * time.Second)
		h.result(now, Probed{Outcome: probe.outcome})
		if (h.doubt() != "") != probe.doubted || !h.ready(now) {
			t.Errorf("%+v: the doubt is %q; ready: %v", probe, h.doubt(), h.ready(now))
		}
	}
}

func TestCrashesThatRepeat(t *testing.T) {
	for runs, repeated := range map[time.Duration]bool{3 * time.Minute: true, 15 * time.Minute: false} {
		w := newWorld(t, half)
		w.program = exitsAfter(runs, 1)
		w.want("v1", 1)
		w.run(time.Hour + time.Minute)
		crashes := w.s.Status().Crashes
		if (crashes.Repeated(w.now) > 0) != repeated || crashes.Repeated(w.now.Add(crashesEnd)) > 0 {
			t.Errorf("a crash every %v: %+v at %v", runs, crashes, w.now)
		}
	}
}

func TestExitsWithSuccessAreNoCrashes(t *testing.T) {
	w := newWorld(t, half)
	w.program = exitsAfter(3*time.Minute, 0)
	w.want("v1", 1)
	if w.run(time.Hour); len(w.starts) < 10 || w.s.Status().Crashes.Repeated(w.now) > 0 {
		t.Errorf("%d starts, %+v", len(w.starts), w.s.Status().Crashes)
	}
}
