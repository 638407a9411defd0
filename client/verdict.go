package client

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/textfile"
)

// verdict is the result of one check of an awaited condition.
type verdict struct {
	done bool
	fail error  // the condition can no longer be met
	wait string // the reason to keep waiting, in one line
	mark string // changes between two checks if there was progress

	details   string        // for the progress: indented lines, each behind a line break
	stableFor time.Duration // for how long it must stay done before it counts
	shortfall error         // with done: the part of the request that cannot be met
	note      string        // a message to report at once, while the wait goes on

	result Result // with done; Wait adds the apps
}

// outcome returns the error with which the wait ends, if any.
func (v verdict) outcome() error {
	if v.fail != nil {
		return v.fail
	}
	return v.shortfall
}

// onceStable withholds done until it has lasted for v.stableFor. since tracks when done was
// first seen, and is zero otherwise.
func (v verdict) onceStable(since *time.Time) verdict {
	switch {
	case !v.done || v.stableFor == 0:
		*since = time.Time{}
		return v
	case since.IsZero():
		*since = time.Now()
	case time.Since(*since) >= v.stableFor:
		return v
	}
	v.done = false
	return v
}

// withNeeded adds why update.min_ready keeps a copy of the goal running.
func (v verdict) withNeeded(g goal, list []AppStatus) verdict {
	for _, st := range list {
		for _, cp := range st.Copies {
			if cp.Needed == "" || st.App != g.app && g.only[st.App] == "" && cp.Host != g.host {
				continue
			}
			why := cp.ID + " " + textfile.OneLine(cp.Needed)
			if v.note = cmp.Or(v.note, why); !strings.Contains(v.wait, cp.Needed) {
				v.wait += "; " + why
			}
			return v
		}
	}
	return v
}

// failed is the verdict on a change that cannot succeed any more.
func failed(outcome Outcome, st AppStatus, format string, args ...any) verdict {
	return verdict{fail: &ChangeError{Outcome: outcome, App: st, err: fmt.Errorf(format, args...)}}
}

// deleted is the verdict on a change whose app is gone.
func deleted(app string) verdict {
	return failed(OutcomeSuperseded, AppStatus{App: app}, "%s was deleted meanwhile", app)
}
