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
	h := newHealthTracker(epoch, oneCheck(2, 10*time.Second), false)
	at := func(d time.Duration) time.Time { return epoch.Add(d) }
	for i := range 9 {
		h.recordProbeResult(at(time.Duration(i)*time.Second), Probed{Check: 0, Outcome: Failed, Why: "refused"})
	}
	if _, bad := h.failingCheck(); bad {
		t.Fatal("failures within the grace counted")
	}
	h.recordProbeResult(at(10*time.Second), Probed{Check: 0, Outcome: Failed, Why: "refused"})
	h.recordProbeResult(at(11*time.Second), Probed{Check: 0, Outcome: Unknown, Why: "no answer from a starved host"})
	h.recordProbeResult(at(12*time.Second), Probed{Check: 0, Outcome: Passed, Why: ""})
	h.recordProbeResult(at(13*time.Second), Probed{Check: 0, Outcome: Failed, Why: "refused"})
	if _, bad := h.failingCheck(); bad || !h.isReady(at(13*time.Second)) {
		t.Fatal("two failures that were not in a row made it unhealthy")
	}
	h.recordProbeResult(at(14*time.Second), Probed{Check: 0, Outcome: Unknown, Why: ""})
	h.recordProbeResult(at(15*time.Second), Probed{Check: 0, Outcome: Failed, Why: "refused"})
	if a, bad := h.failingCheck(); !bad || a != (checkFailure{"c", 2, "c: refused", true}) || h.isReady(at(15*time.Second)) {
		t.Fatalf("two in a row with an unknown between: %+v %v", a, bad)
	}
	h.recordProbeResult(at(16*time.Second), Probed{Check: 0, Outcome: Passed, Why: ""})
	if _, bad := h.failingCheck(); bad || !h.isReady(at(16*time.Second)) {
		t.Fatal("did not recover")
	}
	h.recordProbeResult(at(16*time.Second), Probed{Check: 7, Outcome: Failed, Why: "no such check"}) // must not panic
}

func TestSkippedProbesNeverCount(t *testing.T) {
	h := newHealthTracker(epoch, oneCheck(1, 0), false)
	h.recordProbeResult(epoch, Probed{Outcome: Skipped})
	if h.isReady(epoch) {
		t.Fatal("a copy is ready without a probe")
	}
	h.recordProbeResult(epoch, Probed{Outcome: Passed})
	for now := epoch; now.Before(epoch.Add(3 * maxInconclusive)); now = now.Add(time.Second) {
		h.recordProbeResult(now, Probed{Outcome: Skipped})
		if _, bad := h.failingCheck(); bad || !h.isReady(now) || len(h.takeDueChecks(now.Add(time.Second))) != 1 {
			t.Fatalf("after %v: %+v", now.Sub(epoch), h.checks[0])
		}
	}
}

func TestACheckIsProbedOneAtATime(t *testing.T) {
	h := newHealthTracker(epoch, oneCheck(1, 0), false)
	if got := h.takeDueChecks(epoch); len(got) != 1 {
		t.Fatalf("due at once: %v", got)
	}
	if got := h.takeDueChecks(epoch.Add(time.Hour)); len(got) != 0 || !h.nextWake(epoch.Add(time.Hour)).IsZero() {
		t.Fatal("due again while a probe is in flight")
	}
	h.recordProbeResult(epoch.Add(time.Minute), Probed{Check: 0, Outcome: Passed, Why: ""})
	if at := h.nextWake(epoch.Add(time.Minute)); !at.Equal(epoch.Add(time.Minute + time.Second)) {
		t.Fatalf("next at %s", at)
	}
}

// An Unknown result changes nothing, at any position in the sequence.
func TestUnknownProbeResultChangesNothing(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		results := rapid.SliceOf(rapid.SampledFrom([]Outcome{Passed, Failed, Unknown})).Draw(t, "results")
		p := oneCheck(rapid.IntRange(1, 4).Draw(t, "failures"), 0)
		with, without := newHealthTracker(epoch, p, false), newHealthTracker(epoch, p, false)
		for _, o := range results {
			with.recordProbeResult(epoch, Probed{Outcome: o, Why: "x"})
			if o != Unknown {
				without.recordProbeResult(epoch, Probed{Outcome: o, Why: "x"})
			}
		}
		_, a := with.failingCheck()
		_, b := without.failingCheck()
		if a != b || with.isReady(epoch) != without.isReady(epoch) {
			t.Fatalf("unhealthy %v and %v", a, b)
		}
	})
}

