package cli

import (
	"strconv"
	"testing"

	"github.com/ganglion-mesh/ganglion/events"
)

// A reader gets each event once, however many have come since, up to a bound.
func TestDuplicateEventsAreSkipped(t *testing.T) {
	r := newEventDeduper()
	id := func(n int) events.Event { return events.Event{ID: strconv.Itoa(n)} }
	for n := range maxRememberedEvents + 10 {
		if !r.markSeen(id(n)) {
			t.Fatalf("event %d is new", n)
		}
	}
	if r.markSeen(id(10)) || r.markSeen(id(maxRememberedEvents+9)) || len(r.seen) != maxRememberedEvents {
		t.Errorf("repeats come through, or %d are remembered", len(r.seen))
	}
	if !r.markSeen(id(9)) {
		t.Error("what is that old is forgotten")
	}
}
