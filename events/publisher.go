package events

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/ganglion-mesh/ganglion/internal/pause"
)

// headerAge carries the milliseconds from recording an event to publishing it, by the
// clock of its host. Listeners use it to recognize late events.
const headerAge = "Ganglion-Age-Ms"

// confirmTimeout is how long a server may take to confirm one batch. The batches of
// a slow link are small, so only a link or a server without any progress needs longer.
const confirmTimeout = 30 * time.Second

// PublisherConfig configures a Publisher.
type PublisherConfig struct {
	Recorder *Recorder
	Mesh     string // name of the mesh, the second token of every subject

	Upstream

	// Settle is how long a new connection waits before it publishes, so that routes and
	// subscribers can recover from the same outage first. 0 means 5 s, negative none.
	Settle time.Duration
	// Overlap is how much is sent again after a reconnection: the events confirmed within
	// this time before the last confirmation. A dying server may confirm events without
	// forwarding them. 0 means 2 s, negative none.
	Overlap time.Duration
	// RetryMax bounds the jittered, doubling wait between attempts to connect.
	// 0 means 30 s.
	RetryMax time.Duration

	Logger *slog.Logger // nil discards
}

func (c *PublisherConfig) validate() error {
	switch {
	case c.Recorder == nil:
		return errors.New("make publisher: Recorder is nil")
	case !isName(c.Mesh):
		return fmt.Errorf("make publisher: mesh name %q is not valid", c.Mesh)
	case c.Local == nil && c.Servers == nil:
		return errors.New("make publisher: neither Local nor Servers is set; there is nowhere to publish")
	}
	orDefault(&c.Settle, 5*time.Second)
	orDefault(&c.Overlap, 2*time.Second)
	orDefault(&c.RetryMax, 30*time.Second)
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return nil
}

// orDefault replaces 0 by a default, and a negative duration by none.
func orDefault(d *time.Duration, def time.Duration) {
	if *d == 0 {
		*d = def
	}
	*d = max(*d, 0)
}

// Publisher sends the events of a recorder to NATS, in order and at least once.
// Unconfirmed events are sent again, also after a restart. It sends only fsynced events,
// so that a published seq is never reused.
type Publisher struct {
	cfg       PublisherConfig
	cursor    *cursor // owned by Run, as trail is
	trail     trail
	confirmed atomic.Uint64
	connected atomic.Bool
	retarget  atomic.Pointer[context.CancelCauseFunc] // ends the present round of Run
}

// quietAttempts is how often a publisher finds no server before it warns: for 4 to 15 s by
// default. An agent that has just started knows none yet.
const quietAttempts = 5

// errRetarget ends a round early because Reconnect was called.
var errRetarget = errors.New("reconnecting")

// NewPublisher prepares a publisher; Run starts it. A recorder has one at most.
func NewPublisher(cfg PublisherConfig) (*Publisher, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	p := &Publisher{cfg: cfg, cursor: openCursor(cfg.Recorder.dir), trail: trail{span: cfg.Overlap}}
	p.confirmed.Store(p.cursor.seq)
	return p, nil
}

// Confirmed is the seq up to which a server has confirmed every event.
func (p *Publisher) Confirmed() uint64 { return p.confirmed.Load() }

// Connected reports whether there is a connection to a server.
func (p *Publisher) Connected() bool { return p.connected.Load() }

// Run publishes until ctx ends; it then returns nil. Without a server it waits
// and tries again for ever; it uses no CPU while there is nothing to send.
func (p *Publisher) Run(ctx context.Context) error {
	attempt, lastErr, quiet := 0, "", quietAttempts
	for ctx.Err() == nil {
		round, cancel := context.WithCancelCause(ctx)
		p.retarget.Store(&cancel)
		began := time.Now()
		err := p.session(round)
		if time.Since(began) > p.cfg.RetryMax || errors.Is(err, errRetarget) {
			attempt, lastErr = 0, "" // it had worked: any trouble now is a new one
		}
		if errors.Is(err, errNoServer) && quiet > 0 {
			quiet--
		} else if err.Error() != lastErr && round.Err() == nil {
			lastErr = err.Error()
			p.cfg.Logger.Warn("events: not publishing to NATS; events are kept and sent later", "err", err)
		}
		pause.For(round, p.backoff(attempt))
		cancel(nil)
		attempt++
	}
	return nil
}

// Reconnect makes Run ask Local and Servers again and connect at once, even if
// the present connection works. Call it when this host's server has started.
func (p *Publisher) Reconnect() {
	if cancel := p.retarget.Load(); cancel != nil {
		(*cancel)(errRetarget)
	}
}

// backoff returns a jittered wait, so that the agents do not all reconnect at once when a
// server comes back.
func (p *Publisher) backoff(attempt int) time.Duration {
	most := min(p.cfg.RetryMax, 500*time.Millisecond<<min(attempt, 10))
	return most/4 + rand.N(most*3/4+1)
}

