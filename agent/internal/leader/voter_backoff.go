package leader

import (
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/doubling"
)

const (
	firstAskDelay = 3 * time.Second // the first delay before a host gets the same request again
	maxAskDelay   = 5 * time.Minute
)

// voterRequestBackoff remembers which hosts the leader has asked to start or stop their Raft server. A host that does not comply
// is asked again with exponential back-off, and is passed over as a candidate meanwhile. It is safe for concurrent
// use.
type voterRequestBackoff struct {
	mu    sync.Mutex
	hosts map[string]raftStartStopAttempts
}

type raftStartStopAttempts struct {
	wantRunning bool
	times       int
	last        time.Time
	failed      time.Time // since when requests have failed; zero if the last one succeeded
}

func (a raftStartStopAttempts) nextAskAt() time.Time {
	return a.last.Add(doubling.Nth(a.times-1, firstAskDelay, maxAskDelay))
}

// shouldSendRequest reports whether to ask a host now, and records the request. The back-off resets when a
// host returns to gossip.
func (v *voterRequestBackoff) shouldSendRequest(host string, wantRaftRunning bool, aliveSince, now time.Time) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	a, asked := v.hosts[host]
	if !asked || a.wantRunning != wantRaftRunning || aliveSince.After(a.last) {
		a = raftStartStopAttempts{wantRunning: wantRaftRunning}
	} else if now.Before(a.nextAskAt()) {
		return false
	}
	a.times, a.last = a.times+1, now
	v.hosts[host] = a
	return true
}

// recordAnswer records whether the host has answered.
func (v *voterRequestBackoff) recordAnswer(host string, ok bool, now time.Time) {
	v.mu.Lock()
	defer v.mu.Unlock()
	a, asked := v.hosts[host]
	switch {
	case !asked:
		return
	case ok:
		a.failed = time.Time{}
	case a.failed.IsZero():
		a.failed = now
	}
	v.hosts[host] = a
}

// failingSince returns when the leader's requests to start or stop a host's Raft server began to fail. The result is
// non-zero only while the leader is backing off from that host. It is zero once the server is in the requested state.
func (v *voterRequestBackoff) failingSince(host string, raftRunning bool, aliveSince, now time.Time) time.Time {
	v.mu.Lock()
	defer v.mu.Unlock()
	a := v.hosts[host]
	if a.failed.IsZero() || a.wantRunning == raftRunning || aliveSince.After(a.last) || !now.Before(a.nextAskAt()) {
		return time.Time{}
	}
	return a.failed
}

// forget drops the hosts for which keep returns false.
func (v *voterRequestBackoff) forget(keep func(host string) bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for host := range v.hosts {
		if !keep(host) {
			delete(v.hosts, host)
		}
	}
}
