package server

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// A deposed leader holds a read of each of 5,000 hosts, and finds no other leader for 20 s.
func TestLeaderLookupRetriesAreSharedAmongRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s dispatcher
		var retries atomic.Int64
		var requests sync.WaitGroup
		begun := time.Now()
		for range 5000 {
			requests.Go(func() {
				for s.awaitLeader(t.Context()) && time.Since(begun) < 20*time.Second {
					retries.Add(1)
				}
			})
		}
		requests.Wait()
		if n := retries.Load(); n > 20*500 {
			t.Errorf("%d retries in 20 s", n)
		}
		begun = time.Now()
		if s.awaitLeader(t.Context()); time.Since(begun) != leaderRetry {
			t.Errorf("a single request waits for %s", time.Since(begun))
		}
	})
}
