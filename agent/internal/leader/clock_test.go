package leader

import (
	"strconv"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

func TestClockSkewIsJudgedAgainstTheMajority(t *testing.T) {
	now := time.Now()
	year := 365 * 24 * time.Hour
	for _, c := range []struct {
		what   string
		off    []time.Duration // of the hosts' clocks, the leader's first
		leader time.Duration   // by how much the leader's is wrong
	}{
		{"one host", []time.Duration{0}, 0},
		{"all agree", []time.Duration{0, time.Second, -time.Second}, 0},
		{"another is wrong", []time.Duration{0, 0, 2 * year}, 0},
		{"the leader is ahead", []time.Duration{2 * year, 0, 0}, 2 * year},
		{"the leader is behind", []time.Duration{-50 * year, 0, 0, 0, 3 * year}, -50 * year},
		{"two that differ", []time.Duration{year, 0}, 0},
	} {
		o := newHostReports(paceOf(5))
		leader := now.Add(c.leader)
		for i, off := range c.off {
			o.store(peerapi.Report{Host: string(rune('a' + i)), Boot: "b", Seq: 1, Clock: now.Add(off).UnixMilli()}, leader)
		}
		o.store(peerapi.Report{Host: "old", Boot: "b", Seq: 1}, leader) // from an agent that sends no time
		want := now
		if len(c.off) == 2 {
			want = leader
		}
		if got := time.UnixMilli(o.cachedClockMillis(leader.Add(time.Second))); got.Sub(want.Add(time.Second)).Abs() > 2*time.Second {
			t.Errorf("%s: it is %s, want %s", c.what, got, want)
		}
	}
}

// A leader answers each report with the time. It must not compare the clocks of all hosts
// for each of them.
func TestLeaderAnswersReportsFromACachedClockWithoutAllocating(t *testing.T) {
	tiertest.Slow(t, "measures memory, which the race detector changes")
	o, now := newHostReports(paceOf(5)), time.Now()
	for i := range 1000 {
		o.store(peerapi.Report{Host: strconv.Itoa(i), Boot: "b", Seq: 1, Clock: now.UnixMilli()}, now)
	}
	want := o.cachedClockMillis(now) + 500
	if n := testing.AllocsPerRun(100, func() {
		if got := o.cachedClockMillis(now.Add(500 * time.Millisecond)); got != want {
			t.Errorf("it is %d, want %d", got, want)
		}
	}); n > 0 {
		t.Errorf("%v allocations for one report", n)
	}
}
