package topology

import (
	"errors"
	"fmt"

	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
)

// outbox is a queue of events in the replicated state. Events stay in it until a leader confirms that it has published them.
type outbox struct {
	batches radix.Tree[[]Fact] // events, grouped by the log index of the command that produced them
	size    int                // total number of queued events
	missed  droppedFacts
}

// droppedFacts counts the events that were lost because the outbox was full, and holds the log index of the last one.
type droppedFacts struct {
	Facts uint64 `json:"facts"`
	Index uint64 `json:"index"`
}

// Told is the command that confirms that all events up to a log index have been published. It removes them from the outbox.
type Told struct {
	Index uint64 `json:"index"`
}

// Outbox returns the events that wait to be published, in order, starting at the given log index. If the queue has
// overflowed, the list begins with a placeholder that counts the lost events.
func (s *State) Outbox(from uint64) []Fact {
	var list []Fact
	if s.outbox.missed.Facts > 0 && s.outbox.missed.Index >= from {
		list = append(list, Fact{Ref: Ref{Era: s.era, Index: s.outbox.missed.Index}, Missed: s.outbox.missed.Facts})
	}
	for batch := range radix.From(s.outbox.batches, indexKey(from)) {
		list = append(list, batch...)
	}
	return list
}

// OutboxEmpty reports whether the outbox is empty.
func (s *State) OutboxEmpty() bool { return s.outbox.size == 0 && s.outbox.missed.Facts == 0 }

// OutboxFilling reports whether the event queue is over a quarter full or has overflowed. The leader should then remove the
// events that it has published without delay.
func (s *State) OutboxFilling() bool { return s.outbox.size > maxOutbox/4 || s.outbox.missed.Facts > 0 }

// all returns the queued events, oldest first.
func (o *outbox) all() (list []Fact) {
	for batch := range radix.Values(o.batches) {
		list = append(list, batch...)
	}
	return list
}

// add queues the events that one command produced. If the queue overflows, the oldest events are dropped.
func (o *outbox) add(facts []Fact, index uint64) {
	if len(facts) == 0 {
		return
	}
	if excess := len(facts) - maxOutbox; excess > 0 {
		facts = facts[excess:]
		o.countDropped(excess, index)
	}

	o.batches = o.batches.Insert(indexKey(index), facts)
	for o.size += len(facts); o.size > maxOutbox; {
		key, oldest := radix.First(o.batches)
		o.batches = o.batches.Delete(key)
		o.size -= len(oldest)
		o.countDropped(len(oldest), oldest[0].Index)
	}
}

func (o *outbox) countDropped(facts int, index uint64) {
	o.missed = droppedFacts{o.missed.Facts + uint64(facts), max(o.missed.Index, index)}
}

// acknowledge removes the events that have been published. The state's revision stays the same, because scheduling does not
// depend on this queue.
func (o *outbox) acknowledge(c Told) {
	if o.missed.Index <= c.Index {
		o.missed = droppedFacts{}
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
func (o *outbox) load(list []Fact, missed droppedFacts, revision uint64) error {
	last := Fact{Ref: Ref{Nth: -1}}
	for i, f := range list {
		sameBatch := f.Index == last.Index && f.Nth > last.Nth
		if (!sameBatch && f.Index <= last.Index) || f.Index > revision || f.countSetFields() != 1 {
			return fmt.Errorf("the fact of index %d is invalid", f.Index)
		}
		if last = f; !sameBatch {
			o.batches = o.batches.Insert(indexKey(f.Index), factsOfFirstCommand(list[i:]))
		}
	}

	if o.size, o.missed = len(list), missed; len(list) > maxOutbox || missed.Index > revision {
		return errors.New("too many facts")
	}
	return nil
}

// factsOfFirstCommand returns the prefix of the list whose events all have the same log index, and so come from one command.
func factsOfFirstCommand(list []Fact) []Fact {
	n := 0
	for n < len(list) && list[n].Index == list[0].Index {
		n++
	}
	return list[:n:n]
}
