package trust

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/doubling"
)

// MuxConfig configures a Mux. Listener and TLS are required.
type MuxConfig struct {
	// Listener yields raw TCP connections; the Mux closes it.
	Listener net.Listener
	// TLS is the result of Identity.ServerTLS for the protocols that the Mux serves.
	TLS *tls.Config
	// Admit, if set, may refuse a verified connection before a listener gets it. It checks facts that are not in a
	// certificate, such as whether the host was removed. It runs in the connection's own goroutine, and is not called
	// for joins.
	Admit func(proto string, p Peer) error
	// HandshakeTimeout bounds a handshake (default 5 s).
	HandshakeTimeout time.Duration
	// Slowdown returns the factor by which HandshakeTimeout grows while this host lacks CPU
	// time; nil: always 1.
	Slowdown func() int
	// MaxPending caps unauthenticated connections: handshakes and joins
	// (default 256). Beyond it new connections are closed at once.
	MaxPending int
	// MaxPendingPerIP caps the unauthenticated connections from one address (default 32).
	MaxPendingPerIP int
	// MaxConns caps all open connections (default 32768: a leader has one for each host).
	MaxConns int
	Logger   *slog.Logger
}

func (c MuxConfig) validate() (MuxConfig, error) {
	if c.Listener == nil {
		return c, errors.New("mux: no listener")
	}
	if c.TLS == nil || len(c.TLS.NextProtos) == 0 || c.TLS.VerifyConnection == nil {
		return c, errors.New("mux: TLS must be made by ServerTLS with the protocols to split")
	}
	if c.HandshakeTimeout < 0 || c.MaxPending < 0 || c.MaxPendingPerIP < 0 || c.MaxConns < 0 {
		return c, errors.New("mux: a limit is negative")
	}

	if c.HandshakeTimeout == 0 {
		c.HandshakeTimeout = 5 * time.Second
	}
	if c.Slowdown == nil {
		c.Slowdown = func() int { return 1 }
	}
	if c.MaxPending == 0 {
		c.MaxPending = 256
	}
	if c.MaxPendingPerIP == 0 {
		c.MaxPendingPerIP = 32
	}
	if c.MaxConns == 0 {
		c.MaxConns = 32768
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return c, nil
}

// backlog is how many verified connections wait for an Accept, per protocol.
const backlog = 64

// Mux splits one TCP listener into one listener per protocol, by ALPN. It bounds the cost
// of unauthenticated clients: the time of a handshake, and how many unauthenticated
// connections there are, in all and from one address.
type Mux struct {
	cfg       MuxConfig
	listeners map[string]*protoListener
	limiter   *connLimiter
	handshake sync.WaitGroup
}

// NewMux checks cfg and returns a Mux that accepts nothing until Run.
func NewMux(cfg MuxConfig) (*Mux, error) {
	cfg, err := cfg.validate()
	if err != nil {
		return nil, err
	}
	m := &Mux{cfg: cfg, listeners: map[string]*protoListener{}, limiter: newConnLimiter(cfg)}
	for _, proto := range cfg.TLS.NextProtos {
		m.listeners[proto] = &protoListener{
			addr:   cfg.Listener.Addr(),
			conns:  make(chan *tls.Conn, backlog),
			closed: make(chan struct{}),
		}
	}
	return m, nil
}

// Listener returns the listener for one protocol, or nil if the Mux does not serve that protocol. Its Accept yields
// verified *tls.Conn values whose handshake is done. The listener exists from NewMux on, and gets connections while Run
// is running. It can be closed on its own; connections for its protocol are then refused.
func (m *Mux) Listener(proto string) net.Listener {
	if l := m.listeners[proto]; l != nil {
		return l
	}
	return nil
}

// Addr returns the address of the port.
func (m *Mux) Addr() net.Addr { return m.cfg.Listener.Addr() }

// Run accepts connections until ctx ends (it then returns nil) or the listener fails. When
// it returns, the port and the protocol listeners are closed, no handshake is left, and no
// connection that nobody accepted is open. Accepted connections belong to the caller of
// Accept.
func (m *Mux) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stop := context.AfterFunc(ctx, func() { _ = m.cfg.Listener.Close() })

	err := m.acceptLoop(ctx)
	stopped := ctx.Err() != nil
	cancel()
	stop()
	closeErr := m.cfg.Listener.Close()
	m.handshake.Wait()

	for _, l := range m.listeners {
		_ = l.Close()
		l.closeUnaccepted()
	}

	if stopped {
		return nil
	}
	if errors.Is(closeErr, net.ErrClosed) {
		closeErr = nil
	}
	return errors.Join(err, closeErr)
}

