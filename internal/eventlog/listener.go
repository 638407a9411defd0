package eventlog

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

	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/eventlog/subjects"
)

// subscriptionBuffer is how many messages are buffered for a subscription. Further messages are dropped, as for any slow
// NATS consumer.
const subscriptionBuffer = 4096

// ListenerConfig says where a Listener listens.
type ListenerConfig struct {
	Upstream
	Mesh   string       // name of the mesh, the second token of every subject
	Host   string       // name of this host, for the server's list of connections
	Logger *slog.Logger // nil discards
}

// Heard is an event received over NATS. It is not signed: its source and content are only as trustworthy as the NATS publish
// permissions of the hosts.
type Heard struct {
	Event   events.Event
	Subject string        // the NATS subject, without ganglion.<mesh>.
	Age     time.Duration // time from recording to publishing, by the source host's clock; 0 if unknown
}

// Listener receives events from NATS. All Listen calls share one connection, which is
// closed while there are none. It is safe for concurrent use.
type Listener struct {
	cfg   ListenerConfig
	kinds map[string]events.Kind

	connLock chan struct{} // a lock that guards conn and users; also held while connecting
	conn     *sharedConn   // nil while there is no connection
	users    int           // number of Listen calls that use conn
}

// sharedConn is the NATS connection that all Listen calls share, with a context that is cancelled when the connection fails.
type sharedConn struct {
	*nats.Conn
	broken context.Context
	cancel context.CancelCauseFunc
}

// NewListener validates cfg and returns a listener. It does not connect yet.
func NewListener(cfg ListenerConfig) (*Listener, error) {
	switch {
	case !subjects.ValidName(cfg.Mesh):
		return nil, fmt.Errorf("make listener: mesh name %q is not valid", cfg.Mesh)
	case cfg.Local == nil && cfg.Servers == nil:
		return nil, errors.New("make listener: neither Local nor Servers is set; there is nowhere to listen")
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	return &Listener{cfg: cfg, kinds: kindsByType(), connLock: make(chan struct{}, 1)}, nil
}

// Listen subscribes to the events that match the filters, and blocks until ctx ends or the connection fails. Only the latter
// is an error; events are then missed until the next call. The first callback runs once the subscription is active. The
// second gets each event, one at a time, and may see duplicates with the same id. Retransmissions of events from before this
// call are dropped, because they may have been handled before a restart.
func (l *Listener) Listen(ctx context.Context, filters []subjects.Filter, ready func(), heard func(Heard)) error {
	conn, err := l.acquireConn(ctx)
	if err != nil {
		return listenError(ctx, err)
	}
	defer l.releaseConn(conn)

	messages := make(chan *nats.Msg, subscriptionBuffer)
	var subs []*nats.Subscription
	defer func() {
		for _, s := range subs {
			_ = s.Unsubscribe() // fails only if the connection, and so the subscription, is gone
		}
	}()

	earlierErr := conn.LastError()
	for _, f := range filters {
		s, err := conn.ChanSubscribe(subjects.Root+"."+l.cfg.Mesh+"."+f.Pattern(), messages)
		if err != nil {
			return listenError(ctx, fmt.Errorf("subscribe to %s: %w", f.Pattern(), err))
		}
		subs = append(subs, s)
	}
	if err := flushAndWait(ctx, conn.Conn); err != nil {
		return listenError(ctx, fmt.Errorf("subscribe: %w", err))
	}
	// Report a denied subscription, so that the caller can retry. Worker hosts may read only the events that their senses
	// use. A worker can learn of a new sense before the NATS server has updated its permissions.
	if err := conn.LastError(); errors.Is(err, nats.ErrPermissionViolation) && !errors.Is(err, earlierErr) {
		return listenError(ctx, fmt.Errorf("subscribe: %w", err))
	}

	began := time.Now()
	ready()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-conn.broken.Done():
			return listenError(ctx, context.Cause(conn.broken))
		case m := <-messages:
			if h, ok := l.parseEventMessage(m); ok && (m.Header.Get(headerRepeat) == "" || h.Age < time.Since(began)) {
				heard(h)
			}
		}
	}
}

// listenError wraps err for Listen to return. It returns nil if ctx has ended.
func listenError(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return nil
	}
	return fmt.Errorf("listen on NATS: %w", err)
}

// parseEventMessage parses a NATS message as an event. It skips invalid messages, because anyone may publish on an external
// server.
func (l *Listener) parseEventMessage(m *nats.Msg) (Heard, bool) {
	e, err := events.Parse(m.Data)
	if err == nil {
		err = l.validateEvent(e, m.Subject)
	}
	if err != nil {
		l.cfg.Logger.Debug("events: skipped an invalid message", "subject", m.Subject, "err", err)
		return Heard{}, false
	}
	ms, _ := strconv.ParseInt(m.Header.Get(headerAge), 10, 64)
	return Heard{Event: e, Subject: strings.TrimPrefix(m.Subject, subjects.Root+"."+l.cfg.Mesh+"."), Age: time.Duration(ms) * time.Millisecond}, true
}

// validateEvent validates an event against the subject that it came on. It rejects kinds that this
// version does not know.
func (l *Listener) validateEvent(e events.Event, subject string) error {
	if _, err := ulid.ParseStrict(e.ID); err != nil {
		return fmt.Errorf("id %.40q: %w", e.ID, err)
	}
	if k, known := l.kinds[e.Kind()]; !known || !matchesSubject(k, e.Subject) {
		return fmt.Errorf("there is no event %.80q of %.80q", e.Kind(), e.Subject)
	}
	if expected := subjects.NATSSubject(l.cfg.Mesh, e); expected != subject {
		return fmt.Errorf("the event belongs on subject %s", expected)
	}
	return CheckChain(e.Chain)
}

// acquireConn returns the shared connection, and connects first if there is no working one.
func (l *Listener) acquireConn(ctx context.Context) (*sharedConn, error) {
	select {
	case l.connLock <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	defer func() { <-l.connLock }()

	if l.conn != nil && l.conn.broken.Err() == nil {
		l.users++
		return l.conn, nil
	}

	broken, cancel := context.WithCancelCause(context.Background())
	stopCancelling := context.AfterFunc(ctx, func() { cancel(ctx.Err()) }) // ctx may cancel the connection only while it is being made
	nc, err := l.cfg.connect(broken, cancel, l.cfg.Host, func(err error) {
		l.cfg.Logger.Warn("events: NATS does not deliver all events", "err", err)
	})
	if err == nil && !stopCancelling() {
		nc.Close()
		err = ctx.Err()
	}
	if err != nil {
		cancel(err)
		return nil, err
	}

	l.conn, l.users = &sharedConn{nc, broken, cancel}, 1
	return l.conn, nil
}

// releaseConn releases the connection. The last user closes it.
func (l *Listener) releaseConn(conn *sharedConn) {
	l.connLock <- struct{}{}
	defer func() { <-l.connLock }()
	if l.conn != conn {
		return // the connection broke and has been replaced
	}
	if l.users--; l.users == 0 {
		l.conn = nil
		conn.Close()
		conn.cancel(nil)
	}
}
