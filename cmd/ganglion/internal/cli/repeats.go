package cli

import "github.com/ganglion-mesh/ganglion/events"

// eventDeduper remembers the ids of recently shown events, to skip duplicates. If a leader dies after emitting a decision
// and before recording that, the next leader emits it again with the same id. The two are at most minutes apart, unless
// the whole mesh was down.
type eventDeduper struct {
	seen map[string]bool
	ring []string // ring buffer of the remembered event ids; once full, ring[next] is the oldest
	next int
}

const maxRememberedEvents = 16_384

func newEventDeduper() *eventDeduper { return &eventDeduper{seen: map[string]bool{}} }

// markSeen records an event, and reports whether it is new.
func (r *eventDeduper) markSeen(e events.Event) bool {
	switch {
	case r.seen[e.ID]:
		return false
	case len(r.ring) < maxRememberedEvents:
		r.ring = append(r.ring, e.ID)
	default:
		delete(r.seen, r.ring[r.next])
		r.ring[r.next], r.next = e.ID, (r.next+1)%maxRememberedEvents
	}
	r.seen[e.ID] = true
	return true
}
