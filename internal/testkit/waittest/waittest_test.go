package waittest

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

// failure records the message of a failed wait.
type failure string

func (*failure) Helper() {}

func (f *failure) Fatalf(format string, args ...any) { *f = failure(fmt.Sprintf(format, args...)) }

func TestWaitEndsSoonAfterTheConditionHolds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, after := range []time.Duration{0, 3 * time.Millisecond, Timeout} {
			at := time.Now().Add(after)
			took := Until(t, "the time has come", func() bool { return !time.Now().Before(at) })
			if took < after || took > after+min(after, 20*time.Millisecond) {
				t.Errorf("the condition held after %s, and the wait took %s", after, took)
			}
		}
	})
}

func TestUntilPollsAnExpensiveConditionForASmallShareOfTheWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const cost = 30 * time.Millisecond // of a command
		var spent time.Duration
		at := time.Now().Add(10 * time.Second)
		took := Until(t, "the time has come", func() bool {
			time.Sleep(cost)
			spent += cost
			return time.Now().After(at)
		})
		if spent > took/8 || took > 10500*time.Millisecond {
			t.Errorf("the condition ran for %s of %s", spent, took)
		}
	})
}

func TestTimedOutWaitReportsTheLastError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var got failure
		tries := 0
		took := For(&got, "web is ready", func() error { tries++; return fmt.Errorf("try %d", tries) })
		if want := fmt.Sprintf("web is ready: not within 2m0s: try %d", tries); string(got) != want || took < Timeout {
			t.Errorf("after %s: %q, want %q", took, got, want)
		}
		if took := Within(&got, time.Second, "never", True(func() bool { return false })); took > 2*time.Second {
			t.Errorf("a limit of 1s ended after %s", took)
		}
	})
}
