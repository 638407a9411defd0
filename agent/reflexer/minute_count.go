package reflexer

import (
	"time"

	"github.com/ganglion-mesh/ganglion/reflexes"
)

// minuteCount sums what has happened within the last minute, by whole seconds. Nothing counts for
// longer than 59 s. So after the default cooldown a rule no longer sees what it has answered.
type minuteCount struct {
	seconds [59]struct{ at, n int64 }
}

func (c *minuteCount) add(now reflexes.Boot, n int64) {
	at := int64(now / time.Second)
	second := &c.seconds[at%int64(len(c.seconds))]
	if second.at != at {
		second.at, second.n = at, 0
	}
	second.n += n
}

func (c *minuteCount) sum(now reflexes.Boot) (n int64) {
	for _, second := range c.seconds {
		if int64(now/time.Second)-second.at < int64(len(c.seconds)) {
			n += second.n
		}
	}
	return n
}
