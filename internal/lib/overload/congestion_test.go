package overload

import (
	"testing"
	"time"
)

func TestCongestionRisesImmediatelyAndDecays(t *testing.T) {
	const s = time.Second
	var c congestion
	begun := time.Now()
	for _, step := range []struct {
		at, took time.Duration
		rises    bool
		want     int
	}{
		{0, s - 1, false, 1},
		{1 * s, s, true, 2},
		{2 * s, time.Minute, true, 8},
		{11 * s, 2 * s, false, 8}, // a shorter one neither lowers nor prolongs it
		{12 * s, 0, false, 4},
		{21 * s, 2 * s, false, 4}, // an equal one prolongs it
		{30 * s, 0, false, 4},
		{31 * s, 0, false, 2},
		{41 * s, 0, false, 1},
		{1000 * time.Hour, 0, false, 1},
	} {
		now := begun.Add(step.at)
		if rose := c.recordHandshake(step.took, now); rose != step.rises || c.slowdown(now) != step.want {
			t.Errorf("%+v: rose %t, slowdown %d", step, rose, c.slowdown(now))
		}
	}
}

func TestOnlyAShortRaftTermCountsAsCongestion(t *testing.T) {
	var c congestion
	now := time.Now()
	for i, term := range []time.Duration{0, shortTerm, time.Hour, shortTerm - 1} {
		now = now.Add(term)
		if rose := c.recordElection(now); rose != (i == 3) || rose != (c.slowdown(now) == maxCongestion) {
			t.Errorf("after a term of %s: rose %t, slowdown %d", term, rose, c.slowdown(now))
		}
	}
}
