package eventlog

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/nats-io/nats.go"

	"github.com/ganglion-mesh/ganglion/internal/eventlog/subjects"
)

// permissionErrorCollector collects the permission violations of a connection. A server reports a violation before it answers the
// next flush, but nats.go delivers it later, on another goroutine.
type permissionErrorCollector struct {
	mu    sync.Mutex
	list  []error
	added waitableCounter
	last  error // the last permission violation that takeViolations has returned
}

// add is the connection's error handler. It keeps permission violations and ignores other errors.
func (c *permissionErrorCollector) add(err error) {
	if !errors.Is(err, nats.ErrPermissionViolation) {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.list = append(c.list, err)
	c.added.raise(c.added.value() + 1)
}

// takeViolations returns the violations since its last call. Call it after a flush.
func (c *permissionErrorCollector) takeViolations(ctx context.Context, nc *nats.Conn) ([]error, error) {
	last := nc.LastError()
	if !errors.Is(last, nats.ErrPermissionViolation) || errors.Is(last, c.last) {
		return nil, nil
	}

	// Wait until the error handler has caught up with the connection's last error.
	for {
		c.mu.Lock()
		list, more := c.list, c.added.notifyWhenAbove(c.added.value())
		complete := slices.Contains(list, last)
		if complete {
			c.list, c.last = nil, last
		}
		c.mu.Unlock()
		if complete {
			return list, nil
		}
		select {
		case <-more:
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

// markRefused records the error on each event of a flushed batch whose subject the server has refused. A permission
// violation that names no subject of the batch applies to all its events.
func (c *permissionErrorCollector) markRefused(ctx context.Context, nc *nats.Conn, batch []outgoingEvent) error {
	list, err := c.takeViolations(ctx, nc)
	for _, refusal := range list {
		named := func(o outgoingEvent) bool { return strings.Contains(refusal.Error(), strconv.Quote(o.subject)) }
		some := slices.ContainsFunc(batch, named)
		for i, o := range batch {
			if !some || named(o) {
				batch[i].refusal = refusal
			}
		}
	}
	return err
}

// refusedEventRetrier holds the progress of resending the events that an external NATS server has refused. Each retry pass
// scans the local event log once. If the server refuses a subject again, the rest of that subject's events wait for the next
// pass.
type refusedEventRetrier struct {
	due     deadlineTimer
	next    uint64              // seq at which the scan for refused events continues; 0 if no scan is running
	refused map[string]struct{} // subjects that were refused again in this pass
}

// queueRefusedEventsForRetry holds back the subjects that an external server has refused in this batch, so that their events stay
// in order while other subjects continue. Events that an embedded server refuses are dropped: it refuses only events that
// this host has no right to publish, such as those of a former leader.
func (s *eventSender) queueRefusedEventsForRetry(batch []outgoingEvent) {
	for _, o := range batch {
		switch {
		case o.refusal == nil || s.ledger.Held[o.subject] != 0:
		case s.cfg.Embedded:
			s.cfg.Logger.Warn("events: NATS refuses an event; it is not published", "seq", o.seq, "subject", o.subject, "err", o.refusal)
		default:
			s.cfg.Logger.Warn("events: NATS refuses an event; those of its subject are kept and sent later", "seq", o.seq, "subject", o.subject, "err", o.refusal)
			s.ledger.Held[o.subject], s.ledgerUnsaved = o.seq, true
			s.retrier.due.fireWithin(s.cfg.RetryMax)
			if len(s.ledger.Held) == 1 {
				s.reportTrouble(s.refusedEventText(o))
			}
		}
	}
}

// retryRefusedEvents resends one batch of the events that were held back after a refusal.
func (s *eventSender) retryRefusedEvents(ctx context.Context) error {
	r, held := &s.retrier, s.ledger.Held
	r.due = deadlineTimer{}
	if r.next == 0 {
		r.next, r.refused = 1, map[string]struct{}{}
	}

	isPending := func(subject string) bool {
		_, refused := r.refused[subject]
		return held[subject] != 0 && !refused
	}

	// Find the oldest refused event that has not been retried yet in the current scan of the log.
	first := s.cursor.seq + 1
	for subject, seq := range held {
		if isPending(subject) && seq < r.next { // the subject was first refused during this pass, so retry it in the next pass
			r.refused[subject] = struct{}{}
		} else if isPending(subject) {
			first = min(first, seq)
		}
	}
	if first > s.cursor.seq {
		s.endRetryPass()
		return nil
	}

	done, batch, err := s.send(ctx, first, s.cursor.seq, min(s.pacer.size, resendBatchBytes),
		func(o outgoingEvent) bool { return isPending(o.subject) && o.seq >= held[o.subject] })
	if err != nil {
		return err
	}
	for _, o := range batch {
		if o.refusal != nil && isPending(o.subject) && !s.cfg.Embedded {
			if len(r.refused) == 0 {
				s.reportTrouble(s.refusedEventText(o))
			}
			held[o.subject], r.refused[o.subject] = o.seq, struct{}{}
		}
	}

	r.next = done + 1
	for subject, seq := range held {
		if isPending(subject) {
			held[subject] = max(seq, r.next)
		}
	}

	switch {
	case done >= s.cursor.seq:
		s.endRetryPass()
	case len(batch) > 0:
		r.due.fireWithin(resendPause)
	default:
		r.due.fireWithin(0)
	}
	return nil
}

// endRetryPass finishes one scan for refused events. Subjects that were not refused again return to normal publishing: their
// backlog has been sent, or has aged out of the local log. For the others, it schedules another scan.
func (s *eventSender) endRetryPass() {
	r, held := &s.retrier, s.ledger.Held
	for subject := range held {
		if _, refused := r.refused[subject]; !refused {
			delete(held, subject)
		}
	}
	*r = refusedEventRetrier{}
	s.saveDeliveryState()
	s.updateProgress()
	if len(held) == 0 {
		s.reportTrouble("")
		return
	}
	r.due.fireWithin(s.cfg.RetryMax)
}

// refusedEventText returns the Trouble text for a refused event. The text names no app, because every operator sees it.
func (p *Publisher) refusedEventText(o outgoingEvent) string {
	remedy := "allow the agent's NATS user to publish on " + subjects.Root + "." + p.cfg.Mesh + ".>"
	if errors.Is(o.refusal, nats.ErrMaxPayload) {
		remedy = "raise max_payload of the NATS server to 64 KB or more"
	}
	return fmt.Sprintf("NATS refuses events such as %s, which stay unsent: %s; the agent's log names each subject", o.kind, remedy)
}
