package events

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/oklog/ulid/v2"
)

// heardAhead is how many messages are buffered for a listener. Further messages are
// dropped, as for any slow NATS consumer.
const heardAhead = 4096

// ListenerConfig says where a Listener listens.
type ListenerConfig struct {
	Upstream
	Mesh   string       // name of the mesh, the second token of every subject
	Host   string       // name of this host, for the server's list of connections
	Logger *slog.Logger // nil discards
}

// Heard is an event received over NATS. Only the publish rights of hosts vouch for its
// source and content.
type Heard struct {
	Event   Event
	Subject string        // the NATS subject, without ganglion.<mesh>.
	Age     time.Duration // from recording to publishing, by the clock of its host; 0: unknown
}

// Listener receives events from NATS. All Listen calls share one connection, which is
// closed while there are none. It is safe for concurrent use.
type Listener struct {
	cfg   ListenerConfig
	kinds map[string]Kind

	turn  chan struct{} // held while connecting, and over link
	link  *link         // nil: there is none
	users int           // of link
}

// link is a connection, until it breaks.
type link struct {
	*nats.Conn
	broken context.Context
	cancel context.CancelCauseFunc
}

// NewListener prepares a listener and connects to nothing.
func NewListener(cfg ListenerConfig) (*Listener, error) {
	switch {
	case !isName(cfg.Mesh):
		return nil, fmt.Errorf("make listener: mesh name %q is not valid", cfg.Mesh)
	case cfg.Local == nil && cfg.Servers == nil:
		return nil, errors.New("make listener: neither Local nor Servers is set; there is nowhere to listen")
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	return &Listener{cfg: cfg, kinds: kindsByType(), turn: make(chan struct{}, 1)}, nil
}

// Listen subscribes, calls ready, and then calls heard for each event that a filter
// selects, one at a time. It returns nil when ctx ends. Events may repeat, with the same
// id, for example if two filters select them. If the connection fails, Listen returns the
// error, and events are missed until the next call. Listen skips the repeats of events from
// before the call, because an earlier process may have acted on them.
func (l *Listener) Listen(ctx context.Context, filters []Filter, ready func(), heard func(Heard)) error {
	lk, err := l.join(ctx)
	if err != nil {
		return ended(ctx, err)
	}
	defer l.part(lk)
	messages := make(chan *nats.Msg, heardAhead)
	var subs []*nats.Subscription
	defer func() {
		for _, s := range subs {
			_ = s.Unsubscribe() // fails only if the connection, and so the subscription, is gone
		}
	}()
	before := lk.LastError()
	for _, f := range filters {
		s, err := lk.ChanSubscribe(subjectRoot+"."+l.cfg.Mesh+"."+f.pattern(), messages)
		if err != nil {
			return ended(ctx, fmt.Errorf("subscribe to %s: %w", f.pattern(), err))
		}
		subs = append(subs, s)
	}
	if err := flush(ctx, lk.Conn); err != nil {
		return ended(ctx, fmt.Errorf("subscribe: %w", err))
	}
	// A worker may learn of a sense before its server does.
	if err := lk.LastError(); errors.Is(err, nats.ErrPermissionViolation) && !errors.Is(err, before) {
		return ended(ctx, fmt.Errorf("subscribe: %w", err))
	}
	began := time.Now()
	ready()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-lk.broken.Done():
			return ended(ctx, context.Cause(lk.broken))
		case m := <-messages:
			if h, ok := l.read(m); ok && (m.Header.Get(headerRepeat) == "" || h.Age < time.Since(began)) {
				heard(h)
			}
		}
	}
}

// ended returns Listen's error: nil if ctx has ended.
func ended(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return nil
	}
	return fmt.Errorf("listen on NATS: %w", err)
}

// read parses a message. It skips invalid ones, because anyone may publish on an external
// server.
func (l *Listener) read(m *nats.Msg) (Heard, bool) {
	e, err := Parse(m.Data)
	if err == nil {
		err = l.check(e, m.Subject)
	}
	if err != nil {
		l.cfg.Logger.Debug("events: skipped an invalid message", "subject", m.Subject, "err", err)
		return Heard{}, false
	}
	ms, _ := strconv.ParseInt(m.Header.Get(headerAge), 10, 64)
	return Heard{Event: e, Subject: strings.TrimPrefix(m.Subject, subjectRoot+"."+l.cfg.Mesh+"."), Age: time.Duration(ms) * time.Millisecond}, true
}

// check validates an event against the subject that it came on. It rejects kinds that this
// version does not know.
func (l *Listener) check(e Event, subject string) error {
	if _, err := ulid.ParseStrict(e.ID); err != nil {
		return fmt.Errorf("id %.40q: %w", e.ID, err)
	}
	if k, known := l.kinds[e.Kind()]; !known || !k.takes(e.Subject) {
		return fmt.Errorf("there is no event %.80q of %.80q", e.Kind(), e.Subject)
	}
	if own := NATSSubject(l.cfg.Mesh, e); own != subject {
		return fmt.Errorf("the event belongs on subject %s", own)
	}
	return CheckChain(e.Chain)
}

// join returns the connection, after making it if there is none that works.
func (l *Listener) join(ctx context.Context) (*link, error) {
	select {
	case l.turn <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	defer func() { <-l.turn }()
	if l.link != nil && l.link.broken.Err() == nil {
		l.users++
		return l.link, nil
	}
	broken, cancel := context.WithCancelCause(context.Background())
	giveUp := context.AfterFunc(ctx, func() { cancel(ctx.Err()) }) // only while connecting
	nc, err := l.cfg.connect(broken, cancel, l.cfg.Host, func(err error) {
		l.cfg.Logger.Warn("events: NATS does not deliver all events", "err", err)
	})
	if err == nil && !giveUp() {
		nc.Close()
		err = ctx.Err()
	}
	if err != nil {
		cancel(err)
		return nil, err
	}
	l.link, l.users = &link{nc, broken, cancel}, 1
	return l.link, nil
}

// part releases the connection. The last user closes it.
func (l *Listener) part(lk *link) {
	l.turn <- struct{}{}
	defer func() { <-l.turn }()
	if l.link != lk {
		return // it broke, and there is another
	}
	if l.users--; l.users == 0 {
		l.link = nil
		lk.Close()
		lk.cancel(nil)
	}
}
