package mesh

import (
	"context"
	"crypto/tls"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

const (
	// helloTimeout bounds the handshake of a Raft connection.
	helloTimeout = 5 * time.Second
	// recheckEvery is how often the peers of open Raft connections are checked again.
	recheckEvery = 2 * time.Second
)

// RaftPort is the Raft side of the mesh port. It admits only Raft servers, in both directions. A
// host's Raft server may end and another begin while the port stays open, so each server gets a
// stream layer of its own, which it may close.
type RaftPort struct {
	// Roster decides which peers are admitted. It must be set before Run.
	Roster *Roster

	mux         *trust.Mux
	connections *HostConnections
	cur         atomic.Pointer[streamLayer]
	opened      chan struct{} // capacity 1; signals recheckPeers that a connection was opened

	mu   sync.Mutex
	open map[*raftConn]bool
}

// NewRaftPort returns a RaftPort that accepts the Raft protocols of mux.
func NewRaftPort(mux *trust.Mux, connections *HostConnections) *RaftPort {
	return &RaftPort{mux: mux, connections: connections, opened: make(chan struct{}, 1), open: map[*raftConn]bool{}}
}

// NewStreamLayer returns a stream layer for a new Raft server, which gets all Raft connections from now on.
func (p *RaftPort) NewStreamLayer() consensus.StreamLayer {
	l := &streamLayer{owner: p, conns: make(chan net.Conn), closed: make(chan struct{})}
	p.cur.Store(l)
	return l
}

// Run passes incoming connections to the current Raft server until ctx ends. Without a server it closes them, and the
// remote host tries again.
func (p *RaftPort) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	var work sync.WaitGroup
	var err error
	work.Go(func() {
		defer cancel()
		err = Serve(ctx, p.mux.Listener(trust.ALPNRaft), func(conn *tls.Conn) { p.admit(ctx, conn) })
	})
	p.recheckPeers(ctx)
	cancel()
	work.Wait()
	return err
}

// Serve calls handle in a new goroutine for each connection from a listener of trust.Mux. When ctx ends, it closes the
// connections that are still being handled, and waits for all calls of handle.
func Serve(ctx context.Context, l net.Listener, handle func(*tls.Conn)) error {
	var handlers sync.WaitGroup
	defer handlers.Wait()
	defer context.AfterFunc(ctx, func() { l.Close() })()
	for {
		conn, err := l.Accept()
		if err != nil {
			if ctx.Err() != nil {
				return nil
			}
			return fmt.Errorf("accept on the mesh port: %w", err)
		}
		handlers.Go(func() {
			defer context.AfterFunc(ctx, func() { conn.Close() })()
			handle(conn.(*tls.Conn))
		})
	}
}

// admit hands an accepted connection to the Raft server, or closes it.
func (p *RaftPort) admit(ctx context.Context, conn *tls.Conn) {
	l := p.cur.Load()
	if l == nil {
		conn.Close()
		return
	}
	kept, err := p.handshake(conn, func(c *tls.Conn) (raftPeer, error) { return p.Roster.handshakeInboundRaft(ctx, c) })
	if err != nil {
		p.Roster.log.Debug("raft connection refused", "from", conn.RemoteAddr(), "why", err)
	} else if !l.offer(ctx, kept) {
		kept.Close()
	}
}

// handshake runs the given handshake function with a timeout. It registers the connection on success, and closes it
// otherwise.
func (p *RaftPort) handshake(conn *tls.Conn, exchangeHellos func(*tls.Conn) (raftPeer, error)) (net.Conn, error) {
	c := &raftConn{Conn: conn, port: p}
	err := conn.SetDeadline(time.Now().Add(helloTimeout * time.Duration(p.connections.Slowdown())))
	if err == nil {
		c.peer, err = exchangeHellos(conn)
	}
	if err == nil {
		err = conn.SetDeadline(time.Time{})
	}
	if err != nil {
		conn.Close()
		return nil, err
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	p.open[c] = true
	wakeup.Send(p.opened)
	return c, nil
}

// recheckPeers periodically closes the connections of peers that are no longer Raft servers, until ctx ends. A peer must fail
// two checks in a row, so that the leader can still send a server the entry that removes it.
func (p *RaftPort) recheckPeers(ctx context.Context) {
	for sleep.For(ctx, sleep.UntilNextTick(recheckEvery)) {
		p.mu.Lock()
		open := slices.Collect(maps.Keys(p.open))
		p.mu.Unlock()
		if len(open) == 0 {
			select {
			case <-ctx.Done():
			case <-p.opened:
			}
			continue
		}

		view := p.Roster.raftAdmissionView()
		for _, c := range open {
			refused := view.checkPeer(c.peer) != nil || p.Roster.Revoked(c.peer.hostID)
			if refused && c.refused {
				c.Close()
			}
			c.refused = refused
		}
	}
}

// raftConn is an open Raft connection.
type raftConn struct {
	net.Conn
	port    *RaftPort
	peer    raftPeer
	refused bool // the peer failed the last check; only recheckPeers uses it
}

// Close implements net.Conn.
func (c *raftConn) Close() error {
	c.port.mu.Lock()
	delete(c.port.open, c)
	c.port.mu.Unlock()
	return c.Conn.Close()
}

// streamLayer implements consensus.StreamLayer.
type streamLayer struct {
	owner  *RaftPort
	conns  chan net.Conn
	once   sync.Once
	closed chan struct{}
}

func (l *streamLayer) offer(ctx context.Context, conn net.Conn) bool {
	select {
	case l.conns <- conn:
		return true
	case <-l.closed:
	case <-ctx.Done():
	case <-time.After(time.Second): // the server is starting or ending
	}
	return false
}

// Accept implements net.Listener.
func (l *streamLayer) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close ends Accept; the port stays open.
func (l *streamLayer) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

// Addr implements net.Listener.
func (l *streamLayer) Addr() net.Addr { return l.owner.mux.Addr() }

// Dial opens a Raft connection to a server at addr.
func (l *streamLayer) Dial(server, addr string, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	go func() { // a server that stops must not wait for the dial
		select {
		case <-l.closed:
			cancel()
		case <-ctx.Done():
		}
	}()

	conn, err := l.owner.connections.Dial(ctx, addr, trust.ALPNRaft)
	if err != nil {
		return nil, err
	}
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	return l.owner.handshake(conn.(*tls.Conn), func(c *tls.Conn) (raftPeer, error) { return l.owner.Roster.handshakeOutboundRaft(c, server) })
}
