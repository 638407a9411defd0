package keys

import (
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/trust"
)

const (
	// clockTolerance is the largest difference between the mesh's time and the majority of the hosts' clocks that is
	// corrected at once. A larger one must last for clockChangeDelay.
	clockTolerance = time.Minute
	// clockChangeDelay is how long most hosts must show a different time before the mesh adopts it. A new leader knows
	// only its own clock until hosts have reported theirs.
	clockChangeDelay = time.Minute
)

// meshClock sets the time by which this host signs certificates and checks their expiry. The leader adopts the time on
// most hosts, and all others adopt the leader's, so that one wrong clock locks no host out.
type meshClock struct {
	id *trust.Identity

	mu           sync.Mutex
	differsSince time.Time // when the majority's time began to differ from this clock; zero while they agree
}

// followLeader adopts the leader's time.
func (c *meshClock) followLeader(t time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.differsSince = time.Time{}
	c.id.SetTime(t)
}

// observeMajority sets this clock to t, the time that the majority of hosts have. A difference above clockTolerance must
// first last for clockChangeDelay. The leader calls it, and so do hosts whose leader runs an earlier release.
func (c *meshClock) observeMajority(t time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if t.Sub(c.id.Now()).Abs() > clockTolerance {
		if c.differsSince.IsZero() {
			c.differsSince = time.Now()
		}
		if time.Since(c.differsSince) < clockChangeDelay {
			return
		}
	}
	c.differsSince = time.Time{}
	c.id.SetTime(t)
}

// shouldAdoptTime reports whether a host should replace its own time with voterTime. It always should if the voter is in
// contact with the leader (fresh), because that voter has the mesh's time. Otherwise it should only if the voter's
// certificate has expired by the host's time but not by the voter's, so that the two can connect and elect a leader.
func shouldAdoptTime(own, voterTime, expires time.Time, fresh bool) bool {
	return fresh || own.After(expires) && !voterTime.After(expires)
}
