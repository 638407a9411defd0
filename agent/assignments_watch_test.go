package agent

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// TestRejectedHostWaitsForFreshAssignments: a host that could not join because its name was in use has
// stale assignments. It gives the leader as long to answer as after a start.
func TestRejectedHostWaitsForFreshAssignments(t *testing.T) {
	for name, c := range map[string]struct{ refusedFor, want time.Duration }{
		"never refused":        {0, confirmTimeout},
		"refused at its start": {time.Second, confirmTimeout},
		"refused for long":     {20500 * time.Millisecond, 20*time.Second + confirmTimeout},
		"refused all the time": {time.Hour, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				start, at := time.Now(), time.Duration(0)
				startCopiesAfterLeaderTimeout(ctx, func() bool { return time.Since(start) < c.refusedFor }, func() { at = time.Since(start) })
				if at != c.want {
					t.Errorf("the copies start after %s, want %s", at, c.want)
				}
			})
		})
	}
}
