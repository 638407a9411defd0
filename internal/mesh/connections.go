package mesh

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/trust"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// Dialer opens TCP connections to other hosts.
type Dialer interface {
	Dial(ctx context.Context, addr string) (net.Conn, error)
}

// HostConnections connects to the mesh ports of other hosts with this host's identity. It keeps and shares its connections, and is
// safe for concurrent use.
type HostConnections struct {
	id     *trust.Identity
	net    Dialer
	HTTP   *http.Transport
	Bulk   *http.Transport   // for packages, on separate connections so that no urgent request queues behind them
	silent unresponsiveAddrs // addresses that have not answered lately, which get a short dial timeout

	// Untimed is like Bulk, but waits for an answer as long as the other host answers pings. It is for requests whose work grows
	// with the mesh.
	Untimed *http.Transport

	workers, workersBulk *http.Transport // like HTTP and Bulk, for requests to workers
	// Refuse is an optional check after each TLS handshake. If it returns an error, the connection is closed.
	Refuse func(tls.ConnectionState) error
	// Slowdown returns the factor by which a handshake may take longer; see overload.Meter.
	Slowdown func() int
	// Handshake is called with the duration of each TLS handshake, whatever its outcome.
	Handshake func(took time.Duration)
}

// BulkFrame is the HTTP/2 frame size on the bulk connections. With its header, a frame fills exactly four TLS records. A
// frame of the default size overflows one record, and so takes two packets. Larger frames would make a slow link look
// stalled.
const BulkFrame = 64<<10 - 9

// NewHostConnections returns Links that have no connection yet.
func NewHostConnections(id *trust.Identity, network Dialer) *HostConnections {
	l := &HostConnections{id: id, net: network, Slowdown: func() int { return 1 }, Handshake: func(time.Duration) {}}
	l.HTTP, l.Bulk = l.newTransport(), l.newBulkTransport()
	l.Untimed = l.newBulkTransport()
	l.Untimed.ResponseHeaderTimeout = 0
	l.workers, l.workersBulk = l.transportForWorkers(l.newTransport()), l.transportForWorkers(l.newBulkTransport())
	return l
}

func (c *HostConnections) newBulkTransport() *http.Transport {
	t := c.newTransport()
	t.IdleConnTimeout = 10 * time.Second
	// On a slow network, a read of a megabyte takes longer than the usual ping timeout.
	t.HTTP2 = &http.HTTP2Config{SendPingTimeout: 15 * time.Second, PingTimeout: 15 * time.Second, MaxReadFrameSize: BulkFrame}
	return t
}

func (c *HostConnections) newTransport() *http.Transport {
	t := c.id.HTTPTransport()
	t.DialTLSContext = func(ctx context.Context, _, addr string) (net.Conn, error) {
		return c.Dial(ctx, addr, trust.ALPNH2)
	}
	// A peer that stopped answering must not hold requests until TCP gives up.
	t.ResponseHeaderTimeout = 45 * time.Second
	// Close idle connections early, because their keep-alive pings cost CPU time on both hosts.
	t.IdleConnTimeout = 15 * time.Second
	// The ping delay is longer than the report interval, so a connection that carries reports needs no pings: the answers
	// show that it is alive.
	t.HTTP2 = &http.HTTP2Config{SendPingTimeout: ReportEvery + 300*time.Millisecond, PingTimeout: 1500 * time.Millisecond}
	return t
}

// Dial opens a connection to the mesh port at addr, with one of the ALPN protocols protos. It verifies that the other
// end is a member of this mesh, and not a worker.
func (c *HostConnections) Dial(ctx context.Context, addr string, protos ...string) (net.Conn, error) {
	return c.dial(ctx, addr, c.id.ClientTLS(protos...))
}

func (c *HostConnections) dial(ctx context.Context, addr string, cfg *tls.Config) (net.Conn, error) {
	conn, err := c.silent.dial(ctx, c.net, addr)
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, 5*time.Second*time.Duration(c.Slowdown()))
	defer cancel()
	tc, begun := tls.Client(conn, cfg), time.Now()
	err = tc.HandshakeContext(ctx)
	if c.Handshake(time.Since(begun)); err != nil {
		return nil, errors.Join(err, conn.Close())
	}

	if c.Refuse != nil {
		if err := c.Refuse(tc.ConnectionState()); err != nil {
			return nil, errors.Join(err, tc.Close())
		}
	}
	return tc, nil
}

// HostIDAt returns the id of the host whose mesh port is at addr, empty if none answers.
func (c *HostConnections) HostIDAt(ctx context.Context, addr string) string {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	state, err := c.handshakeWith(ctx, addr)
	if err != nil {
		return ""
	}
	return CertID(state.PeerCertificates[0])
}

// HostAt returns the name of the host whose mesh port is at addr.
func (c *HostConnections) HostAt(ctx context.Context, addr string) (string, error) {
	state, err := c.handshakeWith(ctx, addr)
	if err != nil {
		return "", err
	}
	peer, err := trust.PeerOf(state)
	return peer.Host, err
}

// handshakeWith connects to the mesh port at addr only to get the host's certificate.
func (c *HostConnections) handshakeWith(ctx context.Context, addr string) (tls.ConnectionState, error) {
	conn, err := c.Dial(ctx, addr, trust.ALPNH2)
	if err != nil {
		return tls.ConnectionState{}, err
	}
	defer conn.Close()
	return conn.(*tls.Conn).ConnectionState(), nil
}

// Client returns an API client for the agent whose mesh port is at addr. Its requests fail if that host is a worker. To
// reach a worker, use Links.ClientForMember.
func (c *HostConnections) Client(addr string) *wire.Client {
	return wire.New("https://"+addr, c.HTTP, addr)
}

// BulkClient is like Client, for large transfers that are not urgent.
func (c *HostConnections) BulkClient(addr string) *wire.Client {
	return wire.New("https://"+addr, c.Bulk, addr)
}

// Close closes the idle connections. Links stays usable.
func (c *HostConnections) Close() {
	c.HTTP.CloseIdleConnections()
	c.Bulk.CloseIdleConnections()
	c.Untimed.CloseIdleConnections()
	c.workers.CloseIdleConnections()
	c.workersBulk.CloseIdleConnections()
}

// TCP is the network of a real host.
type TCP struct{}

// Listen opens a TCP address of this host.
func (TCP) Listen(addr string) (net.Listener, error) { return net.Listen("tcp", addr) }

// Dial implements Dialer.
func (TCP) Dial(ctx context.Context, addr string) (net.Conn, error) {
	d := net.Dialer{Timeout: 5 * time.Second}
	return d.DialContext(ctx, "tcp", addr)
}
