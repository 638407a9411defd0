package proxy

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// connections are the open connections of clients, including those that net/http has handed over.
type connections struct {
	mu   sync.Mutex
	open map[*conn]struct{}
	none chan struct{} // closed with the last connection, once allClosed was called
}

func (cs *connections) add(c *conn) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.open == nil {
		cs.open = map[*conn]struct{}{}
	}
	cs.open[c] = struct{}{}
}

func (cs *connections) remove(c *conn) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	delete(cs.open, c)
	if len(cs.open) == 0 && cs.none != nil {
		close(cs.none)
		cs.none = nil
	}
}

// allClosed returns a channel that is closed when no connection is open. None may be added later.
func (cs *connections) allClosed() <-chan struct{} {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	none := make(chan struct{})
	if len(cs.open) == 0 {
		close(none)
	} else {
		cs.none = none
	}
	return none
}

func (cs *connections) closeAll() {
	cs.mu.Lock()
	open := slices.Collect(maps.Keys(cs.open))
	cs.mu.Unlock()
	for _, c := range open {
		_ = c.abort() // it may be closed already
	}
}

type listener struct {
	net.Listener
	open   *connections
	tls    *tls.Config // nil on the HTTP port
	server *Server
}

func (l listener) Accept() (net.Conn, error) {
	accepted, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	if t := l.server.routing.Load(); t.ProxyProtocol && within(t.Trusted, parseAddr(accepted.RemoteAddr().String())) {
		accepted = l.server.newProxied(accepted)
	}
	c := &conn{Conn: accepted, open: l.open}
	c.stalled = time.AfterFunc(writeTime, func() { _ = c.abort() })
	c.stalled.Stop()
	l.open.add(c)
	if l.tls == nil {
		return c, nil
	}
	secure := tls.Server(c, l.tls)
	c.unshaken.Store(secure)
	return secure, nil
}

// conn is the connection of a client. It closes itself when a write takes longer than writeTime.
// It uses a timer for that, because net/http and crypto/tls set and clear the deadlines.
type conn struct {
	net.Conn
	open     *connections
	stalled  *time.Timer
	unshaken atomic.Pointer[tls.Conn] // set until the handshake begins
	sending  atomic.Bool              // the client has its last answer, and may still send the body
}

type connKey struct{}

// withConn lets a request find its conn.
func withConn(ctx context.Context, c net.Conn) context.Context {
	if secure, ok := c.(*tls.Conn); ok {
		c = secure.NetConn()
	}
	return context.WithValue(ctx, connKey{}, c)
}

// RemoteAddr is the first call in the goroutine that net/http starts for a connection. It runs
// the TLS handshake in another goroutine. Else the handshake would double the stack that an idle
// HTTP/2 connection keeps, which is a fifth of its memory.
func (c *conn) RemoteAddr() net.Addr {
	if secure := c.unshaken.Swap(nil); secure != nil {
		done := make(chan struct{})
		go func() {
			defer close(done)
			ctx, cancel := context.WithTimeout(context.Background(), headerTime)
			defer cancel()
			_ = secure.HandshakeContext(ctx) // net/http asks again, and gets the same result
		}()
		<-done
	}
	return c.Conn.RemoteAddr()
}

func (c *conn) Write(p []byte) (int, error) {
	c.stalled.Reset(writeTime)
	defer c.stalled.Stop()
	return c.Conn.Write(p)
}

// Close first discards the rest of a body, of which net/http reads only 256 KiB. Many clients read
// no answer before they have sent all.
func (c *conn) Close() error {
	if c.sending.Swap(false) && c.CloseWrite() == nil {
		buffer := buffers{}.Get()
		defer buffers{}.Put(buffer)
		for begun := time.Now(); time.Since(begun) < bodyTime && c.SetReadDeadline(time.Now().Add(lingerTime)) == nil; {
			if _, err := c.Read(buffer); err != nil {
				break
			}
		}
	}
	return c.abort()
}

func (c *conn) abort() error {
	defer c.open.remove(c)
	return c.Conn.Close()
}

func (c *conn) CloseWrite() error { return closeWrite(c.Conn) }

// upgraded is a connection after a switch of protocols. It first returns the bytes that arrived
// with the header, which httputil.ReverseProxy would drop.
type upgraded struct {
	net.Conn
	early *bufio.Reader
}

func (u upgraded) Read(p []byte) (int, error) {
	if u.early.Buffered() > 0 {
		return u.early.Read(p)
	}
	return u.Conn.Read(p)
}

func (u upgraded) CloseWrite() error { return closeWrite(u.Conn) }

func closeWrite(c net.Conn) error {
	if half, ok := c.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return errors.ErrUnsupported
}
