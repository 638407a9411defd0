package mesh

import (
	"testing"
	"time"
)

func paceOf(hosts, slowdown int) AdaptiveTiming {
	return AdaptiveTiming{Hosts: func() int { return hosts }, Slowdown: func() int { return slowdown }}
}

func TestHeartbeatIntervalGrowsWithMeshSizeAndOverload(t *testing.T) {
	for _, c := range []struct{ hosts, slowdown, seconds int }{
		{0, 1, 2}, {200, 1, 2}, {1000, 1, 10}, {5000, 1, 30}, {5, 4, 8}, {1000, 4, 40}, {5000, 16, 60},
	} {
		if got := paceOf(c.hosts, c.slowdown).Heartbeat(); got != time.Duration(c.seconds)*time.Second {
			t.Errorf("%d hosts, slowdown %d: %s, want %d s", c.hosts, c.slowdown, got, c.seconds)
		}
	}
}

// Hosts without a leader never ask more often than a thousand times a second together, and soon
// much less. A small mesh keeps asking at once.
func TestLeaderLookupRetriesSlowDownInALargeMesh(t *testing.T) {
	for _, hosts := range []int{5, 200, 1000, 5000} {
		p := paceOf(hosts, 1)
		first, last := float64(hosts)/p.RetryDelay(1).Seconds(), float64(hosts)/p.RetryDelay(1000).Seconds()
		if first > 1000 || last > 250 || paceOf(hosts, 4).RetryDelay(1) < min(4*p.RetryDelay(1), maxRetry) {
			t.Errorf("%d hosts retry %.0f times a second, and later %.0f times", hosts, first, last)
		}
	}
	if got := paceOf(5, 1).RetryDelay(1000); got != retryFirst {
		t.Errorf("five hosts wait %s", got)
	}
}
