package events

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/ganglion-mesh/ganglion/internal/pause"
)

// headerAge carries the milliseconds from recording an event to publishing it, by the
// clock of its host. Listeners use it to recognize late events.
const headerAge = "Ganglion-Age-Ms"

// headerRepeat marks an event that subscribers may have got before.
const headerRepeat = "Ganglion-Repeat"

// confirmTimeout is how long a server may take to confirm one batch. The batches of
// a slow link are small, so only a link or a server without any progress needs longer.
const confirmTimeout = 30 * time.Second

// PublisherConfig configures a Publisher.
type PublisherConfig struct {
	Recorder *Recorder
	Mesh     string // name of the mesh, the second token of every subject

	Upstream
	// Embedded is set if the servers are the mesh's own. The publisher then asks them for
	// receipts, and sends events again that a broken route has kept from one of them.
	Embedded bool
	// Trouble is called with the cause and the remedy when a server of the user takes no events
	// or refuses some, and with "" when that is over. It must not block; nil means none.
	Trouble func(note string)

	// Settle is how long a new connection waits before it publishes, so that routes and
	// subscribers can recover from the same outage first. 0 means 5 s, negative none.
	Settle time.Duration
	// Overlap is how much is sent again after a reconnection: the events confirmed within
	// this time before the last confirmation. A dying server may confirm events without
	// forwarding them. 0 means 2 s, negative none.
	Overlap time.Duration
	// RetryMax bounds the jittered, doubling wait between attempts to connect. Refused events
	// are tried again at this interval. 0 means 30 s.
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
	cfg        PublisherConfig
	cursor     *cursor // owned by Run, as the next five are
	trail      trail
	ledger     *ledger
	unsaved    bool   // the cursor on disk must not move before the ledger is saved
	cutOff     bool   // the server of the connection reaches no majority of the mesh's servers
	savedFloor uint64 // that of the ledger on disk
	confirmed  atomic.Uint64
	delivered  atomic.Uint64
	connected  atomic.Bool
	retarget   atomic.Pointer[context.CancelCauseFunc] // ends the present round of Run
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
	p.ledger, p.unsaved = openLedger(cfg.Recorder.dir, p.cursor.seq, cfg.Logger), true
	p.showConfirmed()
	return p, nil
}

// Confirmed is the seq up to which a server has confirmed every event.
func (p *Publisher) Confirmed() uint64 { return p.confirmed.Load() }

// Delivered is Confirmed, except while the server is cut off from most servers of the mesh. It is
// then the seq up to which all of them have got every event.
func (p *Publisher) Delivered() uint64 { return p.delivered.Load() }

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
		if attempt >= quietAttempts && round.Err() == nil {
			p.trouble(connectNote(err))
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
	refused := &refusals{}
	nc, err := p.cfg.connect(ctx, cancel, p.cfg.Recorder.host, refused.add)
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
	s := &sender{Publisher: p, nc: nc, refused: refused, speed: newPace(time.Since(began)), next: p.resume()}
	defer p.saveCursor()
	defer p.saveLedger()
	p.cutOff = false
	if len(p.ledger.Held) > 0 {
		s.retrier.due.within(0)
	} else {
		p.trouble("")
	}
	if p.cfg.Embedded {
		err = s.followReceipts(ctx)
	}
	if err == nil {
		err = s.run(ctx)
	}
	return errors.Join(err, context.Cause(ctx))
}

// confirm notes that the events from first to seq were taken by a server, or are held. With idle, they are all vitals.
func (p *Publisher) confirm(first, seq uint64, idle bool) {
	p.trail.confirmed(first, time.Now())
	defer p.showConfirmed()
	if p.unsaved {
		p.saveLedger()
	}
	p.cursor.seq = max(p.cursor.seq, seq) // events are sent again after a reconnection
	if !idle || p.cursor.seq >= p.cursor.saved+idleLag {
		p.saveCursor()
	}
}

// idle reports whether the saved ledger lacks only vitals that the saved cursor lacks too.
func (p *Publisher) idle() bool {
	return p.cursor.saved < p.cursor.seq && p.cursor.saved <= p.savedFloor
}

func (p *Publisher) saveCursor() {
	if !p.unsaved && p.cursor.seq > p.cursor.saved {
		p.logWrite(&p.cursor.failing, p.cursor.set(p.cursor.seq))
	}
}

// showConfirmed sets the values of Confirmed and Delivered.
func (p *Publisher) showConfirmed() {
	seq := p.cursor.seq
	for _, held := range p.ledger.Held {
		seq = min(seq, held-1)
	}
	delivered := seq
	if p.cutOff {
		delivered = min(seq, p.ledger.Floor)
	}
	p.delivered.Store(delivered)
	p.confirmed.Store(seq)
}

func (p *Publisher) saveLedger() {
	if !p.cfg.Embedded { // nothing is owed to servers of the mesh that may come later
		p.ledger.Floor = p.cursor.seq
	}
	err := p.ledger.save()
	if err == nil {
		p.savedFloor = p.ledger.Floor
	}
	p.unsaved = p.unsaved && err != nil
	p.logWrite(&p.ledger.failing, err)
}

// logWrite logs the first of a series of failed writes to one file.
func (p *Publisher) logWrite(failing *bool, err error) {
	if err != nil && !*failing {
		p.cfg.Logger.Warn("events: cannot save the publish cursor; a restart will publish some events again", "err", err)
	}
	*failing = err != nil
}

// trouble reports on the servers of the user. Those of the mesh fail with their hosts or ports,
// which have troubles of their own.
func (p *Publisher) trouble(note string) {
	if p.cfg.Trouble != nil && !p.cfg.Embedded {
		p.cfg.Trouble(note)
	}
}

// connectNote words a failed connection for Trouble. The error itself differs at each attempt.
func connectNote(err error) string {
	if errors.Is(err, nats.ErrAuthorization) || errors.Is(err, nats.ErrAuthExpired) || errors.Is(err, nats.ErrAuthRevoked) {
		return "NATS refuses the agent's credentials, so events stay unsent: correct nats or nats_creds in the agent's configuration"
	}
	return "no NATS server takes a connection, so events stay unsent: check the servers that nats names in the agent's configuration; the agent's log has the cause"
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
