package sleep

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestSleepEndsAfterItsDurationOrWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		if !For(t.Context(), time.Minute) || time.Since(began) != time.Minute {
			t.Errorf("waited %s", time.Since(began))
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		began = time.Now()
		if For(ctx, time.Minute) || time.Since(began) != time.Second {
			t.Errorf("waited %s after ctx ended", time.Since(began)-time.Second)
		}
	})
}

func TestTicksOfDifferentIntervalsCoincide(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		For(t.Context(), UntilNextTick(10*time.Second))
		if two, five := UntilNextTick(2*time.Second), UntilNextTick(5*time.Second); two != 2*time.Second || five != 5*time.Second {
			t.Errorf("after a common tick, the next ones are in %s and %s", two, five)
		}
	})
}
