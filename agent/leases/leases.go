// Package leases keeps the times behind one copy of a singleton (S4): since when a leader has
// known of each renewal, when a holder renews, and until when it may run. It is pure. Callers
// pass the time of CLOCK_BOOTTIME, which includes suspension and cannot be set.
package leases

import (
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// Book records when a leader learned of each lease's last renewal. It is not safe for concurrent use.
//
// It is level-triggered. It records the first Look at a state with the renewal, which is never
// before the renewal was applied. A late Look only lengthens the wait.
type Book struct {
	seen map[string]renewal
}

type renewal struct {
	token, index uint64
	logged       time.Duration // when the leader learned of the entry at index
	at           time.Duration // likewise, or of a later Extend
}

// TakeOffice makes every lease count as renewed now. A leader calls it after its first barrier
// and before any Look: the state then has all renewals by earlier leaders, but not their times.
func (b *Book) TakeOffice() { b.seen = nil }

// Look records new renewals and returns, by app, the time since the last one.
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

// Extend renews a lease without a log entry. The leader then confirms its term, and answers.
// Inherited is the end of the log when it took office.
//
// Extend reports false where a grant to another host may be on its way, which only an entry
// defeats: after the grace, and before the first renewal of this term. It also does so if the
// last entry is older than logEvery, unless that is 0.
func (b *Book) Extend(l topology.Lease, inherited uint64, logEvery, now time.Duration) bool {
	r := b.seen[l.App]
	if r.token != l.Token || r.index <= max(inherited, l.Token) || now-r.at >= l.Timers.Grace || logEvery > 0 && now-r.logged >= logEvery {
		return false
	}
	r.at = now
	b.seen[l.App] = r
	return true
}

// MaxGap is the longest time between two ticks of a holder. A longer gap means a pause, which
// invalidates all its deadlines.
const MaxGap = 2 * time.Second

// tick is the longest interval at which a holder reads its clock.
const tick = 500 * time.Millisecond

// Holder decides when a host renews its leases: all in one request, as soon as one is due. It is not safe for concurrent use.
type Holder struct {
	began bool
	last  time.Duration // of the last tick
	life  int           // counts the pauses
	asked map[string]asked
}

type asked struct {
	token uint64
	at    time.Duration
}

// Sent is when a renewal was sent. The clock was read before.
type Sent struct {
	at   time.Duration
	life int
}

// Tick holds the next steps of a holder.
type Tick struct {
	// Paused says that the host, or its agent, stood still: every copy under a
	// lease is to be killed, and its deadline forgotten, before Tick is called
	// again. Nothing else is to be done.
	Paused bool
	Ask    []topology.LeaseRef // to be renewed now
	Sent   Sent                // of that request
	Next   time.Duration       // tick again after so long at the latest; 0: when the leases have changed
}

// Tick is called when Next has passed, or the leases have changed. Now must be
// read just before, and the request be sent after.
func (h *Holder) Tick(now time.Duration, held []topology.HeldLease) Tick {
	if len(held) == 0 { // without leases a pause is harmless
		h.began, h.asked = false, nil
		return Tick{}
	}
	gap := now - h.last
	paused := h.began && (gap > MaxGap || gap < 0)
	h.began, h.last = true, now
	if paused {
		h.life++
		h.asked = nil
		return Tick{Paused: true}
	}
	out := Tick{Sent: Sent{now, h.life}, Next: tick}
	next := make(map[string]asked, len(held))
	due := slices.ContainsFunc(held, func(l topology.HeldLease) bool {
		a, ok := h.asked[l.App]
		return !ok || a.token != l.Token || now-a.at >= l.Hold/3
	})
	for _, l := range held {
		a := h.asked[l.App]
		if due {
			a = asked{l.Token, now}
			out.Ask = append(out.Ask, topology.LeaseRef{App: l.App, Token: l.Token})
		}
		next[l.App] = a
		out.Next = min(out.Next, a.at+l.Hold/3-now)
	}
	h.asked = next
	return out
}

// Missed repeats an unanswered request at the next tick. An agent that has just started knows
// no other host yet, and its leases may end before their next regular renewal.
func (h *Holder) Missed(s Sent, refs []topology.LeaseRef) {
	for _, ref := range refs {
		if h.asked[ref.App] == (asked{ref.Token, s.at}) && s.life == h.life {
			delete(h.asked, ref.App)
		}
	}
}

// Deadline returns the end of a lease that was renewed by the request s. It reports false if
// the holder has paused since.
func (h *Holder) Deadline(s Sent, hold time.Duration) (time.Duration, bool) {
	return s.at + hold, s.life == h.life
}
