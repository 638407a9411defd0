// Package leases keeps the times that guarantee at most one running copy of a singleton (S4): when a leader learned of
// each renewal, when a holder renews, and until when the holder may run its copy. It does no I/O and reads no clock.
// Callers pass the time of CLOCK_BOOTTIME, which includes time in suspend and cannot be set.
package leases

import (
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// Book records when a leader learned of each lease's last renewal. It is not safe for concurrent use.
//
// Book is level-triggered: a renewal gets the time of the first Look at a state that includes it, which is never
// before the renewal was applied. A late Look only lengthens the wait.
type Book struct {
	seen map[string]renewal
}

type renewal struct {
	token, index uint64
	loggedAt     time.Duration // when the leader learned of the last renewal that is in the Raft log
	at           time.Duration // when the leader learned of the last renewal, in the log or by Extend
}

// TakeOffice makes every lease count as renewed now. A new leader calls it after its first Raft barrier and before any
// Look: the state then has all renewals by earlier leaders, but not their times.
func (b *Book) TakeOffice() { b.seen = nil }

// Look records the renewals that are new in leases, and returns, by app, the time since the last renewal.
func (b *Book) Look(leases []topology.Lease, now time.Duration) map[string]topology.LeaseObs {
	seen := make(map[string]renewal, len(leases))
	obs := make(map[string]topology.LeaseObs, len(leases))
	for _, l := range leases {
		r, ok := b.seen[l.App]
		if !ok || r.token != l.Token || r.index < l.Renewed {
			r = renewal{l.Token, l.Renewed, now, now}
		}
		seen[l.App] = r
		obs[l.App] = topology.LeaseObs{Token: l.Token, Renewed: r.index, Age: now - r.at}
	}
	b.seen = seen
	return obs
}

// Extend renews a lease in the leader's memory, without a log entry. The leader must then confirm its term before it
// answers the holder. inherited is the end of the log when the leader's term began.
//
// Extend returns false if the renewal needs a log entry. Only an entry can prevent a grant to another host, and such a grant
// may be under way in two cases: the grace period has passed, or this term has not logged a renewal yet. An entry is also
// needed if the last one is older than logEvery, unless logEvery is 0.
func (b *Book) Extend(l topology.Lease, inherited uint64, logEvery, now time.Duration) bool {
	r := b.seen[l.App]
	if r.token != l.Token || r.index <= max(inherited, l.Token) || now-r.at >= l.Timers.Grace || logEvery > 0 && now-r.loggedAt >= logEvery {
		return false
	}
	r.at = now
	b.seen[l.App] = r
	return true
}

// MaxGap is the longest allowed time between two calls of Holder.Tick. A longer gap means that the host or agent was
// paused, which invalidates all lease deadlines of the holder.
const MaxGap = 2 * time.Second

// maxTickInterval is the longest interval at which a holder reads its clock.
const maxTickInterval = 500 * time.Millisecond

// Holder decides when a host renews its leases. It renews all of them in one request, as soon as one is due. It is not
// safe for concurrent use.
type Holder struct {
	started  bool
	lastTick time.Duration // the time of the last Tick
	pauses   int           // counts the pauses of the host or agent
	requests map[string]renewalRequest
}

type renewalRequest struct {
	token uint64
	at    time.Duration
}

// Sent identifies a renewal request by the time that was read just before it was sent.
type Sent struct {
	at     time.Duration
	pauses int
}

// Tick is the result of Holder.Tick: the things that the lease holder has to do next.
type Tick struct {
	// Paused is set if the host or its agent was paused. The caller must then kill every copy that runs under a lease,
	// and forget its deadline, before it calls Tick again. The other fields are unset.
	Paused bool
	Ask    []topology.LeaseRef // the leases to renew now
	Sent   Sent                // identifies the request that renews the leases in Ask; pass it to Holder.Deadline
	Next   time.Duration       // longest delay until the next call of Tick; 0 if none is needed until the leases change
}

// Tick decides which of the held leases to renew. Call it when Tick.Next has passed or the leases have changed. Read
// now just before the call, and send the request after it.
func (h *Holder) Tick(now time.Duration, held []topology.HeldLease) Tick {
	if len(held) == 0 { // without leases a pause is harmless
		h.started, h.requests = false, nil
		return Tick{}
	}

	gap := now - h.lastTick
	paused := h.started && (gap > MaxGap || gap < 0)
	h.started, h.lastTick = true, now
	if paused {
		h.pauses++
		h.requests = nil
		return Tick{Paused: true}
	}

	// All leases are renewed together once any of them is new or has used a third of its hold time.
	out := Tick{Sent: Sent{now, h.pauses}, Next: maxTickInterval}
	next := make(map[string]renewalRequest, len(held))
	due := slices.ContainsFunc(held, func(l topology.HeldLease) bool {
		a, ok := h.requests[l.App]
		return !ok || a.token != l.Token || now-a.at >= l.Hold/3
	})
	for _, l := range held {
		a := h.requests[l.App]
		if due {
			a = renewalRequest{l.Token, now}
			out.Ask = append(out.Ask, topology.LeaseRef{App: l.App, Token: l.Token})
		}
		next[l.App] = a
		out.Next = min(out.Next, a.at+l.Hold/3-now)
	}
	h.requests = next
	return out
}

// Missed records that a renewal request got no answer, so that the next Tick repeats it. An agent that has just
// started knows no other host yet, and its leases could expire before their next regular renewal.
func (h *Holder) Missed(s Sent, refs []topology.LeaseRef) {
	for _, ref := range refs {
		if h.requests[ref.App] == (renewalRequest{ref.Token, s.at}) && s.pauses == h.pauses {
			delete(h.requests, ref.App)
		}
	}
}

// Deadline returns when a lease that was renewed by request s expires. It returns false if the holder has been paused
// since.
func (h *Holder) Deadline(s Sent, hold time.Duration) (time.Duration, bool) {
	return s.at + hold, s.pauses == h.pauses
}
