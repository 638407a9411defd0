package eventlog

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/ganglion-mesh/ganglion/internal/eventlog/subjects"
	"github.com/ganglion-mesh/ganglion/internal/lib/doubling"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

// headerAge carries the milliseconds from recording an event to publishing it, by the
// clock of its host. Listeners use it to recognize late events.
const headerAge = "Ganglion-Age-Ms"

// headerRepeat marks an event that is sent again, so subscribers may already have received it.
const headerRepeat = "Ganglion-Repeat"

// confirmTimeout is how long a server may take to confirm one batch. Batches shrink on a slow link, so hitting this timeout
// means that the link or the server is stuck.
const confirmTimeout = 30 * time.Second

// PublisherConfig configures a Publisher.
type PublisherConfig struct {
	Recorder *Recorder
	Mesh     string // name of the mesh, the second token of every subject

	Upstream
	// Embedded is set if the NATS servers are those embedded in the mesh's agents. The publisher then asks each server for
	// receipts, and resends the events that a server missed because a route between servers was broken.
	Embedded bool
	// Trouble is called with the cause and the remedy when an external NATS server is unreachable or refuses events, and
	// with "" when the problem is over. It must not block, and may be nil.
	Trouble func(note string)

	// Settle is how long a new connection waits before it publishes, so that routes and
	// subscribers can recover from the same outage first. 0 means 5 s, negative none.
	Settle time.Duration
	// Overlap guards against a dying server that confirms events but never forwards them. After a reconnect, the publisher
	// repeats the last events of the old connection: with 2 s, those of the final two seconds. 0 means 2 s, and a negative
	// value turns this off.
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
	case !subjects.ValidName(c.Mesh):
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

// orDefault sets *d to def if it is 0, and to 0 if it is negative.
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
	cfg           PublisherConfig
	cursor        *publishCursor // owned by Run, like the next five fields
	overlap       resendWindow
	ledger        *deliveryLedger
	ledgerUnsaved bool   // the list of events to resend has changed; save it before advancing the cursor file
	inMinority    bool   // the connected server cannot reach a majority of the embedded servers
	savedFloor    uint64 // seq up to which all servers have every event, according to the file on disk
	confirmed     atomic.Uint64
	delivered     atomic.Uint64
	connected     atomic.Bool
	cancelSession atomic.Pointer[context.CancelCauseFunc] // cancels Run's current connection attempt or session
}

// quietAttempts is how many times the publisher may find no server before it logs a warning. A freshly started agent needs a
// moment to discover the servers. With the default back-off, these attempts take 4 to 15 s.
const quietAttempts = 5

// errReconnect ends the current session because Reconnect was called.
var errReconnect = errors.New("reconnecting")

// NewPublisher prepares a publisher; Run starts it. A recorder must have at most one publisher.
func NewPublisher(cfg PublisherConfig) (*Publisher, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	p := &Publisher{cfg: cfg, cursor: openPublishCursor(cfg.Recorder.dir), overlap: resendWindow{span: cfg.Overlap}}
	p.ledger, p.ledgerUnsaved = openLedger(cfg.Recorder.dir, p.cursor.seq, cfg.Logger), true
	p.updateProgress()
	return p, nil
}

// Confirmed is the seq up to which a server has confirmed every event.
func (p *Publisher) Confirmed() uint64 { return p.confirmed.Load() }

// Delivered returns the seq up to which events have reached the NATS cluster. Normally one server's confirmation is enough.
// If that server is on the minority side of a partition, only events that every server has acknowledged count.
func (p *Publisher) Delivered() uint64 { return p.delivered.Load() }

// Connected reports whether there is a connection to a server.
func (p *Publisher) Connected() bool { return p.connected.Load() }

// Run publishes until ctx ends; it then returns nil. Without a server it waits
// and tries again for ever; it uses no CPU while there is nothing to send.
func (p *Publisher) Run(ctx context.Context) error {
	attempt, lastErr, quiet := 0, "", quietAttempts
	for ctx.Err() == nil {
		sessionCtx, cancel := context.WithCancelCause(ctx)
		p.cancelSession.Store(&cancel)
		began := time.Now()
		err := p.runSession(sessionCtx)

		if time.Since(began) > p.cfg.RetryMax || errors.Is(err, errReconnect) {
			attempt, lastErr = 0, "" // the session had worked, so treat any further error as new
		}

		// Stay quiet at first, and log each distinct error only once.
		if attempt >= quietAttempts && sessionCtx.Err() == nil {
			p.reportTrouble(connectFailureText(err))
		}
		if errors.Is(err, errNoServer) && quiet > 0 {
			quiet--
		} else if err.Error() != lastErr && sessionCtx.Err() == nil {
			lastErr = err.Error()
			p.cfg.Logger.Warn("events: not publishing to NATS; events are kept and sent later", "err", err)
		}

		sleep.For(sessionCtx, p.backoff(attempt))
		cancel(nil)
		attempt++
	}
	return nil
}

// Reconnect makes Run look up its servers again (Upstream.Local and Upstream.Servers) and connect at once, even if the
// current connection works. Call it when this host's server has started.
func (p *Publisher) Reconnect() {
	if cancel := p.cancelSession.Load(); cancel != nil {
		(*cancel)(errReconnect)
	}
}

// backoff returns a jittered wait, so that the agents do not all reconnect at once when a
// server comes back.
func (p *Publisher) backoff(attempt int) time.Duration {
	limit := doubling.Nth(attempt, 500*time.Millisecond, p.cfg.RetryMax)
	return limit/4 + rand.N(limit*3/4+1)
}

