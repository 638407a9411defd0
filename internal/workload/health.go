package workload

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/doubling"
)

// Outcome is the result of one probe.
type Outcome int

// The values of Outcome. Unknown is an inconclusive probe, such as a timeout on a starved host. It counts as neither a pass
// nor a failure, unless probes have been inconclusive for a whole minute (maxInconclusive). Skipped is a probe that could not
// start, for a reason that no restart of the copy would fix. It never counts.
const (
	Passed Outcome = iota
	Failed
	Unknown
	Skipped
)

const (
	firstProbeInterval = 100 * time.Millisecond // initial interval between probes after a start; doubles up to CheckPolicy.Every
	// maxInconclusive is how long a check's timeouts are ignored because the host is overloaded. After that they count as
	// failures, since the copy itself may be causing the load.
	maxInconclusive = time.Minute
	// divertTrafficAfter is how long a check may keep failing or timing out before traffic is steered away from the copy. It is just
	// under the default check interval of 5 s, so two bad probes in a row are enough.
	divertTrafficAfter = 4 * time.Second
	// busyFor is how long a copy counts as busy after a late answer, and brieflyBusyFor after one that is only slow.
	busyFor        = time.Minute
	brieflyBusyFor = 10 * time.Second
	// slowAfter is how much longer than its quickest answer a check may take. It lies well below the timeouts of clients, whose
	// retries would keep a copy overloaded.
	slowAfter = 400 * time.Millisecond
)

// healthTracker schedules the probes of one start of a copy, and derives its health from their results.
type healthTracker struct {
	began   time.Time
	policy  Policy
	checks  []checkState
	adopted bool // the copy was adopted from an earlier agent, so it ran before the tracking began

	wasReady bool // an earlier start of this generation was ready, so the grace is long enough
	spared   bool // failed probes do not count now; see startup
	stalled  bool // failed probes count again, because the start has made no progress
	diverted bool // the last event about the copy's traffic is a diversion
}

type checkState struct {
	due      time.Time
	inFlight bool
	tries    int
	// passed is set once the check has passed since the copy started. A check that only decides who gets a port's traffic
	// must not block readiness, so for it a failure counts too.
	passed            bool
	selected          bool
	unhealthy         bool      // the check has failed CheckPolicy.Failures times in a row
	fails             int       // failures in a row after the grace period
	excused           int       // failures in a row after the grace period that did not count, because the start was spared
	timeouts          int       // how many of the latest failures were timeouts
	inconclusiveSince time.Time // start of the current run of inconclusive probes; zero if the last was conclusive
	notPassedSince    time.Time // since when no probe has passed; zero if the last one did
	divertsTraffic    bool      // no probe has passed for divertTrafficAfter
	reason            string

	timedOut  bool          // the last probe has timed out
	lateSince time.Time     // the first late answer since the last one in time; zero if there is none
	busyUntil time.Time     // zero once a probe has ended after that time
	quickest  time.Duration // of the answers whose time is known
}

// newHealthTracker begins tracking the health of a copy that was just started or adopted. A newly started copy without
// health checks counts as ready once it has run for Policy.Settle.
func newHealthTracker(now time.Time, p Policy, adopted bool) healthTracker {
	h := healthTracker{began: now, policy: p, checks: make([]checkState, len(p.Checks)), adopted: adopted}
	for i := range h.checks {
		h.checks[i].due = now
	}
	if adopted || slices.ContainsFunc(p.Checks, func(c CheckPolicy) bool { return c.Selects == "" }) {
		h.policy.Settle = 0
	}
	return h
}

// takeDueChecks returns the indexes of the checks to probe now, and marks them as in flight.
func (h *healthTracker) takeDueChecks(now time.Time) []int {
	var out []int
	for i := range h.checks {
		if c := &h.checks[i]; !c.inFlight && !now.Before(c.due) {
			c.inFlight = true
			out = append(out, i)
		}
	}
	return out
}

// recordProbeResult records the result of a probe, and schedules the check's next probe.
func (h *healthTracker) recordProbeResult(now time.Time, result Probed) {
	if result.Check < 0 || result.Check >= len(h.checks) {
		return
	}

	c, p := &h.checks[result.Check], h.policy.Checks[result.Check]
	if result.Late {
		c.recordLateAnswer(now)
		return
	}
	if result.Slow {
		if c.passed && result.Took >= c.quickest+slowAfter { // the probe's limit may date from before the first answer
			c.recordSlowAnswer(now)
		}
		return
	}
	c.inFlight, c.timedOut = false, result.Timeout
	if result.Outcome == Skipped {
		if c.due = now.Add(p.Every); !c.passed && !h.adopted {
			c.reason = p.Name + ": " + result.Why
		}
		return
	}
	c.tries++
	if result.Outcome == Passed {
		c.recordTimelyAnswer(now, result.Took)
	}
	if !now.Before(c.busyUntil) {
		c.busyUntil = time.Time{}
	}

	if result.Outcome == Passed || p.Selects != "" {
		c.notPassedSince = time.Time{}
	} else if c.notPassedSince.IsZero() {
		c.notPassedSince = now
	}
	c.divertsTraffic = !c.notPassedSince.IsZero() && now.Sub(c.notPassedSince) >= divertTrafficAfter

	// Probes that stay inconclusive for too long count as failed.
	switch {
	case result.Outcome != Unknown:
		c.inconclusiveSince = time.Time{}
	case c.inconclusiveSince.IsZero():
		c.inconclusiveSince = now
	case now.Sub(c.inconclusiveSince) >= maxInconclusive:
		result.Outcome = Failed
	}

	switch {
	case p.Selects != "":
		c.recordRoleCheckResult(result, p)
	case result.Outcome == Passed:
		c.passed, c.unhealthy, c.fails, c.excused, c.timeouts, c.reason = true, false, 0, 0, 0, ""
	case result.Outcome == Failed:
		c.reason = p.Name + ": " + result.Why
		switch {
		case now.Sub(h.began) < p.Grace:
		case h.spared:
			c.excused++
		default:
			c.fails++
			c.timeouts++
		}
		if !result.Timeout {
			c.timeouts = 0
		}
		c.unhealthy = c.unhealthy || c.fails >= p.Failures
		switch {
		case !c.unhealthy:
		case h.stalled:
			c.reason += fmt.Sprintf("; its start has used almost no CPU time or I/O for %v: if it has to wait longer, raise %s",
				intent.Duration(h.policy.Deadline), cmp.Or(p.GraceKey, "update.deadline"))
		case !c.passed && !h.adopted && !h.wasReady:
			c.reason += fmt.Sprintf("; it has not passed since the start: if the program starts slowly, raise %s (%v)",
				cmp.Or(p.GraceKey, "check.grace"), intent.Duration(p.Grace))
		}
	default:
		// Explain why a new copy is not ready yet. Skip this for a copy adopted after an agent restart, because any such
		// reason would take it out of load balancing.
		if !c.passed && !h.adopted {
			c.reason = p.Name + ": " + result.Why + "; the host is busy"
		}
	}

	c.due = now.Add(p.Every)
	// Probe often until the first success, so that a copy that is up after 300 ms is ready then, and not a whole check
	// interval later.
	if (!c.passed || p.Selects != "" && !c.selected) && c.tries < 16 {
		c.due = now.Add(doubling.Nth(c.tries-1, firstProbeInterval, p.Every))
	}
}

