package reflexer

import (
	"time"

	"github.com/ganglion-mesh/ganglion/reflexes"
)

// lastMinuteCounter counts the events of the last minute, in one-second buckets. The window is really 59 seconds, just under
// a rule's default cooldown, so that the same events cannot trigger a rule twice.
type lastMinuteCounter struct {
	seconds [59]struct{ at, n int64 }
}

func (c *lastMinuteCounter) add(now reflexes.Uptime, n int64) {
	at := int64(now / time.Second)
	second := &c.seconds[at%int64(len(c.seconds))]
	if second.at != at {
		second.at, second.n = at, 0
	}
	second.n += n
}

func (c *lastMinuteCounter) sum(now reflexes.Uptime) (n int64) {
	for _, second := range c.seconds {
		if int64(now/time.Second)-second.at < int64(len(c.seconds)) {
			n += second.n
		}
	}
	return n
}