// runSession connects once and publishes until the connection breaks.
func (p *Publisher) runSession(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	refused := &permissionErrorCollector{}
	nc, err := p.cfg.connect(ctx, cancel, p.cfg.Recorder.host, refused.add)
	if err != nil {
		return err
	}
	defer nc.Close()
	p.connected.Store(true)
	defer p.connected.Store(false)

	server := nc.ConnectedUrlRedacted()
	if nc.Opts.InProcessServer != nil { // an in-process connection reports only the client's unused default URL
		server = "this agent"
	}
	p.cfg.Logger.Info("events: publishing to NATS", "server", server, "from", p.cursor.seq+1)

	// A reconnect often follows a server outage. Give other servers and subscribers time to reconnect too, or they would
	// miss the backlog. Then measure the round trip with an empty flush.
	sleep.For(ctx, p.cfg.Settle)
	began := time.Now()
	if err := flushAndWait(ctx, nc); err != nil {
		return errors.Join(err, context.Cause(ctx))
	}

	s := &eventSender{Publisher: p, nc: nc, refused: refused, pacer: newBatchPacer(time.Since(began)), next: p.resumeSeq()}
	defer p.saveCursor()
	defer p.saveDeliveryState()
	p.inMinority = false
	if len(p.ledger.Held) > 0 {
		s.retrier.due.fireWithin(0)
	} else {
		p.reportTrouble("")
	}

	if p.cfg.Embedded {
		err = s.subscribeToDeliveryAcks(ctx)
	}
	if err == nil {
		err = s.run(ctx)
	}
	return errors.Join(err, context.Cause(ctx))
}

// advanceCursor marks a batch of events as handled. Each of them must have been accepted by a server or noted for a retry.
// The cursor is saved to disk at once, unless the batch held only routine host.vitals events.
func (p *Publisher) advanceCursor(firstSeq, lastSeq uint64, onlyVitals bool) {
	p.overlap.addBatch(firstSeq, time.Now())
	defer p.updateProgress()
	if p.ledgerUnsaved {
		p.saveDeliveryState()
	}
	p.cursor.seq = max(p.cursor.seq, lastSeq) // never move back, although a reconnection resends older events
	if !onlyVitals || p.cursor.seq >= p.cursor.savedSeq+maxUnsavedVitals {
		p.saveCursor()
	}
}

// canSaveDeliveryStateLater reports whether new acknowledgements can stay in memory for now, which spares an idle host a disk
// write. After a crash, everything past the saved cursor is sent again anyway. So the write can wait while the saved cursor
// lags behind, provided that all earlier events are already saved as delivered.
func (p *Publisher) canSaveDeliveryStateLater() bool {
	return p.cursor.savedSeq < p.cursor.seq && p.cursor.savedSeq <= p.savedFloor
}

func (p *Publisher) saveCursor() {
	if !p.ledgerUnsaved && p.cursor.seq > p.cursor.savedSeq {
		p.logFirstWriteError(&p.cursor.writeFailing, p.cursor.set(p.cursor.seq))
	}
}

// updateProgress recomputes the values that Confirmed and Delivered return.
func (p *Publisher) updateProgress() {
	seq := p.cursor.seq
	for _, held := range p.ledger.Held {
		seq = min(seq, held-1)
	}
	delivered := seq
	if p.inMinority {
		delivered = min(seq, p.ledger.Floor)
	}
	p.delivered.Store(delivered)
	p.confirmed.Store(seq)
}

func (p *Publisher) saveDeliveryState() {
	// Mark everything as delivered. If the mesh later switches from external to embedded servers, old events are then not
	// sent again.
	if !p.cfg.Embedded {
		p.ledger.Floor = p.cursor.seq
	}
	err := p.ledger.save()
	if err == nil {
		p.savedFloor = p.ledger.Floor
	}
	p.ledgerUnsaved = p.ledgerUnsaved && err != nil
	p.logFirstWriteError(&p.ledger.writeFailing, err)
}

// logFirstWriteError logs the first of a series of failed writes to one file.
func (p *Publisher) logFirstWriteError(failing *bool, err error) {
	if err != nil && !*failing {
		p.cfg.Logger.Warn("events: cannot save the publish cursor; a restart will publish some events again", "err", err)
	}
	*failing = err != nil
}

// reportTrouble passes a problem with an external NATS server to the configured callback; "" clears it. It does nothing for
// embedded servers, whose failures are reported by the mesh's own health checks.
func (p *Publisher) reportTrouble(problem string) {
	if p.cfg.Trouble != nil && !p.cfg.Embedded {
		p.cfg.Trouble(problem)
	}
}

// connectFailureText returns the message that users see when the agent cannot connect to NATS. It does not quote the error,
// whose text changes with each attempt.
func connectFailureText(err error) string {
	if errors.Is(err, nats.ErrAuthorization) || errors.Is(err, nats.ErrAuthExpired) || errors.Is(err, nats.ErrAuthRevoked) {
		return "NATS refuses the agent's credentials, so events stay unsent: correct nats or nats_creds in the agent's configuration"
	}
	return "no NATS server takes a connection, so events stay unsent: " +
		"check the servers that nats names in the agent's configuration; the agent's log has the cause"
}

// flushAndWait waits until the server has processed everything sent on nc, for at most confirmTimeout.
func flushAndWait(ctx context.Context, nc *nats.Conn) error {
	ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	if err := nc.FlushWithContext(ctx); err != nil {
		return fmt.Errorf("wait for the NATS server: %w", err)
	}
	return nil
}
