package proxy

import (
	"math/bits"
	"net/netip"
	"slices"
	"sync"
	"time"
)

// A copy is an outlier while it fails and another copy of its version works. The pool then ejects it: the copy gets only
// trials. The verdict is not stored. Each request derives it from the evidence, so it ends with that evidence.
const (
	outlierStreak = 5 // so many failed or unanswered requests in a row make a copy a suspect
	// siblingFailures is how many of its last 32 requests a copy may have failed, and still count as working.
	siblingFailures = 3
	// minHangTime is how long a copy must have answered nothing to count as hanging.
	minHangTime = 5 * time.Second
	// lateAfter is how much longer than the copy's quickest answer an answer may take before it counts as late.
	lateAfter = time.Second
	// slowAfter is the same for the help of a cordoned copy. That help costs little, and must begin while the queues are
	// short enough for a peak.
	slowAfter = 400 * time.Millisecond
	// So many late answers in a row make a copy busy, and other copies help it. More make it overloaded, and an ejected
	// sibling gets its requests back. That shows errors to clients, so it needs more evidence.
	busyStreak       = 2
	overloadedStreak = 5

	// A trial is a client's request to an ejected copy. If a GET or HEAD fails as a trial, another copy answers it. Any other
	// request shows the failure to its client, so it is a trial less often.
	trialInterval        = 10 * time.Second
	visibleTrialInterval = 30 * time.Second
	// urgentTrialInterval applies while requests queue at the other copies. A copy that has recovered must then help at once.
	urgentTrialInterval = time.Second

	// evidenceLifetime is how long a copy is reported as an outlier after its last failed request.
	evidenceLifetime = time.Minute
)

// clientSet is a set of clients with one bit for each. Two clients may share a bit, and then count as one.
type clientSet uint64

// clientSetOf returns the set with one client. All IPv6 addresses of one /64 are one client.
func clientSetOf(addr netip.Addr) clientSet {
	all := addr.As16()
	significant := all[:8]
	if addr.Unmap().Is4() {
		significant = all[12:]
	}

	var hash uint
	for _, b := range significant {
		hash = hash*31 + uint(b)
	}
	return 1 << (hash % 64)
}

// sender describes the origin of a request.
type sender struct {
	client clientSet
	pinned bool // a sticky cookie has chosen the copy
}

// streak is a series of requests that a copy has not served.
type streak struct {
	count       int
	since, last time.Time
	clients     clientSet
}

func (s *streak) add(from sender, now time.Time) {
	if s.count == 0 {
		s.since = now
	}
	s.clients, s.last = s.clients|from.client, now

	// A sticky client tries no other copy, so its failures alone do not tell the copies apart.
	if s.count == 0 || !from.pinned || s.hasSeveralClients() {
		s.count++
	}
}

func (s streak) hasSeveralClients() bool { return bits.OnesCount64(uint64(s.clients)) > 1 }

// concerns reports whether the streak keeps a client from the copy. One client's failures divert only that client.
func (s streak) concerns(client clientSet) bool { return s.hasSeveralClients() || s.clients == client }

// suspicion is the evidence against a copy.
type suspicion struct {
	streak
	hangs bool // the copy gives no answers, as opposed to errors
}

// copyHealth holds the recent outcomes of the requests to one copy. It is safe for concurrent use.
type copyHealth struct {
	mu sync.Mutex

	recent      uint32        // one bit for each of the last 32 requests, set if it failed
	lastServed  time.Time     // when the newest request that has succeeded was sent
	quickest    time.Duration // the shortest time to a successful answer; 0 before the first
	lateAnswers int           // late or missing answers in a row
	slowAnswers int           // slow answers in a row, also if most answers of the app are slow
	quickLead   int           // by how many the copy's quick answers outnumber its slow ones

	failed     suspicion
	unanswered streak // the requests that were sent since the copy's last answer
	lastTrial  time.Time
	counted    bool // the present ejection is in the counts
}

// recordSent records that a request awaits its answer.
func (h *copyHealth) recordSent(from sender, now time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.unanswered.add(from, now)
}

// forgetSent undoes recordSent for a request that the copy has not accepted.
func (h *copyHealth) forgetSent() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.unanswered.count--; h.unanswered.count <= 0 {
		h.unanswered = streak{}
	}
}

// recordAnswer records that an answer has begun, whatever its status.
func (h *copyHealth) recordAnswer() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.unanswered = streak{}
}

// recordSuccess records a request that was sent at some time, and whose answer began after took.
func (h *copyHealth) recordSuccess(sent time.Time, took time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.recent <<= 1
	if sent.After(h.lastServed) {
		h.lastServed = sent
	}
	if h.quickest == 0 || took < h.quickest {
		h.quickest = max(took, time.Nanosecond)
	}
	if h.slowAnswers++; took < h.quickest+slowAfter {
		h.slowAnswers = 0
	}
	if took < h.quickest+lateAfter {
		h.quickLead, h.lateAnswers = h.quickLead+1, 0
	} else if h.quickLead--; h.quickLead >= 0 {
		h.lateAnswers++
	} else { // most answers of this app are slow, so this one shows no queue
		h.lateAnswers = 0
	}

	// A request from before the errors, such as a long download, does not show that they have ended.
	if h.failed.hangs || !sent.Before(h.failed.since) {
		h.failed, h.counted = suspicion{}, false
	}
}

