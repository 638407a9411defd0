package workload

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
)

// Outcome is the result of one probe.
type Outcome int

// The outcomes. Unknown is an inconclusive probe, such as a timeout on a starved host. For
// up to muteFor it neither counts as a failure nor clears one.
const (
	Passed Outcome = iota
	Failed
	Unknown
)

const (
	firstProbe = 100 * time.Millisecond // between the first probes of a start, doubling up to Every
	// muteFor is how long all probes of a check may be Unknown before they count as
	// failed: it may be the copy itself that keeps its host busy.
	muteFor = time.Minute
	// doubtAfter is how long a check must go without a pass until the copy is doubtful. With the
	// default interval, that is the second probe.
	doubtAfter = 4 * time.Second
)

// health judges one start of a copy by its checks.
type health struct {
	began   time.Time
	policy  Policy
	checks  []checkState
	adopted bool // the start came before began
}

type checkState struct {
	due      time.Time
	inFlight bool
	tries    int
	passed   bool // at least once in this start; for a check that selects, it has had a result
	selected bool
	bad      bool      // unhealthy: Failures in a row
	fails    int       // in a row, past the grace
	timeouts int       // how many of the latest failures were timeouts
	mute     time.Time // since when all probes have been Unknown; zero: the last was not
	missing  time.Time // since when no probe has passed; zero: the last one has
	doubtful bool      // that has lasted for doubtAfter
	why      string
}

// newHealth begins to judge a start. Only a new copy without a check of its health has to settle.
func newHealth(now time.Time, p Policy, adopted bool) health {
	h := health{began: now, policy: p, checks: make([]checkState, len(p.Checks)), adopted: adopted}
	for i := range h.checks {
		h.checks[i].due = now
	}
	if adopted || slices.ContainsFunc(p.Checks, func(c CheckPolicy) bool { return c.Selects == "" }) {
		h.policy.Settle = 0
	}
	return h
}

// due returns the checks to probe now and marks them as being probed.
func (h *health) due(now time.Time) []int {
	var out []int
	for i := range h.checks {
		if c := &h.checks[i]; !c.inFlight && !now.Before(c.due) {
			c.inFlight = true
			out = append(out, i)
		}
	}
	return out
}

// result records the result of a probe.
func (h *health) result(now time.Time, in Probed) {
	if in.Check < 0 || in.Check >= len(h.checks) {
		return
	}
	c, p := &h.checks[in.Check], h.policy.Checks[in.Check]
	c.inFlight = false
	c.tries++
	if in.Outcome == Passed || p.Selects != "" {
		c.missing = time.Time{}
	} else if c.missing.IsZero() {
		c.missing = now
	}
	c.doubtful = !c.missing.IsZero() && now.Sub(c.missing) >= doubtAfter

	switch {
	case in.Outcome != Unknown:
		c.mute = time.Time{}
	case c.mute.IsZero():
		c.mute = now
	case now.Sub(c.mute) >= muteFor:
		in.Outcome = Failed
	}
	switch {
	case p.Selects != "":
		c.selectionResult(in, p)
	case in.Outcome == Passed:
		c.passed, c.bad, c.fails, c.timeouts, c.why = true, false, 0, 0, ""
	case in.Outcome == Failed:
		c.why = p.Name + ": " + in.Why
		if now.Sub(h.began) >= p.Grace {
			c.fails++
			c.timeouts++
		}
		if !in.Timeout {
			c.timeouts = 0
		}
		c.bad = c.bad || c.fails >= p.Failures
		if c.bad && !c.passed && !h.adopted {
			c.why += fmt.Sprintf("; it has not passed since the start: if the program starts slowly, raise %s (%v)", cmp.Or(p.GraceKey, "check.grace"), intent.Duration(p.Grace))
		}
	default:
		if !c.passed && !h.adopted { // an adopted copy keeps serving while it has no reason
			c.why = p.Name + ": " + in.Why + "; the host is busy"
		}
	}
	c.due = now.Add(p.Every)
	// A start is watched closely until the first success, so that a copy which
	// is up in 300 ms is ready in 300 ms and not at the second probe.
	if (!c.passed || p.Selects != "" && !c.selected) && c.tries < 16 {
		c.due = now.Add(min(p.Every, firstProbe<<(c.tries-1)))
	}
}

// ready reports whether every check holds.
func (h *health) ready(now time.Time) bool {
	for i := range h.checks {
		if !h.checks[i].passed || h.checks[i].bad {
			return false
		}
	}
	return now.Sub(h.began) >= h.policy.Settle
}

// doubt names a check that has not passed lately, or returns "". Unlike unhealthy, it makes no
// allowance for a busy host: it only steers traffic, and restarts nothing.
func (h *health) doubt() string {
	for i := range h.checks {
		if h.checks[i].doubtful {
			return h.policy.Checks[i].Name + " has not passed lately, so other copies get its traffic"
		}
	}
	return ""
}

// checkFailure is a check that makes a copy unhealthy.
type checkFailure struct {
	check    string
	failures int
	why      string
	live     bool // it asks for a restart
}

// unhealthy returns a failing check. It prefers one that asks for a restart.
func (h *health) unhealthy() (worst checkFailure, bad bool) {
	for i := range h.checks {
		c, p := &h.checks[i], h.policy.Checks[i]
		if c.bad && (!bad || p.Live && !worst.live) {
			worst, bad = checkFailure{check: p.Name, failures: c.fails, why: c.why, live: p.Live}, true
		}
	}
	return worst, bad
}

// failures returns the highest count of consecutive failures of any check, and how many of
// the latest of them were timeouts.
func (h *health) failures() (fails, timeouts int) {
	for i := range h.checks {
		if c := &h.checks[i]; c.fails > fails {
			fails, timeouts = c.fails, c.timeouts
		}
	}
	return fails, timeouts
}

// waiting returns the reason why the copy is not ready yet.
func (h *health) waiting() string {
	for i := range h.checks {
		if c := &h.checks[i]; !c.passed && c.why != "" {
			return c.why
		}
	}
	return ""
}

// wake is when there is something to do: a check to probe, or readiness by
// settling.
func (h *health) wake(now time.Time) (at time.Time) {
	for i := range h.checks {
		if !h.checks[i].inFlight {
			at = earlier(at, h.checks[i].due)
		}
	}
	if now.Sub(h.began) < h.policy.Settle {
		at = h.began.Add(h.policy.Settle)
	}
	return at
}

// earlier returns the earlier of two times, of which zero means never.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}
