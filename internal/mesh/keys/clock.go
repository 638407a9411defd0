package keys

import (
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/trust"
)

const (
	// clockTolerance is the largest correction of the mesh's clock that is applied at once. A larger one is applied only
	// after clockChangeDelay.
	clockTolerance = time.Minute
	// clockChangeDelay is how long most hosts must show a different time before the mesh adopts it. A new leader knows
	// only its own clock until hosts have reported theirs.
	clockChangeDelay = time.Minute
)

// meshClock maintains a time that all hosts share for signing and validating certificates, so that a host with a wrong
// system clock is not locked out. The leader follows the system clocks of the majority of hosts. All other hosts follow the
// leader.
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
	c.id.SetExpiryCheckTime(t)
}

// followMajorityTime sets the mesh's clock to the time that most hosts' system clocks show. A jump larger than clockTolerance
// is applied only once it has persisted for clockChangeDelay. The other hosts follow the leader's result.
func (c *meshClock) followMajorityTime(t time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if t.Sub(c.id.ExpiryCheckTime()).Abs() > clockTolerance {
		if c.differsSince.IsZero() {
			c.differsSince = time.Now()
		}
		if time.Since(c.differsSince) < clockChangeDelay {
			return
		}
	}
	c.differsSince = time.Time{}
	c.id.SetExpiryCheckTime(t)
}

// shouldAdoptTime reports whether this host should take over a voter's time for validating certificates. A voter in contact
// with the leader is always believed. Any other voter is believed only if that makes its seemingly expired certificate
// valid, so that the two hosts can connect and elect a leader.
func shouldAdoptTime(localTime, voterTime, voterCertExpiry time.Time, voterHasLeader bool) bool {
	return voterHasLeader || localTime.After(voterCertExpiry) && !voterTime.After(voterCertExpiry)
}
