package keys

import (
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/trust"
)

const (
	// clockTolerance is how far the time on most hosts may be from the mesh's to be taken at once.
	clockTolerance = time.Minute
	// clockPatience is for how long most hosts must have another time before it is taken. A new
	// leader knows only its own clock until hosts have reported theirs.
	clockPatience = time.Minute
)

// meshClock sets the time by which this host signs certificates and checks their ends. The leader
// takes the time on most hosts, and all others take the leader's, so that one wrong clock cuts nobody off.
type meshClock struct {
	id *trust.Identity

	mu      sync.Mutex
	differs time.Time // since when most hosts have had another time; zero: they have not
}

// follow takes the time of the leader.
func (c *meshClock) follow(t time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.differs = time.Time{}
	c.id.SetTime(t)
}

// hear takes the time on most hosts. The leader calls it, and so do the hosts of a leader of an
// earlier release.
func (c *meshClock) hear(t time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if t.Sub(c.id.Now()).Abs() > clockTolerance {
		if c.differs.IsZero() {
			c.differs = time.Now()
		}
		if time.Since(c.differs) < clockPatience {
			return
		}
	}
	c.differs = time.Time{}
	c.id.SetTime(t)
}

// believes reports whether a host with the time own takes the time of a voter, whose certificate
// lasts until ends. A voter that is in contact with the leader has the time of the mesh. Without a
// leader, the host takes a time that lets it accept that voter, so that the two can elect one.
func believes(own, voters, ends time.Time, fresh bool) bool {
	return fresh || own.After(ends) && !voters.After(ends)
}
