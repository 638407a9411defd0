package reflexer

import (
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/doubling"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// The back-off before the leader is asked again after a denial starts at one of these values and doubles. A spent action
// budget takes minutes to refill, whereas a missing leader is usually replaced within seconds.
const (
	noTokenBackoff   = 15 * time.Second
	noLeaderBackoff  = 2 * time.Second
	maxDenialBackoff = time.Minute
)

// permitDeniedError ends an action that got no permit, for a reason that applies to every mesh-wide action. The action has
// changed nothing.
type permitDeniedError struct {
	why     string
	noToken bool // true if the leader refused, as at the rate limit; false if it was unreachable
}

func (e *permitDeniedError) Error() string { return e.why }

// Is reports whether target is ErrNotDone.
func (e *permitDeniedError) Is(target error) bool { return target == ErrNotDone }

// deniedActionBackoff keeps this host from asking again too soon after it failed to get the leader's permission for a
// mesh-wide action. The zero value means that no back-off is in force.
type deniedActionBackoff struct {
	last  permitDeniedError
	times int // number of consecutive denials
	until reflexes.Uptime
}

func (d *deniedActionBackoff) add(err *permitDeniedError, now reflexes.Uptime) {
	if now < d.until {
		return // another action was denied during the same back-off
	}
	if err.noToken != d.last.noToken || now-d.until > maxDenialBackoff {
		d.times = 0
	}
	first := noLeaderBackoff
	if err.noToken {
		first = noTokenBackoff
	}
	d.last, d.until = *err, now+doubling.Nth(d.times, first, maxDenialBackoff)
	d.times++
}

// denyDuringBackoff amends the results of a triggered rule's safety checks, so that the action is denied while the back-off lasts.
// Actions that are authorized by a lease, such as taking over an IP address, are exempt.
func (d *deniedActionBackoff) denyDuringBackoff(f reflexes.Firing, checks reflexes.SafeguardInputs, now reflexes.Uptime) reflexes.SafeguardInputs {
	if now < d.until && !f.Rung.Leased() {
		checks.Permitted, checks.NoToken, checks.Lacks, checks.AskAt = false, d.last.noToken, d.last.why, d.until
	}
	return checks
}
