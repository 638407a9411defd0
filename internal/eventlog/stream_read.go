package eventlog

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/oklog/ulid/v2"

	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/eventlog/subjects"
)

const (
	// clockSlack is how far the clock of a host may be ahead of that of the stream's server.
	clockSlack = time.Hour
	// readTries is how often a page is requested. A request may go to a replica that has just died.
	readTries = 5
)

// Read passes stored events to a callback, until the callback returns false. It selects the events that match the filter and
// are not older than the given time. The skip function can exclude events by their source host. Events come in storage
// order, and may repeat.
func (s *Stream) Read(ctx context.Context, filter subjects.Filter, since time.Time, skip func(host string) bool, fn func(events.Event) bool) error {
	return s.withReader(ctx, func(r *streamReader) error { return r.scan(filter.Pattern(), since, skip, fn) })
}

// Inquire passes to q the stream's events that are about one of the subjects or have one of the ids. It leaves out the
// events of hosts for which skip returns true.
func (s *Stream) Inquire(ctx context.Context, q *Inquiry, about, ids []string, skip func(host string) bool) error {
	missing, since := map[string]bool{}, time.Now()
	for _, id := range ids {
		if parsed, err := ulid.ParseStrict(id); err == nil && q.foundByID[id].ID == "" {
			missing[id] = true
			if made := ulid.Time(parsed.Time()); made.Before(since) {
				since = made
			}
		}
	}
	if len(about)+len(missing) == 0 {
		return nil
	}

	hear := func(e events.Event) bool {
		q.Hear(e)
		delete(missing, e.ID)
		return len(about)+len(missing) > 0
	}
	return s.withReader(ctx, func(r *streamReader) error {
		for _, subject := range about {
			if err := r.scan(strings.ReplaceAll(strings.TrimSuffix(subject, "/"), "/", ".")+".>", time.Time{}, skip, hear); err != nil {
				return err
			}
		}
		if len(missing) == 0 {
			return nil
		}
		return r.scan(">", since.Add(-clockSlack), skip, hear) // start early: the timestamps in the ids come from other hosts, whose clocks may be off
	})
}

// streamReader reads the stream by direct gets, which any replica answers, even without a leader.
type streamReader struct {
	ctx  context.Context
	nc   *nats.Conn
	mesh string
}

func (s *Stream) withReader(ctx context.Context, read func(*streamReader) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	nc, err := s.dial(ctx, cancel)
	if err == nil {
		defer nc.Close()
		err = read(&streamReader{ctx, nc, s.cfg.Mesh})
	}
	if err != nil {
		return fmt.Errorf("read stream: %w", err)
	}
	return nil
}

// scan calls fn for each stored event that matches a NATS subject pattern. The other arguments are those of Stream.Read.
func (r *streamReader) scan(pattern string, since time.Time, skip func(string) bool, fn func(events.Event) bool) error {
	request := server.JSApiMsgGetRequest{Seq: 1, NextFor: subjects.Root + "." + r.mesh + "." + pattern, Batch: 2000, MaxBytes: 1 << 20}
	if !since.IsZero() {
		request.Seq, request.StartTime = 0, new(since.Add(-clockSlack))
	}
	for {
		page, more, err := r.fetchPage(request, 400*time.Millisecond)
		for try := 2; errors.Is(err, errNoAnswer) && try <= readTries; try++ {
			page, more, err = r.fetchPage(request, time.Duration(try)*400*time.Millisecond)
		}
		if err != nil {
			return err
		}

		for _, m := range page {
			if skip(string(envelopeOf(m.Data).host)) {
				continue // skip before parsing, which is the most expensive step
			}
			if e, err := events.Parse(m.Data); err == nil && !skip(e.Host()) && !e.Time.Before(since) && !fn(e) {
				return nil
			}
		}

		if !more || len(page) == 0 {
			return nil
		}
		last, err := strconv.ParseUint(page[len(page)-1].Header.Get(server.JSSequence), 10, 64)
		if err != nil || last < request.Seq {
			return errors.New("JetStream sent a message without a valid sequence number")
		}
		request.Seq, request.StartTime = last+1, nil
	}
}

// fetchPage returns the messages of one direct get, and whether the stream has more. The first message must arrive within
// timeout.
func (r *streamReader) fetchPage(request server.JSApiMsgGetRequest, timeout time.Duration) (page []*nats.Msg, more bool, err error) {
	sub, err := r.nc.SubscribeSync(r.nc.NewInbox())
	if err != nil {
		return nil, false, err
	}
	defer sub.Unsubscribe() //nolint:errcheck // fails only if the connection is gone
	body, err := json.Marshal(request)
	if err == nil {
		err = r.nc.PublishRequest(streamAPISubject("DIRECT.GET", r.mesh), sub.Subject, body)
	}
	if err != nil {
		return nil, false, err
	}

	for ; len(page) <= request.Batch; timeout = apiTimeout {
		limited, cancel := context.WithTimeout(r.ctx, timeout)
		m, err := sub.NextMsgWithContext(limited)
		cancel()
		if err != nil {
			return nil, false, requestError(r.ctx, err)
		}
		switch status := m.Header.Get("Status"); {
		case status == "204", status == "404": // the end of the page, or of the stream
			return page, status == "204" && m.Header.Get(server.JSNumPending) != "0", nil
		case m.Header.Get(server.JSSequence) == "":
			return nil, false, fmt.Errorf("JetStream refuses: %s %s%.200s", status, m.Header.Get("Description"), m.Data)
		}
		page = append(page, m)
	}
	return page, true, nil
}
