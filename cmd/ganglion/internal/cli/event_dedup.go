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
func (d *eventDeduper) markSeen(e events.Event) bool {
	switch {
	case d.seen[e.ID]:
		return false
	case len(d.ring) < maxRememberedEvents:
		d.ring = append(d.ring, e.ID)
	default:
		delete(d.seen, d.ring[d.next])
		d.ring[d.next], d.next = e.ID, (d.next+1)%maxRememberedEvents
	}
	d.seen[e.ID] = true
	return true
}
