package events

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/ganglion-mesh/ganglion/internal/pause"
)

// Old events are sent in small batches with a rest after each, about 80 KiB/s. A host's own server
// confirms at once, so pace alone would let all hosts flood a route that has just come back.
const (
	oldBatch = 8 << 10
	oldRest  = 100 * time.Millisecond
)

// sender is a publisher on one connection. New events go before old ones.
type sender struct {
	*Publisher
	nc      *nats.Conn
	refused *refusals
	speed   pace
	next    uint64 // the first event that is new to this connection

	repeater repeater // with the mesh's own servers
	retrier  retrier  // with the user's servers
}

// outgoing is an event of a batch.
type outgoing struct {
	seq     uint64
	subject string
	kind    string
	refusal error // nil: the server has taken it
}

// run publishes until the connection breaks or ctx ends.
func (s *sender) run(ctx context.Context) error {
	for ctx.Err() == nil {
		var err error
		select {
		case <-ctx.Done():
		case <-s.cfg.Recorder.synced.above(s.next - 1):
			err = s.sendNew(ctx)
		case m := <-s.repeater.receipts:
			s.hear(m)
		case <-s.repeater.askDue.c:
			err = s.ask()
		case <-s.repeater.due.c:
			err = s.repeat(ctx)
		case <-s.retrier.due.c:
			err = s.retry(ctx)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// sendNew sends one batch of the events that are new to this connection.
func (s *sender) sendNew(ctx context.Context) error {
	last := s.cfg.Recorder.synced.level()
	if last < s.next {
		return nil
	}
	last, batch, err := s.send(ctx, s.next, last, s.speed.size, func(o outgoing) bool { return s.ledger.Held[o.subject] == 0 })
	if err != nil {
		return err
	}
	s.hold(batch)
	s.askAfter(batch)
	s.confirm(s.next, last, onlyVitals(batch))
	s.next = last + 1
	return nil
}

// send reads up to size bytes of the events from first to last, and publishes those that wanted
// selects. It waits for the server's answer, and rests. done is the last seq that it dealt with.
func (s *sender) send(ctx context.Context, first, last uint64, size int, wanted func(outgoing) bool) (done uint64, batch []outgoing, err error) {
	began, bytes := time.Now(), 0
	var failed error
	done = last // if all of it is damaged or gone
	err = s.cfg.Recorder.ring.read(first, func(r record) bool {
		if r.seq > last {
			return false
		}
		if r.seq > first && bytes == 0 {
			s.cfg.Logger.Warn("events: some were evicted or damaged before they could be published", "from", first, "to", r.seq-1)
		}
		done, bytes = r.seq, bytes+r.size
		e, err := Parse(r.payload)
		if err != nil {
			s.cfg.Logger.Warn("events: a record is not a valid event; it is not published", "seq", r.seq, "err", err)
		} else if o := (outgoing{seq: r.seq, subject: NATSSubject(s.cfg.Mesh, e), kind: e.Kind()}); wanted(o) {
			if failed = s.publish(o, e, r.payload); errors.Is(failed, nats.ErrMaxPayload) || errors.Is(failed, nats.ErrBadSubject) {
				o.refusal, failed = failed, nil
			}
			batch = append(batch, o)
		}
		return failed == nil && bytes < size
	})
	if err = errors.Join(failed, err); err != nil {
		return 0, nil, fmt.Errorf("publish events: %w", err)
	}
	if len(batch) == 0 {
		return done, nil, nil
	}
	if err = flush(ctx, s.nc); err == nil {
		err = s.refused.mark(ctx, s.nc, batch)
	}
	if err != nil {
		return 0, nil, fmt.Errorf("confirm published events: %w", err)
	}
	pause.For(ctx, s.speed.confirmed(bytes, time.Since(began)))
	return done, batch, nil
}

// publish hands one event to the connection.
func (s *sender) publish(o outgoing, e Event, payload []byte) error {
	msg := &nats.Msg{Subject: o.subject, Data: payload}
	if s.nc.HeadersSupported() {
		age := max(time.Since(e.Time), 0) // by the clock that stamped the event
		msg.Header = nats.Header{"Content-Type": {ContentType}, nats.MsgIdHdr: {e.ID}, headerAge: {strconv.FormatInt(age.Milliseconds(), 10)}}
		if o.seq <= s.cursor.seq {
			msg.Header.Set(headerRepeat, "true")
		}
	}
	return s.nc.PublishMsg(msg)
}

// alarm is a time at which a sender has work. The zero value never rings.
type alarm struct {
	c  <-chan time.Time
	at time.Time
}

// within makes the alarm ring after d at the latest.
func (a *alarm) within(d time.Duration) {
	if at := time.Now().Add(d); a.c == nil || at.Before(a.at) {
		*a = alarm{time.After(d), at}
	}
}
