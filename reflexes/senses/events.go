package senses

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/reflexes"
)

// Message is a received event.
type Message struct {
	ID      string        // the event's ID; a duplicate has the same ID
	Subject string        // the event's subject, such as app.web.2.unhealthy
	Chain   string        // the rules whose actions led to the event; see reflexes.Cause
	Age     time.Duration // the event's age when it was published
}

// EventsConfig configures a sense that counts the events received on a subscription.
type EventsConfig struct {
	// Target is the name by which rules refer to this sense. Required.
	Target string
	// Listen subscribes to the events. It calls its first callback once the subscription is active, and its second for each
	// message in order. It returns when ctx ends or the subscription fails. Required.
	Listen func(ctx context.Context, ready func(), heard func(Message)) error
	// Now is the boot clock; required.
	Now Clock
}

const (
	// maxEventAge is the greatest age of an event that still counts. Events that a disconnected host delivers later
	// must not trigger actions.
	maxEventAge = time.Minute
	// rememberedEvents is how many event IDs are remembered to detect duplicates. A publisher repeats events after a
	// reconnect or a network partition; only those younger than maxEventAge need to be remembered.
	rememberedEvents = 4096
)

// Events reports the number of received events and the subject of the last.
type Events struct {
	cfg    EventsConfig
	target reflexes.Target

	mu     sync.Mutex
	count  int64                           // total number of events counted, across all calls of Run
	recent [rememberedEvents]receivedEvent // ring buffer of the latest events; the next goes to index count%rememberedEvents
	seen   map[string]bool                 // the IDs in the ring buffer

	countAtReset int64 // sense.count leaves out this many events
}

type receivedEvent struct {
	id string
	at reflexes.Uptime
}

// NewEvents returns a sense that counts the events which cfg.Listen delivers.
func NewEvents(cfg EventsConfig) (*Events, error) {
	err := errBadName
	switch {
	case cfg.Now == nil:
		err = errNoClock
	case cfg.Listen == nil:
		err = errors.New("there is nothing to listen to")
	case isValidSenseName(cfg.Target):
		return &Events{cfg: cfg, target: reflexes.Target{Scope: reflexes.ScopeSense, Name: cfg.Target}, seen: map[string]bool{}}, nil
	}
	return nil, fmt.Errorf("set up the sense of events %q: %w", cfg.Target, err)
}

// Target implements SingleTargetSense.
func (e *Events) Target() reflexes.Target { return e.target }

// Name implements Sense.
func (e *Events) Name() string { return "events:" + e.cfg.Target }

// Vars implements Sense.
func (e *Events) Vars() []reflexes.VarID {
	return []reflexes.VarID{reflexes.SenseCount, reflexes.SenseSubject}
}

// reset implements resettable. As for Files, the count begins anew.
func (e *Events) reset() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.countAtReset = e.count
}

// Run implements Sense.
func (e *Events) Run(ctx context.Context, emit Emit) error {
	ready := func() {
		e.mu.Lock()
		defer e.mu.Unlock()
		emit([]reflexes.Reading{newReading(reflexes.SenseCount, e.target, reflexes.Int(e.count-e.countAtReset), e.cfg.Now())})
	}
	return e.cfg.Listen(ctx, ready, func(m Message) {
		at := e.cfg.Now()
		count, isNew := e.countIfNew(m, at)
		if !isNew {
			return
		}
		counter := newReading(reflexes.SenseCount, e.target, reflexes.Int(count), at)
		if m.Chain != "" {
			counter.Cause = reflexes.Cause{Kind: reflexes.CauseChain, Chain: m.Chain}
		}
		subject := newReading(reflexes.SenseSubject, e.target, reflexes.Text(strings.ToValidUTF8(m.Subject, "�")), at)
		subject.Cause = counter.Cause
		emit([]reflexes.Reading{subject, counter})
	})
}

// countIfNew counts a message, unless it is too old or a duplicate.
func (e *Events) countIfNew(m Message, at reflexes.Uptime) (count int64, isNew bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if m.Age > maxEventAge || e.seen[m.ID] {
		return 0, false
	}
	slot := &e.recent[e.count%rememberedEvents]
	delete(e.seen, slot.id)
	*slot = receivedEvent{m.ID, at}
	e.seen[m.ID] = true
	e.count++
	return e.count - e.countAtReset, true
}

// LastEventIDAsOf returns the ID of the last event that was received no later than the given time, or of the newest event if that
// time is 0. It returns "" if there is none.
func (e *Events) LastEventIDAsOf(cutoff reflexes.Uptime) string {
	e.mu.Lock()
	defer e.mu.Unlock()
	for n := e.count; n > max(e.count-rememberedEvents, 0); n-- {
		if h := e.recent[(n-1)%rememberedEvents]; cutoff == 0 || h.at <= cutoff {
			return h.id
		}
	}
	return ""
}