// recordFailure records a request that has ended with status 5xx, or without an answer.
func (h *copyHealth) recordFailure(from sender, now time.Time, answered bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.recent = h.recent<<1 | 1
	h.failed.add(from, now)
	if h.failed.hangs = !answered; !answered {
		h.lateAnswers++
	}
}

func (h *copyHealth) suspicion(now time.Time) (s suspicion, suspected bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.suspicionLocked(now)
}

func (h *copyHealth) suspicionLocked(now time.Time) (s suspicion, suspected bool) {
	switch {
	case h.failed.count >= outlierStreak:
		return h.failed, true
	case h.unanswered.count >= outlierStreak && now.Sub(h.unanswered.since) >= minHangTime:
		return suspicion{h.unanswered, true}, true
	}
	return suspicion{}, false
}

// failures returns the requests that have failed since the copy's last success.
func (h *copyHealth) failures() streak {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.failed.streak
}

// isBusy reports whether requests queue at the copy.
func (h *copyHealth) isBusy() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.lateAnswers >= busyStreak
}

// isSlow reports whether the copy answers slowly. Unlike isBusy, it stays true in an overload that lasts so long that most
// answers are slow.
func (h *copyHealth) isSlow() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return max(h.lateAnswers, h.slowAnswers) >= busyStreak
}

// needsHelp reports whether the copy answers slowly, or fails requests that other copies must then take.
func (h *copyHealth) needsHelp() bool { return h.isSlow() || h.failures().count >= busyStreak }

// canTakeOver reports whether the copy has served a request that was sent since some time, seldom fails, and is not overloaded.
func (h *copyHealth) canTakeOver(since, now time.Time) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	_, suspected := h.suspicionLocked(now)
	return !suspected && !h.lastServed.Before(since) && bits.OnesCount32(h.recent) <= siblingFailures && h.lateAnswers < overloadedStreak
}

// beginTrial reports whether a trial is due, and if so starts the interval to the next.
func (h *copyHealth) beginTrial(s suspicion, interval time.Duration, now time.Time) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if now.Sub(s.last) < interval || now.Sub(h.lastTrial) < interval {
		return false
	}
	h.lastTrial = now
	return true
}

// markEjected reports whether the ejection is a new one.
func (h *copyHealth) markEjected() (isNew bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	isNew, h.counted = !h.counted, true
	return isNew
}

// verdictOn reports whether b is an outlier, and why. That needs another copy of its version that can take over. So a
// request that fails everywhere ejects no copy, a rollout sees a version that fails everywhere, and an ejection ends before
// it overloads the other copies.
func (p *pool) verdictOn(b *backend, now time.Time) (s suspicion, isOutlier bool) {
	s, suspected := b.health.suspicion(now)
	return s, suspected && slices.ContainsFunc(p.backends, func(o backend) bool {
		return o.endpoint != b.endpoint && o.counter == b.counter && o.health.canTakeOver(s.since, now)
	})
}

// timeBetweenTrials returns how long the ejected copy b waits for its next trial. A trial of a copy that hangs delays a client,
// so it is never urgent.
func (p *pool) timeBetweenTrials(b *backend, s suspicion, repeatable bool) time.Duration {
	switch {
	case !repeatable:
		return visibleTrialInterval
	case !s.hangs && slices.ContainsFunc(p.backends, func(o backend) bool { return o.endpoint != b.endpoint && o.health.isSlow() }):
		return urgentTrialInterval
	}
	return trialInterval
}

// trialTimeout returns how long a trial waits for its answer. It allows for an app whose answers are all slow.
func (p *pool) trialTimeout() time.Duration {
	var quickest time.Duration
	for _, b := range p.backends {
		b.health.mu.Lock()
		if took := b.health.quickest; took > 0 && (quickest == 0 || took < quickest) {
			quickest = took
		}
		b.health.mu.Unlock()
	}
	return lateAfter + 2*quickest
}

// recordOutcome updates the health of the copy that got the request.
func (e *exchange) recordOutcome(code int) {
	abandoned := code == StatusClientLeft && e.took >= abandonedAfter
	switch {
	case e.sent.IsZero(): // the request has not reached the copy
	case code/100 == 5 || abandoned:
		e.chosen.health.recordFailure(e.from, time.Now(), !abandoned)
	case code != StatusClientLeft:
		e.chosen.health.recordSuccess(e.sent, e.begun.Add(e.took).Sub(e.sent))
	}
}
