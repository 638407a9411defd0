package overload

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// history feeds a governor the lateness of each sample, and returns the slowdown after each.
func history(g *overloadEstimator, now *time.Time, late ...time.Duration) (slowdowns []int) {
	for _, d := range late {
		*now = now.Add(d)
		*now = now.Add(g.step(d, *now))
		slowdowns = append(slowdowns, g.slowdown)
	}
	return slowdowns
}

func TestSlowdownFactorFollowsTheMedianTimerDelay(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		late []time.Duration
		want []int
	}{
		"punctual":      {[]time.Duration{ms, 49 * ms, 49 * ms, 49 * ms}, []int{1, 1, 1, 1}},
		"two pauses":    {[]time.Duration{time.Hour, 0, time.Minute, 0, 0}, []int{1, 1, 1, 1, 1}},
		"a little late": {[]time.Duration{60 * ms, 60 * ms, 60 * ms}, []int{1, 1, 2}},
		"starved":       {[]time.Duration{time.Second, 5 * time.Second, time.Minute}, []int{1, 1, MaxSlowdown}},
	} {
		if got := history(&overloadEstimator{slowdown: 1}, new(time.Now()), c.late...); !slices.Equal(got, c.want) {
			t.Errorf("%s: slowdowns %v, want %v", name, got, c.want)
		}
	}
}

func TestSlowdownFactorHalvesStepByStepAfterAnOverload(t *testing.T) {
	for late, want := range map[time.Duration]time.Duration{time.Millisecond: 16 * time.Second, 30 * time.Millisecond: 28 * time.Second} {
		g, now := &overloadEstimator{slowdown: 1}, time.Now()
		history(g, &now, slices.Repeat([]time.Duration{time.Second}, 20)...)
		freed, steps := now, []int{g.slowdown}
		for g.slowdown > 1 && now.Sub(freed) < time.Minute {
			steps = append(steps, history(g, &now, late)...)
		}
		if steps = slices.Compact(steps); !slices.Equal(steps, []int{16, 8, 4, 2, 1}) || now.Sub(freed).Truncate(time.Second) != want {
			t.Errorf("with timers %s late: slowdowns %v within %s, want %s", late, steps, now.Sub(freed), want)
		}
	}
}

func TestNoSlowdownWhileTimersFireOnTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		var m Meter
		m.Run(ctx, func(slowdown int) { t.Errorf("slowdown %d", slowdown) })
		if m.SlowdownFactor() != 1 {
			t.Errorf("slowdown %d", m.SlowdownFactor())
		}
	})
}
