package natsserver

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/trust"
)

const (
	maxLocalNATS = 64   // connections that a host relays for its own programs
	maxMeshNATS  = 1024 // relayed connections that a server accepts from programs of other hosts
)

// localPort is the loopback port at which this host's programs subscribe to events. If no NATS server listens there, it
// relays each connection to one. Only Slot.Run may use it.
type localPort struct {
	slot   *Slot
	close  func() // nil while the port is closed
	warned bool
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

	l, err := net.Listen("tcp", net.JoinHostPort(loopback, strconv.Itoa(p.slot.cfg.Port)))
	if err != nil {
		if !p.warned {
			p.slot.log.Warn("NATS clients of this host cannot connect: stop what uses the port, or set ports", "error", err)
		}
		p.warned = true
		return
	}

	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		relay(ctx, l, maxLocalNATS, func(ctx context.Context, _ net.Conn) (net.Conn, error) { return p.slot.dialServer(ctx) })
	}()
	p.slot.relaying.Store(true)
	p.close = func() {
		p.slot.relaying.Store(false)
		cancel()
		<-done
	}
}

const loopback = "127.0.0.1"

// servesLoopback reports whether the configured bind address of the embedded NATS server covers 127.0.0.1.
func (n *Slot) servesLoopback() bool {
	ip := net.ParseIP(n.cfg.Bind)
	return ip.IsUnspecified() || ip.Equal(net.ParseIP(loopback))
}

// LocalURL returns the NATS URL at which any program of this host may subscribe, or "" if there is none.
func (n *Slot) LocalURL() string {
	if n.relaying.Load() {
		return "nats://" + net.JoinHostPort(loopback, strconv.Itoa(n.cfg.Port))
	}
	if srv := n.server.Load(); srv != nil {
		return srv.ClientURL()
	}
	return ""
}

// dialServer connects to a NATS server as a client without credentials: to this
// host's own, else through the mesh port of a host that has one.
func (n *Slot) dialServer(ctx context.Context) (net.Conn, error) {
	if n.server.Load() != nil {
		return n.dialLocalServer(ctx)
	}
	members := slices.Clone(n.pool.Tagged(mesh.TagNATS))
	rand.Shuffle(len(members), func(i, j int) { members[i], members[j] = members[j], members[i] })
	err := errors.New("no host is known to have a NATS server")
	for _, m := range members {
		if ctx.Err() != nil {
			break
		}
		var conn net.Conn
		if conn, err = n.links.Dial(ctx, m.Tags[mesh.TagMesh], trust.ALPNNATS); err == nil {
			return conn, nil
		}
	}
	return nil, err
}

// dialLocalServer connects to this host's server, which lets local clients subscribe and nothing else.
func (n *Slot) dialLocalServer(ctx context.Context) (net.Conn, error) {
	srv := n.server.Load()
	if srv == nil {
		return nil, errors.New("this host has no NATS server")
	}
	d := net.Dialer{Timeout: 5 * time.Second}
	return d.DialContext(ctx, "tcp", strings.TrimPrefix(srv.ClientURL(), "nats://"))
}

// ServeMesh relays the clients of other hosts from the mesh port to this host's server, until
// ctx ends.
func (n *Slot) ServeMesh(ctx context.Context, l net.Listener) error {
	relay(ctx, l, maxMeshNATS, func(ctx context.Context, from net.Conn) (net.Conn, error) {
		conn, err := n.dialLocalServer(ctx)
		if err != nil {
			return nil, err
		}
		c := &memberConn{Conn: conn, slot: n, caller: from.(*tls.Conn).ConnectionState()}
		n.mu.Lock()
		defer n.mu.Unlock()
		n.relayed[c] = struct{}{}
		return c, nil
	})
	return nil
}

// memberConn is a relayed connection from another host. Its reads fail once that host has left the mesh.
type memberConn struct {
	net.Conn
	slot   *Slot
	caller tls.ConnectionState
}

func (c *memberConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if why := c.slot.roster.Stranger(c.caller); why != "" {
		return 0, errors.New(why)
	}
	return n, err
}

func (c *memberConn) Close() error {
	c.slot.mu.Lock()
	defer c.slot.mu.Unlock()
	delete(c.slot.relayed, c)
	return c.Conn.Close()
}

// relay is a TCP proxy: for each accepted connection it dials an upstream connection and copies the data both ways.
// Connections beyond maxConns are dropped. All are closed when ctx ends or the listener is closed.
func relay(ctx context.Context, l net.Listener, most int, dial func(ctx context.Context, from net.Conn) (net.Conn, error)) {
	ctx, cancel := context.WithCancel(ctx)
	var open sync.WaitGroup
	defer open.Wait()
	defer cancel()
	stop := context.AfterFunc(ctx, func() { l.Close() })
	defer stop()

	free := make(chan struct{}, most)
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
func pipeConn(ctx context.Context, from net.Conn, dial func(ctx context.Context, from net.Conn) (net.Conn, error)) {
	defer from.Close()
	to, err := dial(ctx, from)
	if err != nil {
		return // the client sees the close, and reconnects
	}
	end := func() { from.Close(); to.Close() }
	stop := context.AfterFunc(ctx, end)
	defer stop()
	var back sync.WaitGroup
	back.Go(func() {
		io.Copy(from, to) //nolint:errcheck // any error ends the relay
		end()
	})
	io.Copy(to, from) //nolint:errcheck // as above
	end()
	back.Wait()
}