// recordTimelyAnswer records that a probe has passed within its timeout.
func (c *checkState) recordTimelyAnswer(now time.Time, took time.Duration) {
	c.lateSince = time.Time{}
	if !c.passed || took < c.quickest {
		c.quickest = took
	}
	if took > c.quickest+slowAfter {
		c.recordSlowAnswer(now)
	}
}

// recordSlowAnswer records that a probe has waited so long that requests must be queuing at the copy.
func (c *checkState) recordSlowAnswer(now time.Time) {
	if until := now.Add(brieflyBusyFor); until.After(c.busyUntil) {
		c.busyUntil = until
	}
}

// recordLateAnswer records that a probe has passed after its timeout. The copy is busy, and keeps its traffic, which would
// only overload the other copies. Its timeouts count as failures once it has been late for maxInconclusive.
func (c *checkState) recordLateAnswer(now time.Time) {
	if c.busyUntil = now.Add(busyFor); !c.timedOut || !c.passed || c.unhealthy {
		return
	}
	if c.lateSince.IsZero() {
		c.lateSince = now
	}

	c.notPassedSince, c.divertsTraffic = time.Time{}, false
	if now.Sub(c.lateSince) < maxInconclusive {
		c.fails, c.timeouts = c.fails-c.timeouts, 0
	}
}

// isBusy reports whether a check has lately been answered late or slowly.
func (h *healthTracker) isBusy() bool {
	return slices.ContainsFunc(h.checks, func(c checkState) bool { return !c.busyUntil.IsZero() })
}

// isReady reports whether every check has passed and none is unhealthy, and the copy has run for Policy.Settle.
func (h *healthTracker) isReady(now time.Time) bool {
	for i := range h.checks {
		if !h.checks[i].passed || h.checks[i].unhealthy {
			return false
		}
	}
	return now.Sub(h.began) >= h.policy.Settle
}

// trafficDivertReason returns the reason to send traffic to other copies, or "" if there is none. The reason is a check that
// has not passed lately, not even late. Timeouts on an overloaded host count here, because diverting traffic restarts nothing.
func (h *healthTracker) trafficDivertReason() string {
	for i := range h.checks {
		if h.checks[i].divertsTraffic {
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
	live     bool // the check is a liveness check, so its failure restarts the copy
}

// failingCheck returns a check that makes the copy unhealthy, if there is one. It prefers a check that restarts the copy.
func (h *healthTracker) failingCheck() (worst checkFailure, bad bool) {
	for i := range h.checks {
		c, p := &h.checks[i], h.policy.Checks[i]
		if c.unhealthy && (!bad || p.Live && !worst.live) {
			worst, bad = checkFailure{check: p.Name, failures: c.fails, why: c.reason, live: p.Live}, true
		}
	}
	return worst, bad
}

// hasExcusedTooManyFailures reports whether a check would be unhealthy if its excused failures counted.
func (h *healthTracker) hasExcusedTooManyFailures() bool {
	for i := range h.checks {
		if h.checks[i].excused >= max(h.policy.Checks[i].Failures, 1) {
			return true
		}
	}
	return false
}

// longestFailureStreak returns the highest count of consecutive failures of any check, and how many of
// the latest of them were timeouts.
func (h *healthTracker) longestFailureStreak() (fails, timeouts int) {
	for i := range h.checks {
		if c := &h.checks[i]; c.fails > fails {
			fails, timeouts = c.fails, c.timeouts
		}
	}
	return fails, timeouts
}

// notReadyReason returns the reason why the copy is not ready yet, or "".
func (h *healthTracker) notReadyReason() string {
	for i := range h.checks {
		if c := &h.checks[i]; !c.passed && c.reason != "" {
			return c.reason
		}
	}
	return ""
}

// nextWake returns when the tracker next has work: a check to probe, or the end of the Settle period.
func (h *healthTracker) nextWake(now time.Time) (at time.Time) {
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

// earlier returns the earlier of two times. The zero time means never.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}