// Unknown results are ignored for only a minute, because the copy itself may be
// overloading its host.
func TestLongInconclusiveProbesCountAsFailures(t *testing.T) {
	p := oneCheck(3, 0)
	h := newHealthTracker(epoch, p, false)
	h.recordProbeResult(epoch, Probed{Outcome: Passed})
	for s := 1; ; s++ {
		now := epoch.Add(time.Duration(s) * time.Second)
		o := Unknown
		if s == 50 {
			o = Passed // restarts the minute
		}
		h.recordProbeResult(now, Probed{Outcome: o, Why: "no answer", Timeout: true})
		if a, bad := h.failingCheck(); bad {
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
func TestCopyGetsNoTrafficWhileItsCheckIsInconclusive(t *testing.T) {
	h := newHealthTracker(epoch, oneCheck(3, 0), false)
	for _, probe := range []struct {
		at      time.Duration
		outcome Outcome
		doubted bool
	}{{0, Passed, false}, {5, Unknown, false}, {10, Unknown, true}, {15, Passed, false}, {20, Failed, false}, {25, Failed, true}} {
		now := epoch.Add(probe.at * time.Second)
		h.recordProbeResult(now, Probed{Outcome: probe.outcome})
		if (h.trafficDivertReason() != "") != probe.doubted || !h.isReady(now) {
			t.Errorf("%+v: the doubt is %q; ready: %v", probe, h.trafficDivertReason(), h.isReady(now))
		}
	}
}

func TestOnlyFrequentCrashesCountAsACrashLoop(t *testing.T) {
	for runs, repeated := range map[time.Duration]bool{3 * time.Minute: true, 15 * time.Minute: false} {
		w := newWorld(t, half)
		w.program = exitsAfter(runs, 1)
		w.want("v1", 1)
		w.run(time.Hour + time.Minute)
		crashes := w.s.Status().Crashes
		if (crashes.CountIfCrashLooping(w.now) > 0) != repeated || crashes.CountIfCrashLooping(w.now.Add(crashesExpire)) > 0 {
			t.Errorf("a crash every %v: %+v at %v", runs, crashes, w.now)
		}
	}
}

func TestExitsWithSuccessAreNoCrashes(t *testing.T) {
	w := newWorld(t, half)
	w.program = exitsAfter(3*time.Minute, 0)
	w.want("v1", 1)
	if w.run(time.Hour); len(w.starts) < 10 || w.s.Status().Crashes.CountIfCrashLooping(w.now) > 0 {
		t.Errorf("%d starts, %+v", len(w.starts), w.s.Status().Crashes)
	}
}

// Each probe times out, and passes a second later.
func TestProbesThatPassAfterTheirTimeoutKeepACopyReadyForALimitedTime(t *testing.T) {
	h := newHealthTracker(epoch, oneCheck(3, 0), false)
	h.recordProbeResult(epoch, Probed{Outcome: Passed})
	now := epoch
	for ; h.isReady(now); now = now.Add(5 * time.Second) {
		h.recordProbeResult(now, Probed{Outcome: Failed, Timeout: true})
		if h.recordProbeResult(now.Add(time.Second), Probed{Outcome: Passed, Late: true}); h.trafficDivertReason() != "" && h.isReady(now) || !h.isBusy() {
			t.Fatalf("after %v: the doubt is %q; busy: %v", now.Sub(epoch), h.trafficDivertReason(), h.isBusy())
		}
	}
	if took := now.Sub(epoch); took < maxInconclusive || took > maxInconclusive+20*time.Second {
		t.Errorf("unhealthy after %v", took)
	}

	if h.recordProbeResult(now.Add(busyFor), Probed{Outcome: Passed}); h.isBusy() {
		t.Error("the copy is busy for ever")
	}
}

func TestCopyIsBusyWhenItsCheckSlowsDown(t *testing.T) {
	h := newHealthTracker(epoch, oneCheck(3, 0), false)
	for _, answer := range []struct {
		took time.Duration
		busy bool
	}{{time.Second, false}, {1200 * time.Millisecond, false}, {700 * time.Millisecond, false}, {1200 * time.Millisecond, true}} {
		if h.recordProbeResult(epoch, Probed{Outcome: Passed, Took: answer.took}); h.isBusy() != answer.busy {
			t.Errorf("after an answer in %v, busy is %v", answer.took, h.isBusy())
		}
	}
}

func TestSlowExtraProbeMarksACopyBusyWithoutFailingItsCheck(t *testing.T) {
	h := newHealthTracker(epoch, oneCheck(1, 0), false)
	h.recordProbeResult(epoch, Probed{Outcome: Passed, Took: 100 * time.Millisecond})
	if limit := (&Supervisor{health: h}).SlowAfter(0); limit != 500*time.Millisecond || h.isBusy() {
		t.Errorf("a probe is slow after %v, and busy is %v", limit, h.isBusy())
	}

	if h.recordProbeResult(epoch, Probed{Slow: true, Took: slowAfter}); h.isBusy() {
		t.Error("a limit from before the check's first answer makes the copy busy")
	}

	h.recordProbeResult(epoch, Probed{Slow: true, Took: 500 * time.Millisecond})
	if fails, _ := h.longestFailureStreak(); !h.isBusy() || fails > 0 || !h.isReady(epoch) || h.trafficDivertReason() != "" {
		t.Errorf("after a slow probe: busy is %v, with %d failures", h.isBusy(), fails)
	}
}

func TestLateErrorResponseCountsAsFailure(t *testing.T) {
	h := newHealthTracker(epoch, oneCheck(3, 0), false)
	for _, result := range []Probed{{Outcome: Passed}, {Outcome: Failed, Timeout: true}, {Outcome: Failed}, {Outcome: Passed, Late: true}} {
		h.recordProbeResult(epoch, result)
	}
	if fails, _ := h.longestFailureStreak(); fails != 2 {
		t.Errorf("%d failures", fails)
	}
}
