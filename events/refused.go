package events

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/nats-io/nats.go"
)

// refusals collects the permission violations of a connection. A server reports one before it
// answers the next flush, but nats.go hands it over later, on a goroutine of its own.
type refusals struct {
	mu    sync.Mutex
	list  []error
	added signal
	last  error // the last one that take has returned
}

// add takes an error of the connection.
func (r *refusals) add(err error) {
	if !errors.Is(err, nats.ErrPermissionViolation) {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.list = append(r.list, err)
	r.added.raise(r.added.level() + 1)
}

// take returns the violations since its last call. Call it after a flush.
func (r *refusals) take(ctx context.Context, nc *nats.Conn) ([]error, error) {
	last := nc.LastError()
	if !errors.Is(last, nats.ErrPermissionViolation) || errors.Is(last, r.last) {
		return nil, nil
	}
	for {
		r.mu.Lock()
		list, more := r.list, r.added.above(r.added.level())
		complete := slices.Contains(list, last)
		if complete {
			r.list, r.last = nil, last
		}
		r.mu.Unlock()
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

// mark sets the refusal of each event of a flushed batch whose subject the server has refused. A
// violation that names none of them counts for all.
func (r *refusals) mark(ctx context.Context, nc *nats.Conn, batch []outgoing) error {
	list, err := r.take(ctx, nc)
	for _, refusal := range list {
		named := func(o outgoing) bool { return strings.Contains(refusal.Error(), strconv.Quote(o.subject)) }
		some := slices.ContainsFunc(batch, named)
		for i, o := range batch {
			if !some || named(o) {
				batch[i].refusal = refusal
			}
		}
	}
	return err
}

// retrier is the state with which a sender tries the held events again. A pass goes through the
// ring once, and gives up on each subject at its first refusal.
type retrier struct {
	due     alarm
	next    uint64              // 0: there is no pass
	refused map[string]struct{} // subjects, in this pass
}

// hold keeps back the subjects that a server of the user has refused, so that their events stay
// in order and others go on. The mesh's own servers refuse only events that this host has no right
// to publish, such as those of a former leader.
func (s *sender) hold(batch []outgoing) {
	for _, o := range batch {
		switch {
		case o.refusal == nil || s.ledger.Held[o.subject] != 0:
		case s.cfg.Embedded:
			s.cfg.Logger.Warn("events: NATS refuses an event; it is not published", "seq", o.seq, "subject", o.subject, "err", o.refusal)
		default:
			s.cfg.Logger.Warn("events: NATS refuses an event; those of its subject are kept and sent later", "seq", o.seq, "subject", o.subject, "err", o.refusal)
			s.ledger.Held[o.subject], s.unsaved = o.seq, true
			s.retrier.due.within(s.cfg.RetryMax)
			if len(s.ledger.Held) == 1 {
				s.trouble(s.refusalNote(o))
			}
		}
	}
}

// retry sends one batch of the held events.
func (s *sender) retry(ctx context.Context) error {
	r, held := &s.retrier, s.ledger.Held
	r.due = alarm{}
	if r.next == 0 {
		r.next, r.refused = 1, map[string]struct{}{}
	}
	open := func(subject string) bool {
		_, refused := r.refused[subject]
		return held[subject] != 0 && !refused
	}
	first := s.cursor.seq + 1
	for subject, seq := range held {
		if open(subject) && seq < r.next { // held during this pass
			r.refused[subject] = struct{}{}
		} else if open(subject) {
			first = min(first, seq)
		}
	}
	if first > s.cursor.seq {
		s.endRetry()
		return nil
	}
	done, batch, err := s.send(ctx, first, s.cursor.seq, min(s.speed.size, oldBatch), func(o outgoing) bool { return open(o.subject) && o.seq >= held[o.subject] })
	if err != nil {
		return err
	}
	for _, o := range batch {
		if o.refusal != nil && open(o.subject) && !s.cfg.Embedded {
			if len(r.refused) == 0 {
				s.trouble(s.refusalNote(o))
			}
			held[o.subject], r.refused[o.subject] = o.seq, struct{}{}
		}
	}
	r.next = done + 1
	for subject, seq := range held {
		if open(subject) {
			held[subject] = max(seq, r.next)
		}
	}
	switch {
	case done >= s.cursor.seq:
		s.endRetry()
	case len(batch) > 0:
		r.due.within(oldRest)
	default:
		r.due.within(0)
	}
	return nil
}

// endRetry releases the subjects whose events have all been taken, or have left the ring.
func (s *sender) endRetry() {
	r, held := &s.retrier, s.ledger.Held
	for subject := range held {
		if _, refused := r.refused[subject]; !refused {
			delete(held, subject)
		}
	}
	*r = retrier{}
	s.saveLedger()
	s.showConfirmed()
	if len(held) == 0 {
		s.trouble("")
		return
	}
	r.due.within(s.cfg.RetryMax)
}

// refusalNote words a refusal for Trouble. It names no app, because every operator sees it.
func (p *Publisher) refusalNote(o outgoing) string {
	remedy := "allow the agent's NATS user to publish on " + subjectRoot + "." + p.cfg.Mesh + ".>"
	if errors.Is(o.refusal, nats.ErrMaxPayload) {
		remedy = "raise max_payload of the NATS server to 64 KB or more"
	}
	return fmt.Sprintf("NATS refuses events such as %s, which stay unsent: %s; the agent's log names each subject", o.kind, remedy)
}
