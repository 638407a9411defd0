package eventlog

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
)

const connectTimeout = 5 * time.Second

// InProcess is a NATS server in this process; *Server is one.
type InProcess interface {
	InProcessConn() (net.Conn, error)
}

// Upstream describes how to reach NATS.
type Upstream struct {
	// Local is called before each connection, and returns the NATS server in this process, which is preferred to Servers.
	// Local may be nil, or return nil while there is no such server.
	Local func() InProcess
	// Servers is asked before each connection for URLs, nats://host:port. It
	// may return none; then a connection is tried again later.
	Servers func() []string
	// TLS is the client side of a connection to Servers; nil means plain text.
	TLS *tls.Config
	// Refuse returns an error if the server with that certificate must not be used. It is
	// called on connecting and whenever the server sends something. Nil refuses none.
	Refuse func(tls.ConnectionState) error
	// AwaitLost blocks while the server at an address, HOST:PORT, is connected. If it returns an error before its context
	// ends, the connection is closed. With nil, a lost server is noticed only after half a minute.
	AwaitLost func(ctx context.Context, address string) error
	// Creds is a NATS credentials file for an external NATS; empty means none.
	Creds string
}

// errNoServer is returned when no NATS server is known to connect to.
var errNoServer = errors.New("no NATS server is known yet")

// connect opens one NATS connection, preferring the server in this process. Automatic reconnects are off, because the client
// library's buffer and server list would go stale. The connection closes when ctx ends, and cancels ctx if it breaks.
// Asynchronous errors, such as permission violations, are passed to onAsyncError.
func (u *Upstream) connect(ctx context.Context, cancel context.CancelCauseFunc, host string, onAsyncError func(error)) (*nats.Conn, error) {
	dialer := &ctxDialer{ctx: ctx, refuse: u.Refuse, awaitLost: u.AwaitLost}
	opts := []nats.Option{
		nats.Name("ganglion " + host),
		nats.NoReconnect(),
		nats.ReconnectBufSize(-1),
		nats.Timeout(connectTimeout),
		nats.PingInterval(15 * time.Second),
		nats.MaxPingsOutstanding(2),
		nats.FlusherTimeout(confirmTimeout),
		nats.SetCustomDialer(dialer),
		nats.SkipHostLookup(), // the client's lookup ignores ctx; the dialer's honours it
		nats.ClosedHandler(func(nc *nats.Conn) { cancel(closedErr(nc)) }),
		nats.ErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) { onAsyncError(err) }),
	}

	urls, more := u.connectTarget(dialer)
	if more == nil {
		return nil, errNoServer
	}
	nc, err := nats.Connect(urls, append(opts, more...)...)
	if errors.Is(err, nats.ErrNoServers) && dialer.lastErr != nil {
		err = dialer.lastErr // names the server and the cause
	}
	if notURL := (*url.Error)(nil); errors.As(err, &notURL) {
		// the parser's error would show the password
		return nil, errors.New("connect to NATS: one of the servers is not given as a URL; a password needs its special characters escaped, such as %40 for @")
	}
	if err != nil {
		return nil, fmt.Errorf("connect to NATS: %w", err)
	}
	return nc, nil
}

// connectTarget returns the URLs and options for the next connection. opts is nil if no server is known.
func (u *Upstream) connectTarget(dialer *ctxDialer) (urls string, opts []nats.Option) {
	if u.Local != nil {
		if local := u.Local(); local != nil {
			return "", []nats.Option{nats.InProcessServer(local)}
		}
	}

	if u.Servers == nil {
		return "", nil
	}
	list := u.Servers()
	if len(list) == 0 {
		return "", nil
	}

	opts = []nats.Option{nats.IgnoreDiscoveredServers()}
	if u.TLS != nil {
		opts = append(opts, nats.Secure(dialer.withServerCertCheck(u.TLS)))
	}
	if u.Creds != "" {
		opts = append(opts, nats.UserCredentials(u.Creds))
	}
	return strings.Join(list, ","), opts
}

func closedErr(nc *nats.Conn) error {
	if err := nc.LastError(); err != nil {
		return fmt.Errorf("connection to NATS closed: %w", err)
	}
	return errors.New("connection to NATS closed")
}

// ctxDialer closes its connections when ctx ends, so that a handshake with a silent server
// cannot delay a shutdown.
type ctxDialer struct {
	ctx       context.Context
	lastErr   error // error of the last dial; needs no lock, because nats.Connect dials sequentially
	refuse    func(tls.ConnectionState) error
	awaitLost func(ctx context.Context, address string) error
	server    atomic.Pointer[tls.ConnectionState] // TLS state of the last connection, which identifies its server
}

// Dial implements nats.CustomDialer.
func (d *ctxDialer) Dial(network, address string) (net.Conn, error) {
	d.server.Store(nil)
	dialer := net.Dialer{Timeout: connectTimeout}
	c, err := dialer.DialContext(d.ctx, network, address)
	d.lastErr = err
	if err != nil {
		return nil, err
	}
	context.AfterFunc(d.ctx, func() { _ = c.Close() })
	if d.awaitLost != nil {
		go func() { // ends with d.ctx, as do the goroutines of the client
			if d.awaitLost(d.ctx, address) != nil {
				_ = c.Close()
			}
		}()
	}
	return &certRecheckingConn{c, d}, nil
}

// withServerCertCheck returns a copy of c that also rejects the servers that d.refuse rejects.
func (d *ctxDialer) withServerCertCheck(c *tls.Config) *tls.Config {
	if d.refuse == nil {
		return c.Clone()
	}
	return withExtraTLSVerification(c, func(cs tls.ConnectionState) error {
		d.server.Store(&cs)
		return d.refuse(cs)
	})
}

// withExtraTLSVerification returns a copy of c that runs an additional check after c's own VerifyConnection.
func withExtraTLSVerification(c *tls.Config, extraCheck func(tls.ConnectionState) error) *tls.Config {
	c = c.Clone()
	verify := c.VerifyConnection
	c.VerifyConnection = func(cs tls.ConnectionState) error {
		if verify != nil {
			if err := verify(cs); err != nil {
				return err
			}
		}
		return extraCheck(cs)
	}
	return c
}

// certRecheckingConn fails its reads as soon as the dialer's refuse function rejects the server's certificate.
type certRecheckingConn struct {
	net.Conn
	dialer *ctxDialer
}

func (c *certRecheckingConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if cs := c.dialer.server.Load(); cs != nil {
		if refused := c.dialer.refuse(*cs); refused != nil {
			return 0, refused
		}
	}
	return n, err
}
