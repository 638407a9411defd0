package leader

import (
	"testing"
	"time"

	"pgregory.net/rapid"
)

// TestUnresponsiveVoterCandidateIsRetriedWithBackoff: in any history of answers a host that does not
// answer is asked at growing intervals, is passed over in between, and is never given up.
func TestUnresponsiveVoterCandidateIsRetriedWithBackoff(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		v := voterRequestBackoff{hosts: map[string]raftStartStopAttempts{}}
		now := time.Unix(1000, 0)
		alive, last, pause := now, time.Time{}, time.Duration(0)
		for range rapid.IntRange(1, 2000).Draw(t, "seconds") {
			now = now.Add(time.Second)
			if rapid.IntRange(0, 500).Draw(t, "comes back") == 0 {
				alive, last, pause = now, time.Time{}, 0
			}
			asked := v.shouldSendRequest("h2", true, alive, now)
			if asked && !last.IsZero() && now.Sub(last) < min(2*pause, maxAskDelay) {
				t.Fatalf("asked again after %s, before after %s", now.Sub(last), pause)
			}
			if !asked && now.Sub(last) > maxAskDelay {
				t.Fatalf("not asked for %s", now.Sub(last))
			}
			if asked {
				if !last.IsZero() {
					pause = now.Sub(last)
				}
				last = now
				v.recordAnswer("h2", false, now)
			}
			if v.failingSince("h2", false, alive, now).IsZero() {
				t.Fatal("not passed over right after a failure, or before the next ask")
			}
		}
		if !v.failingSince("h2", true, alive, now).IsZero() {
			t.Fatal("passed over although its server runs by now")
		}
		v.recordAnswer("h2", true, now)
		if !v.failingSince("h2", false, alive, now).IsZero() {
			t.Fatal("passed over although it has answered")
		}
	})
}