// acceptLoop accepts connections until ctx ends or the listener is closed. After a transient error, such as a lack of
// file descriptors, it backs off and retries.
func (m *Mux) acceptLoop(ctx context.Context) error {
	const maxPause = time.Second
	const firstPause = 5 * time.Millisecond
	pause := firstPause
	for {
		raw, err := m.cfg.Listener.Accept()
		if err != nil {
			if ctx.Err() != nil || errors.Is(err, net.ErrClosed) {
				return fmt.Errorf("accept on the mesh port: %w", err)
			}
			m.cfg.Logger.Warn("accept on the mesh port", "error", err, "retry_in", pause)
			select {
			case <-time.After(pause):
			case <-ctx.Done():
			}
			pause = doubling.Next(pause, firstPause, maxPause)
			continue
		}
		pause = firstPause
		m.startHandshake(ctx, raw)
	}
}

// startHandshake starts the TLS handshake of a new connection, or closes the connection if a limit is reached.
func (m *Mux) startHandshake(ctx context.Context, raw net.Conn) {
	slot, reason := m.limiter.take(connLimitAddrOf(raw.RemoteAddr()))
	if slot == nil {
		_ = raw.Close()
		m.cfg.Logger.Debug("connection refused", "remote", raw.RemoteAddr().String(), "why", reason)
		return
	}
	tracked := &limitedConn{Conn: raw, slot: slot}
	m.handshake.Go(func() {
		if err := m.handshakeAndDeliver(ctx, tracked); err != nil {
			_ = tracked.Close()
			m.cfg.Logger.Debug("connection refused", "remote", raw.RemoteAddr().String(), "why", err)
		}
	})
}

// handshakeAndDeliver performs the TLS handshake, and passes the connection to the listener of its protocol. On an
// error the caller closes the connection.
func (m *Mux) handshakeAndDeliver(ctx context.Context, raw *limitedConn) error {
	ctx, cancel := context.WithTimeout(ctx, m.cfg.HandshakeTimeout*time.Duration(m.cfg.Slowdown()))
	defer cancel()
	conn := tls.Server(raw, m.cfg.TLS)
	if err := conn.HandshakeContext(ctx); err != nil {
		answerEcho(ctx, err)
		return err
	}

	cs := conn.ConnectionState()
	l := m.listeners[cs.NegotiatedProtocol]
	if l == nil {
		return fmt.Errorf("no listener for protocol %q", cs.NegotiatedProtocol)
	}

	if cs.NegotiatedProtocol != ALPNJoin {
		peer, err := PeerOf(cs)
		if err != nil {
			return err
		}
		if m.cfg.Admit != nil {
			if err := m.cfg.Admit(cs.NegotiatedProtocol, peer); err != nil {
				return fmt.Errorf("refused %s: %w", peer, err)
			}
		}
		raw.slot.markAuthenticated()
	}
	return l.deliver(ctx, conn)
}

// protoListener is the net.Listener of one protocol.
type protoListener struct {
	addr   net.Addr
	conns  chan *tls.Conn
	once   sync.Once
	closed chan struct{}
}

// Accept implements net.Listener.
func (l *protoListener) Accept() (net.Conn, error) {
	select {
	case <-l.closed:
		return nil, net.ErrClosed
	default:
	}
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener.
func (l *protoListener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

// Addr implements net.Listener.
func (l *protoListener) Addr() net.Addr { return l.addr }

// deliver queues a connection for Accept. If the backlog is full, it waits until ctx ends.
func (l *protoListener) deliver(ctx context.Context, c *tls.Conn) error {
	select {
	case <-l.closed:
		return net.ErrClosed
	default:
	}
	select {
	case l.conns <- c:
		return nil
	case <-l.closed:
		return net.ErrClosed
	case <-ctx.Done():
		return errors.New("nobody accepts connections of this protocol in time")
	}
}

// closeUnaccepted closes the connections that were never accepted. It is called after the last
// deliver.
func (l *protoListener) closeUnaccepted() {
	for {
		select {
		case c := <-l.conns:
			_ = c.Close()
		default:
			return
		}
	}
}

var _ net.Listener = (*protoListener)(nil)
