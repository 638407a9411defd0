package reflexer

import (
	"time"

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

// permitDenialBackoff keeps this host from asking again too soon after it failed to get the leader's permission for a
// mesh-wide action. The zero value means that no back-off is in force.
type permitDenialBackoff struct {
	last  permitDeniedError
	times int // number of consecutive denials
	until reflexes.Boot
}

func (d *permitDenialBackoff) add(err *permitDeniedError, now reflexes.Boot) {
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
	d.last, d.until = *err, now+min(first<<min(d.times, 6), maxDenialBackoff)
	d.times++
}

// restrict amends the results of a triggered rule's safety checks, so that the action is denied while the back-off lasts.
// Actions that are authorized by a lease, such as taking over an IP address, are exempt.
func (d *permitDenialBackoff) restrict(f reflexes.Firing, a reflexes.Authority, now reflexes.Boot) reflexes.Authority {
	if now < d.until && !f.Rung.Leased() {
		a.Permitted, a.NoToken, a.Lacks, a.AskAt = false, d.last.noToken, d.last.why, d.until
	}
	return a
}
