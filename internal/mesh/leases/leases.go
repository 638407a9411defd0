// Package leases implements the lease timing that guarantees at most one running copy of a singleton app. On the leader, it
// tracks how long each lease has gone without renewal. On the holder, it decides when to renew and when the copy must stop.
// It does no I/O and reads no clock. Callers pass in CLOCK_BOOTTIME readings, which include time in suspend and cannot be
// set.
package leases

import (
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
)

// RenewalTracker records when a leader learned of each lease's last renewal. It is not safe for concurrent use.
//
// A renewal in the Raft log is timestamped when RenewalTracker.ObserveAges first sees it, which may be some time after it was applied. That
// errs on the safe side: the leader only waits longer before it gives the lease to another host.
type RenewalTracker struct {
	seen map[string]renewal
}

type renewal struct {
	token, index uint64
	loggedAt     time.Duration // when the leader learned of the last renewal that is in the Raft log
	renewedAt    time.Duration // time of the last renewal, whether it was logged in Raft or made only in memory
}

// BeginTerm makes every lease count as just renewed, because a new leader does not know when its predecessors last renewed
// them. Call it after the new leader's first Raft barrier, before any other method.
func (t *RenewalTracker) BeginTerm() { t.seen = nil }

// ObserveAges returns the time since each lease was last renewed, keyed by app. A renewal that it has not seen before counts as
// having happened just now.
func (t *RenewalTracker) ObserveAges(leases []state.Lease, now time.Duration) map[string]state.LeaseObs {
	seen := make(map[string]renewal, len(leases))
	obs := make(map[string]state.LeaseObs, len(leases))
	for _, l := range leases {
		r, ok := t.seen[l.App]
		if !ok || r.token != l.Token || r.index < l.Renewed {
			r = renewal{l.Token, l.Renewed, now, now}
		}
		seen[l.App] = r
		obs[l.App] = state.LeaseObs{Token: l.Token, Renewed: r.index, Age: now - r.renewedAt}
	}
	t.seen = seen
	return obs
}

// RenewInMemory renews a lease in the leader's memory, without a Raft entry. The leader must then confirm its leadership before it
// answers the holder. termStartIndex is the last log index of earlier terms, and shows whether this leader has logged a
// renewal yet.
//
// It returns false if the renewal must go through Raft instead. That is the case for an expired lease and for this leader's
// first renewal of a lease: a grant to another host might be in flight, and only a Raft entry can invalidate it. A non-zero
// logEvery also forces an entry at that interval.
func (t *RenewalTracker) RenewInMemory(l state.Lease, termStartIndex uint64, logEvery, now time.Duration) bool {
	r := t.seen[l.App]
	if r.token != l.Token || r.index <= max(termStartIndex, l.Token) || now-r.renewedAt >= l.Timers.Grace || logEvery > 0 && now-r.loggedAt >= logEvery {
		return false
	}
	r.renewedAt = now
	t.seen[l.App] = r
	return true
}

// MaxGap is the longest allowed time between two calls of Holder.PlanRenewals. A longer gap means that the host or agent was
// paused, which invalidates all lease deadlines of the holder.
const MaxGap = 2 * time.Second

// maxTickInterval is the longest interval at which a holder reads its clock.
const maxTickInterval = 500 * time.Millisecond

// Holder decides when a host renews its leases. It renews all of them in one request, as soon as one is due. It is not
// safe for concurrent use.
type Holder struct {
	started  bool
	lastTick time.Duration // the time of the last PlanRenewals
	pauses   int           // counts the pauses of the host or agent
	requests map[string]renewalRequest
}

type renewalRequest struct {
	token  uint64
	sentAt time.Duration
}

// RenewalAttempt records when a renewal request was sent. The renewed lease's deadline is counted from that time.
type RenewalAttempt struct {
	sentAt time.Duration
	pauses int
}

// RenewalPlan is the result of Holder.PlanRenewals: the things that the lease holder has to do next.
type RenewalPlan struct {
	// Paused is set if the host or its agent was paused. The caller must then kill every copy that runs under a lease,
	// and forget its deadline, before it calls PlanRenewals again. The other fields are unset.
	Paused bool
	Ask    []state.LeaseRef // the leases to renew now
	Sent   RenewalAttempt   // send time of this renewal; pass it to Holder.Deadline if the leader agrees
	Next   time.Duration    // longest delay until the next call of PlanRenewals; 0 if none is needed until the leases change
}

// PlanRenewals decides which of the held leases to renew. Call it whenever the leases change, and after the delay that its last
// result asks for. Pass a fresh clock reading, and send the renewal request only after the call.
func (h *Holder) PlanRenewals(now time.Duration, held []state.HeldLease) RenewalPlan {
	if len(held) == 0 { // nothing to renew, and no need to detect a suspended host or agent
		h.started, h.requests = false, nil
		return RenewalPlan{}
	}

	gap := now - h.lastTick
	paused := h.started && (gap > MaxGap || gap < 0)
	h.started, h.lastTick = true, now
	if paused {
		h.pauses++
		h.requests = nil
		return RenewalPlan{Paused: true}
	}

	// All leases are renewed together once any of them is new or has used a third of its hold time.
	out := RenewalPlan{Sent: RenewalAttempt{now, h.pauses}, Next: maxTickInterval}
	next := make(map[string]renewalRequest, len(held))
	due := slices.ContainsFunc(held, func(l state.HeldLease) bool {
		a, ok := h.requests[l.App]
		return !ok || a.token != l.Token || now-a.sentAt >= l.Hold/3
	})
	for _, l := range held {
		a := h.requests[l.App]
		if due {
			a = renewalRequest{l.Token, now}
			out.Ask = append(out.Ask, state.LeaseRef{App: l.App, Token: l.Token})
		}
		next[l.App] = a
		out.Next = min(out.Next, a.sentAt+l.Hold/3-now)
	}
	h.requests = next
	return out
}

// MakeAllDue makes the next call of PlanRenewals ask for every lease, however recent its last renewal.
func (h *Holder) MakeAllDue() { h.requests = nil }

// RecordFailedRenewal records that a renewal request got no answer, so that it is retried at the next tick. This matters after an agent
// restart: the first request often fails because no leader is known yet, and the next regular renewal could come too late.
func (h *Holder) RecordFailedRenewal(attempt RenewalAttempt, refs []state.LeaseRef) {
	for _, ref := range refs {
		if h.requests[ref.App] == (renewalRequest{ref.Token, attempt.sentAt}) && attempt.pauses == h.pauses {
			delete(h.requests, ref.App)
		}
	}
}

// Deadline returns when a renewed lease expires, counted from when the request was sent. It returns false if the host or
// agent has been suspended since then, which voids the renewal.
func (h *Holder) Deadline(attempt RenewalAttempt, leaseDuration time.Duration) (time.Duration, bool) {
	return attempt.sentAt + leaseDuration, attempt.pauses == h.pauses
}
