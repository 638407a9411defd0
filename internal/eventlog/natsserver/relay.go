package natsserver

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

const (
	maxLocalNATS = 64   // connections that a host relays for its own programs
	maxMeshNATS  = 1024 // relayed connections that a server accepts from programs of other hosts
)

// localPort is the loopback port at which this host's programs subscribe to events. If no NATS server listens there, it
// relays each connection to one. Only Manager.Run may use it.
type localPort struct {
	manager *Manager
	close   func() // nil while the port is closed
	warned  bool
}

// setOpen opens or closes the relay's port. After closing, the port is free when setOpen returns.
func (p *localPort) setOpen(ctx context.Context, open bool) {
	if open == (p.close != nil) {
		return
	}
	if !open {
		p.close()
		p.close = nil
		return
	}

	l, err := net.Listen("tcp", net.JoinHostPort(loopback, strconv.Itoa(p.manager.cfg.Port)))
	if err != nil {
		if !p.warned {
			p.manager.log.Warn("NATS clients of this host cannot connect: stop what uses the port, or set ports", "error", err)
		}
		p.warned = true
		return
	}

	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		relay(ctx, l, maxLocalNATS, func(ctx context.Context, _ net.Conn) (net.Conn, error) { return p.manager.dialServer(ctx) })
	}()
	p.manager.relaying.Store(true)
	p.close = func() {
		p.manager.relaying.Store(false)
		cancel()
		<-done
	}
}

const loopback = "127.0.0.1"

// servesLoopback reports whether the configured bind address of the embedded NATS server covers 127.0.0.1.
func (mgr *Manager) servesLoopback() bool {
	ip := net.ParseIP(mgr.cfg.Bind)
	return ip.IsUnspecified() || ip.Equal(net.ParseIP(loopback))
}

// LocalURL returns the NATS URL at which any program of this host may subscribe, or "" if there is none.
func (mgr *Manager) LocalURL() string {
	if mgr.relaying.Load() {
		return "nats://" + net.JoinHostPort(loopback, strconv.Itoa(mgr.cfg.Port))
	}
	if srv := mgr.server.Load(); srv != nil {
		return srv.ClientURL()
	}
	return ""
}

// dialServer connects to a NATS server as a client without credentials: to this
// host's own, else through the mesh port of a host that has one.
func (mgr *Manager) dialServer(ctx context.Context) (net.Conn, error) {
	if mgr.server.Load() != nil {
		return mgr.dialLocalServer(ctx)
	}
	return mgr.dialRemoteServer(ctx)
}

// dialLocalServer connects to this host's server, which lets local clients subscribe and nothing else.
func (mgr *Manager) dialLocalServer(ctx context.Context) (net.Conn, error) {
	srv := mgr.server.Load()
	if srv == nil {
		return nil, errors.New("this host has no NATS server")
	}
	d := net.Dialer{Timeout: 5 * time.Second}
	return d.DialContext(ctx, "tcp", strings.TrimPrefix(srv.ClientURL(), "nats://"))
}

// RelayRemoteClients relays the clients of other hosts from the mesh port to this host's server, until
// ctx ends.
func (mgr *Manager) RelayRemoteClients(ctx context.Context, l net.Listener) error {
	relay(ctx, l, maxMeshNATS, func(ctx context.Context, from net.Conn) (net.Conn, error) {
		conn, err := mgr.dialLocalServer(ctx)
		if err != nil {
			return nil, err
		}
		c := &memberConn{Conn: conn, manager: mgr, caller: from.(*tls.Conn).ConnectionState()}
		mgr.mu.Lock()
		defer mgr.mu.Unlock()
		mgr.relayed[c] = struct{}{}
		return c, nil
	})
	return nil
}

// memberConn is a relayed connection from another host. Its reads fail once that host has left the mesh.
type memberConn struct {
	net.Conn
	manager *Manager
	caller  tls.ConnectionState
}

func (c *memberConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if why := c.manager.roster.WhyNotMember(c.caller); why != "" {
		return 0, errors.New(why)
	}
	return n, err
}

func (c *memberConn) Close() error {
	c.manager.mu.Lock()
	defer c.manager.mu.Unlock()
	delete(c.manager.relayed, c)
	return c.Conn.Close()
}

// relay is a TCP proxy: for each accepted connection it dials an upstream connection and copies the data both ways.
// Connections beyond maxConns are dropped. All are closed when ctx ends or the listener is closed.
func relay(ctx context.Context, l net.Listener, maxConns int, dial func(ctx context.Context, from net.Conn) (net.Conn, error)) {
	ctx, cancel := context.WithCancel(ctx)
	var open sync.WaitGroup
	defer open.Wait()
	defer cancel()
	stop := context.AfterFunc(ctx, func() { l.Close() })
	defer stop()

	free := make(chan struct{}, maxConns)
	for ctx.Err() == nil {
		from, err := l.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil { // a temporary error, such as a lack of file descriptors
			sleep.For(ctx, time.Second)
			continue
		}
		select {
		case free <- struct{}{}:
			open.Go(func() {
				defer func() { <-free }()
				pipeConn(ctx, from, dial)
			})
		default:
			from.Close()
		}
	}
}

// pipeConn copies bytes between a connection and the one that dial opens for it, until either of them or ctx ends.
func pipeConn(ctx context.Context, client net.Conn, dial func(ctx context.Context, from net.Conn) (net.Conn, error)) {
	defer client.Close()
	upstream, err := dial(ctx, client)
	if err != nil {
		return // the client sees the close, and reconnects
	}
	end := func() { client.Close(); upstream.Close() }
	stop := context.AfterFunc(ctx, end)
	defer stop()
	var back sync.WaitGroup
	back.Go(func() {
		io.Copy(client, upstream) //nolint:errcheck // any error ends the relay
		end()
	})
	io.Copy(upstream, client) //nolint:errcheck // as above
	end()
	back.Wait()
}