// session connects once and publishes until the connection breaks.
func (p *Publisher) session(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	nc, err := p.cfg.connect(ctx, cancel, p.cfg.Recorder.host, func(err error) {
		p.cfg.Logger.Warn("events: NATS refuses an event", "err", err)
	})
	if err != nil {
		return err
	}
	defer nc.Close()
	p.connected.Store(true)
	defer p.connected.Store(false)
	server := nc.ConnectedUrlRedacted()
	if nc.Opts.InProcessServer != nil { // the URL is the client's default, and is not used
		server = "this agent"
	}
	p.cfg.Logger.Info("events: publishing to NATS", "server", server, "from", p.cursor.seq+1)
	pause.For(ctx, p.cfg.Settle)
	began := time.Now()
	if err := flush(ctx, nc); err != nil {
		return errors.Join(err, context.Cause(ctx))
	}
	speed, next := newPace(time.Since(began)), p.resume()
	for ctx.Err() == nil {
		last, err := p.send(ctx, nc, &speed, next)
		if err != nil {
			return errors.Join(err, context.Cause(ctx))
		}
		if last >= next {
			next = last + 1
			continue
		}
		select {
		case <-ctx.Done():
		case <-p.cfg.Recorder.synced.above(next - 1):
		}
	}
	return context.Cause(ctx)
}

// send publishes one batch from next on, waits until the server has confirmed it,
// and rests. It returns the last seq it dealt with; next-1 if there was nothing.
func (p *Publisher) send(ctx context.Context, nc *nats.Conn, speed *pace, next uint64) (uint64, error) {
	began := time.Now()
	last, bytes, err := p.batch(nc, next, speed.size)
	if err != nil || last < next {
		return last, err
	}
	if err := flush(ctx, nc); err != nil {
		return last, fmt.Errorf("confirm published events: %w", err)
	}
	p.confirm(next, last)
	pause.For(ctx, speed.confirmed(bytes, time.Since(began)))
	return last, nil
}

// batch publishes fsynced events from next on, without waiting, until the batch has size
// bytes. It returns the last seq it dealt with (next-1 if none) and the size of the batch.
func (p *Publisher) batch(nc *nats.Conn, next uint64, size int) (last uint64, bytes int, err error) {
	last = next - 1
	onDisk := p.cfg.Recorder.synced.level()
	if onDisk < next {
		return last, 0, nil
	}
	count := 0
	var failed error
	err = p.cfg.Recorder.ring.read(next, func(r record) bool {
		if r.seq > onDisk {
			return false
		}
		if failed = p.publish(nc, r); failed != nil {
			return false
		}
		if r.seq > last+1 && count == 0 {
			p.cfg.Logger.Warn("events: some were evicted or damaged before they could be published", "from", next, "to", r.seq-1)
		}
		last, bytes, count = r.seq, bytes+r.size, count+1
		return bytes < size
	})
	if err = errors.Join(failed, err); err != nil {
		return last, bytes, fmt.Errorf("publish events: %w", err)
	}
	if count == 0 {
		last = onDisk // all of it is damaged or gone
	}
	return last, bytes, nil
}

// publish hands one record to the connection. A record that can never be published is
// logged and skipped, so that it does not block later ones.
func (p *Publisher) publish(nc *nats.Conn, r record) error {
	e, err := Parse(r.payload)
	if err != nil {
		p.cfg.Logger.Warn("events: a record is not a valid event; it is not published", "seq", r.seq, "err", err)
		return nil
	}
	msg := &nats.Msg{Subject: NATSSubject(p.cfg.Mesh, e), Data: r.payload}
	if nc.HeadersSupported() {
		age := max(time.Since(e.Time), 0) // by the clock that stamped the event
		msg.Header = nats.Header{"Content-Type": {ContentType}, nats.MsgIdHdr: {e.ID}, headerAge: {strconv.FormatInt(age.Milliseconds(), 10)}}
	}
	err = nc.PublishMsg(msg)
	if errors.Is(err, nats.ErrMaxPayload) || errors.Is(err, nats.ErrBadSubject) {
		p.cfg.Logger.Warn("events: the server cannot take an event; it is not published", "seq", r.seq, "err", err)
		return nil
	}
	return err
}

// confirm notes that a server has confirmed the events from first to seq.
func (p *Publisher) confirm(first, seq uint64) {
	p.trail.confirmed(first, time.Now())
	if seq <= p.cursor.seq {
		return // sent again after a reconnection
	}
	err := p.cursor.set(seq)
	if err != nil && !p.cursor.failing {
		p.cfg.Logger.Warn("events: cannot save the publish cursor; a restart will publish some events again", "err", err)
	}
	p.cursor.failing = err != nil
	p.confirmed.Store(seq)
}

// flush returns nil once the server has taken all that was sent to it.
func flush(ctx context.Context, nc *nats.Conn) error {
	ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	if err := nc.FlushWithContext(ctx); err != nil {
		return fmt.Errorf("wait for the NATS server: %w", err)
	}
	return nil
}
