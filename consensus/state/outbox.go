package state

import (
	"errors"
	"fmt"

	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
)

// outbox is a queue of events in the replicated state. Events stay in it until a leader confirms that it has published them.
type outbox struct {
	batches radix.Tree[[]OutboxEvent] // events, grouped by the log index of the command that produced them
	size    int                       // total number of queued events
	dropped droppedEvents
}

// droppedEvents counts the events that were lost because the outbox was full, and holds the log index of the last one.
type droppedEvents struct {
	Facts uint64 `json:"facts"`
	Index uint64 `json:"index"`
}

// AckPublishedEvents is the command that confirms that all events up to a log index have been published. It removes them from the outbox.
type AckPublishedEvents struct {
	Index uint64 `json:"index"`
}

// UnpublishedEvents returns the events that wait to be published, in order, starting at the given log index. If the queue has
// overflowed, the list begins with a placeholder that counts the lost events.
func (s *State) UnpublishedEvents(fromIndex uint64) []OutboxEvent {
	var list []OutboxEvent
	if s.outbox.dropped.Facts > 0 && s.outbox.dropped.Index >= fromIndex {
		list = append(list, OutboxEvent{Ref: Ref{Era: s.era, Index: s.outbox.dropped.Index}, Missed: s.outbox.dropped.Facts})
	}
	for batch := range radix.From(s.outbox.batches, indexKey(fromIndex)) {
		list = append(list, batch...)
	}
	return list
}

// OutboxEmpty reports whether the outbox is empty.
func (s *State) OutboxEmpty() bool { return s.outbox.size == 0 && s.outbox.dropped.Facts == 0 }

// OutboxNeedsTrimming reports whether the event queue is over a quarter full or has overflowed. The leader should then remove the
// events that it has published without delay.
func (s *State) OutboxNeedsTrimming() bool {
	return s.outbox.size > maxOutbox/4 || s.outbox.dropped.Facts > 0
}

// all returns the queued events, oldest first.
func (o *outbox) all() (list []OutboxEvent) {
	for batch := range radix.Values(o.batches) {
		list = append(list, batch...)
	}
	return list
}

// add queues the events that one command produced. If the queue overflows, the oldest events are dropped.
func (o *outbox) add(events []OutboxEvent, index uint64) {
	if len(events) == 0 {
		return
	}
	if excess := len(events) - maxOutbox; excess > 0 {
		events = events[excess:]
		o.countDropped(excess, index)
	}

	o.batches = o.batches.Insert(indexKey(index), events)
	for o.size += len(events); o.size > maxOutbox; {
		key, oldest := radix.First(o.batches)
		o.batches = o.batches.Delete(key)
		o.size -= len(oldest)
		o.countDropped(len(oldest), oldest[0].Index)
	}
}

func (o *outbox) countDropped(count int, index uint64) {
	o.dropped = droppedEvents{o.dropped.Facts + uint64(count), max(o.dropped.Index, index)}
}

// acknowledge removes the events that have been published. The state's revision stays the same, because scheduling does not
// depend on this queue.
func (o *outbox) acknowledge(c AckPublishedEvents) {
	if o.dropped.Index <= c.Index {
		o.dropped = droppedEvents{}
	}
	for o.batches.Len() > 0 {
		key, oldest := radix.First(o.batches)
		if oldest[0].Index > c.Index {
			return
		}
		o.batches = o.batches.Delete(key)
		o.size -= len(oldest)
	}
}

// load validates the queued events read from a snapshot, and fills the outbox with them.
func (o *outbox) load(list []OutboxEvent, lost droppedEvents, revision uint64) error {
	last := OutboxEvent{Ref: Ref{Nth: -1}}
	for i, f := range list {
		sameBatch := f.Index == last.Index && f.Nth > last.Nth
		if (!sameBatch && f.Index <= last.Index) || f.Index > revision || f.countSetFields() != 1 {
			return fmt.Errorf("the fact of index %d is invalid", f.Index)
		}
		if last = f; !sameBatch {
			o.batches = o.batches.Insert(indexKey(f.Index), firstEventBatch(list[i:]))
		}
	}

	if o.size, o.dropped = len(list), lost; len(list) > maxOutbox || lost.Index > revision {
		return errors.New("too many facts")
	}
	return nil
}

// firstEventBatch returns the prefix of the list whose events all have the same log index, and so come from one command.
func firstEventBatch(list []OutboxEvent) []OutboxEvent {
	n := 0
	for n < len(list) && list[n].Index == list[0].Index {
		n++
	}
	return list[:n:n]
}
