package eventlog

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/eventlog/subjects"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

// Resending is limited to a fixed rate of about 80 KiB/s. The usual adaptive pacing measures only the hop to the nearest
// NATS server, which is often local. It would not stop all hosts from flooding a link between servers that has just
// recovered.
const (
	resendBatchBytes = 8 << 10
	resendPause      = 100 * time.Millisecond
)

// eventSender is the state of a Publisher for one connection. It sends new events before it resends old ones.
type eventSender struct {
	*Publisher
	nc      *nats.Conn
	refused *permissionErrorCollector
	pacer   batchPacer
	next    uint64 // seq of the first event that this connection has not sent yet

	repeater missedEventResender // used with embedded servers
	retrier  refusedEventRetrier // used with external servers
}

// outgoingEvent describes one event of a batch, and whether the server refused it.
type outgoingEvent struct {
	seq     uint64
	subject string
	kind    string
	refusal error // nil if the server has accepted the event
}

// run publishes until the connection breaks or ctx ends.
func (s *eventSender) run(ctx context.Context) error {
	for ctx.Err() == nil {
		var err error
		select {
		case <-ctx.Done():
		case <-s.cfg.Recorder.synced.notifyWhenAbove(s.next - 1):
			err = s.sendNewEvents(ctx)
		case m := <-s.repeater.receipts:
			s.handleDeliveryAck(m)
		case <-s.repeater.requestDue.c:
			err = s.requestDeliveryAcks()
		case <-s.repeater.due.c:
			err = s.resendMissedBatch(ctx)
		case <-s.retrier.due.c:
			err = s.retryRefusedEvents(ctx)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// sendNewEvents sends one batch of the events that are new to this connection.
func (s *eventSender) sendNewEvents(ctx context.Context) error {
	last := s.cfg.Recorder.synced.value()
	if last < s.next {
		return nil
	}
	last, batch, err := s.send(ctx, s.next, last, s.pacer.size, func(o outgoingEvent) bool { return s.ledger.Held[o.subject] == 0 })
	if err != nil {
		return err
	}
	s.queueRefusedEventsForRetry(batch)
	s.scheduleDeliveryAckRequest(batch)
	s.advanceCursor(s.next, last, hasOnlyVitalsEvents(batch))
	s.next = last + 1
	return nil
}

// send publishes one batch from an inclusive range of sequence numbers. It reads about maxBytes of events, and skips those
// that the callback rejects. It then waits for the server's confirmation, and pauses to limit the bandwidth used. It returns
// the last seq that it has read, and the events that it has sent.
func (s *eventSender) send(
	ctx context.Context, first, last uint64, maxBytes int, shouldSend func(outgoingEvent) bool,
) (lastReadSeq uint64, batch []outgoingEvent, err error) {
	began, bytes := time.Now(), 0
	var failed error
	lastReadSeq = last // skip the whole range if all its events are damaged or evicted
	err = s.cfg.Recorder.ring.read(first, func(r ringRecord) bool {
		if r.seq > last {
			return false
		}
		if r.seq > first && bytes == 0 {
			s.cfg.Logger.Warn("events: some were evicted or damaged before they could be published", "from", first, "to", r.seq-1)
		}
		lastReadSeq, bytes = r.seq, bytes+r.size

		e, err := events.Parse(r.payload)
		if err != nil {
			s.cfg.Logger.Warn("events: a record is not a valid event; it is not published", "seq", r.seq, "err", err)
		} else if o := (outgoingEvent{seq: r.seq, subject: subjects.NATSSubject(s.cfg.Mesh, e), kind: e.Kind()}); shouldSend(o) {
			if failed = s.publish(o, e, r.payload); errors.Is(failed, nats.ErrMaxPayload) || errors.Is(failed, nats.ErrBadSubject) {
				o.refusal, failed = failed, nil
			}
			batch = append(batch, o)
		}
		return failed == nil && bytes < maxBytes
	})
	if err = errors.Join(failed, err); err != nil {
		return 0, nil, fmt.Errorf("publish events: %w", err)
	}
	if len(batch) == 0 {
		return lastReadSeq, nil, nil
	}

	if err = flushAndWait(ctx, s.nc); err == nil {
		err = s.refused.markRefused(ctx, s.nc, batch)
	}
	if err != nil {
		return 0, nil, fmt.Errorf("confirm published events: %w", err)
	}

	sleep.For(ctx, s.pacer.recordBatch(bytes, time.Since(began)))
	return lastReadSeq, batch, nil
}

// publish hands one event to the connection.
func (s *eventSender) publish(o outgoingEvent, e events.Event, payload []byte) error {
	msg := &nats.Msg{Subject: o.subject, Data: payload}
	if s.nc.HeadersSupported() {
		age := max(time.Since(e.Time), 0) // by the clock that stamped the event
		msg.Header = nats.Header{"Content-Type": {events.ContentType}, nats.MsgIdHdr: {e.ID}, headerAge: {strconv.FormatInt(age.Milliseconds(), 10)}}
		if o.seq <= s.cursor.seq {
			msg.Header.Set(headerRepeat, "true")
		}
	}
	return s.nc.PublishMsg(msg)
}

// deadlineTimer is a timer for a sender's pending work. The zero value never fires.
type deadlineTimer struct {
	c        <-chan time.Time
	deadline time.Time
}

// fireWithin makes the alarm fire after d at the latest.
func (t *deadlineTimer) fireWithin(d time.Duration) {
	if at := time.Now().Add(d); t.c == nil || at.Before(t.deadline) {
		*t = deadlineTimer{time.After(d), at}
	}
}
