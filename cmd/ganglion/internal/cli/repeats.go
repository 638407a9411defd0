package cli

import "github.com/ganglion-mesh/ganglion/events"

// repeats remembers the ids of the events shown last. If a leader dies after emitting a
// decision and before recording that, the next leader emits it again with the same id. The
// two are at most minutes apart, unless the whole mesh was down.
type repeats struct {
	had  map[string]bool
	ring []string // ids of had, the oldest at next once it is full
	next int
}

const maxRepeats = 16_384

func newRepeats() *repeats { return &repeats{had: map[string]bool{}} }

// first reports whether the event comes for the first time.
func (r *repeats) first(e events.Event) bool {
	switch {
	case r.had[e.ID]:
		return false
	case len(r.ring) < maxRepeats:
		r.ring = append(r.ring, e.ID)
	default:
		delete(r.had, r.ring[r.next])
		r.ring[r.next], r.next = e.ID, (r.next+1)%maxRepeats
	}
	r.had[e.ID] = true
	return true
}
