package natsserver

import (
	"context"
	"crypto/tls"
	"errors"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

// A relayed connection ends if the server's host acknowledges nothing for silenceTimeout. That covers the faults that gossip
// does not report: a cut between just these two hosts, and a reboot within seconds.
const (
	silenceTimeout = 8 * time.Second
	probeAfter     = 3 * time.Second
	probeInterval  = time.Second
)

// dialRemoteServer connects to the NATS server of another host, through its mesh port. The connection closes when that host
// is lost. The client cannot notice that by itself, because its own connection is to loopback.
func (mgr *Manager) dialRemoteServer(ctx context.Context) (net.Conn, error) {
	err := errors.New("no host is known to have a NATS server")
	for _, m := range mgr.serversInDialOrder() {
		if ctx.Err() != nil {
			break
		}
		var conn net.Conn
		if conn, err = mgr.connections.Dial(ctx, m.Tags[mesh.TagMesh], trust.ALPNNATS); err == nil {
			return mgr.watchServer(ctx, conn.(*tls.Conn), m), nil
		}
		mgr.silentServer.Store(&m.Name)
	}
	return nil, err
}

// serversInDialOrder returns the hosts with a server in random order, but the one that was last silent at the end. A client
// gives up after 2 s, which is less than a dial to a silent host takes.
func (mgr *Manager) serversInDialOrder() []gossip.Member {
	servers := slices.Clone(mgr.pool.Tagged(mesh.TagNATS))
	rand.Shuffle(len(servers), func(i, j int) { servers[i], servers[j] = servers[j], servers[i] })
	if silent := mgr.silentServer.Load(); silent != nil {
		if i := slices.IndexFunc(servers, func(m gossip.Member) bool { return m.Name == *silent }); i >= 0 {
			last := len(servers) - 1
			servers[i], servers[last] = servers[last], servers[i]
		}
	}
	return servers
}

// serverConn is a connection to the NATS server of another host.
type serverConn struct {
	net.Conn
	manager  *Manager
	host     string
	endWatch func() // returns when the watch has ended
}

// watchServer returns conn as a connection that closes when the server's host is lost or silent.
func (mgr *Manager) watchServer(ctx context.Context, conn *tls.Conn, server gossip.Member) net.Conn {
	if tcp, ok := conn.NetConn().(*net.TCPConn); ok {
		if err := endAfterSilence(tcp); err != nil {
			mgr.log.Debug("only gossip can end a relayed NATS connection", "error", err)
		}
	}

	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		if mesh.AwaitLost(ctx, mgr.pool, server) != nil {
			conn.NetConn().Close()
		}
	}()
	return &serverConn{Conn: conn, manager: mgr, host: server.Name, endWatch: func() { cancel(); <-done }}
}

func (c *serverConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if errors.Is(err, syscall.ETIMEDOUT) || errors.Is(err, syscall.EHOSTUNREACH) {
		c.manager.silentServer.Store(&c.host)
	}
	return n, err
}

func (c *serverConn) Close() error {
	c.endWatch()
	return c.Conn.Close()
}

// endAfterSilence makes the kernel end a connection after silenceTimeout without an acknowledgement.
func endAfterSilence(conn *net.TCPConn) error {
	if err := conn.SetKeepAliveConfig(net.KeepAliveConfig{Enable: true, Idle: probeAfter, Interval: probeInterval}); err != nil {
		return err
	}
	raw, err := conn.SyscallConn()
	if err != nil {
		return err
	}
	var setErr error
	err = raw.Control(func(fd uintptr) {
		setErr = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(silenceTimeout.Milliseconds()))
	})
	return errors.Join(err, os.NewSyscallError("setsockopt", setErr))
}

// AwaitServerLost blocks until the host whose NATS server is at addr is lost, and returns an error that says so. It returns
// nil when ctx ends first, or if no other host has that server.
func (mgr *Manager) AwaitServerLost(ctx context.Context, addr string) error {
	for _, m := range mgr.pool.Tagged(mesh.TagNATS) {
		if m.Name != mgr.self.Name && net.JoinHostPort(m.Addr, m.Tags[mesh.TagNATS]) == addr {
			return mesh.AwaitLost(ctx, mgr.pool, m)
		}
	}
	return nil
}
