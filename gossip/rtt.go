package gossip

import (
	"sync"
	"time"
)

// roundTripTable holds the round-trip time of this host's last probe of each other host. memberlist probes the hosts in
// turn, one per ProbeInterval. The type is safe for concurrent use, and takes no other lock while it holds its own.
type roundTripTable struct {
	mu   sync.Mutex
	last map[string]roundTrip // the latest round trip, by host name
}

type roundTrip struct {
	took time.Duration
	at   time.Time
}

func (t *roundTripTable) record(host string, took time.Duration, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.last == nil {
		t.last = map[string]roundTrip{}
	}
	t.last[host] = roundTrip{took, now}
}

func (t *roundTripTable) get(host string, now time.Time) (took, age time.Duration, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	one, ok := t.last[host]
	return one.took, max(now.Sub(one.at), 0), ok
}

// dropStale drops the round trips of hosts that have not answered for long.
func (t *roundTripTable) dropStale(now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for host, one := range t.last {
		if now.Sub(one.at) >= forgetAfter {
			delete(t.last, host)
		}
	}
}
