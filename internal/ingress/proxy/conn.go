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

// connectionSet tracks the open client connections, including hijacked ones such as WebSockets.
type connectionSet struct {
	mu      sync.Mutex
	open    map[*conn]struct{}
	emptied chan struct{} // set by allClosed, and closed when the last connection is removed
}

func (cs *connectionSet) add(c *conn) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.open == nil {
		cs.open = map[*conn]struct{}{}
	}
	cs.open[c] = struct{}{}
}

func (cs *connectionSet) remove(c *conn) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	delete(cs.open, c)
	if len(cs.open) == 0 && cs.emptied != nil {
		close(cs.emptied)
		cs.emptied = nil
	}
}

// allClosed returns a channel that is closed once no connection is open. No connection may be added after the call.
func (cs *connectionSet) allClosed() <-chan struct{} {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	none := make(chan struct{})
	if len(cs.open) == 0 {
		close(none)
	} else {
		cs.emptied = none
	}
	return none
}

func (cs *connectionSet) closeAll() {
	cs.mu.Lock()
	open := slices.Collect(maps.Keys(cs.open))
	cs.mu.Unlock()
	for _, c := range open {
		_ = c.abort() // it may be closed already
	}
}

type listener struct {
	net.Listener
	open   *connectionSet
	tls    *tls.Config // nil on the HTTP port
	server *Server
}

func (l listener) Accept() (net.Conn, error) {
	accepted, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	if t := l.server.routing.Load(); t.ProxyProtocol && inAnyPrefix(t.Trusted, parseAddr(accepted.RemoteAddr().String())) {
		accepted = l.server.newProxyProtocolConn(accepted)
	}
	c := &conn{Conn: accepted, open: l.open}
	c.stallTimer = time.AfterFunc(writeTimeout, func() { _ = c.abort() })
	c.stallTimer.Stop()
	l.open.add(c)
	if l.tls == nil {
		return c, nil
	}
	secure := tls.Server(c, l.tls)
	c.pendingTLS.Store(secure)
	return secure, nil
}

// conn is the connection of a client. It closes itself when a write takes longer than writeTimeout.
// It uses a timer for that, because net/http and crypto/tls set and clear the deadlines.
type conn struct {
	net.Conn
	open        *connectionSet
	stallTimer  *time.Timer
	pendingTLS  atomic.Pointer[tls.Conn] // the TLS connection, until its handshake begins
	bodyPending atomic.Bool              // the client has its last response, but may still be sending the request body
}

type connKey struct{}

// withConn stores the client's connection in the context, so that a request can find it.
func withConn(ctx context.Context, c net.Conn) context.Context {
	if secure, ok := c.(*tls.Conn); ok {
		c = secure.NetConn()
	}
	return context.WithValue(ctx, connKey{}, c)
}

// RemoteAddr returns the client's address. As the first method that net/http calls in a connection's goroutine, it also runs
// the TLS handshake, in a separate goroutine. A handshake in the connection's own goroutine would double the stack that an
// idle HTTP/2 connection keeps, which is a fifth of its memory.
func (c *conn) RemoteAddr() net.Addr {
	if secure := c.pendingTLS.Swap(nil); secure != nil {
		done := make(chan struct{})
		go func() {
			defer close(done)
			ctx, cancel := context.WithTimeout(context.Background(), headerTimeout)
			defer cancel()
			_ = secure.HandshakeContext(ctx) // net/http calls the handshake again, and gets the same result
		}()
		<-done
	}
	return c.Conn.RemoteAddr()
}

func (c *conn) Write(p []byte) (int, error) {
	c.stallTimer.Reset(writeTimeout)
	defer c.stallTimer.Stop()
	return c.Conn.Write(p)
}

// Close first discards the rest of an unread request body, of which net/http reads only 256 KiB. Many clients do not read
// the response until they have sent the whole request.
func (c *conn) Close() error {
	if c.bodyPending.Swap(false) && c.CloseWrite() == nil {
		buffer := pooledBuffers{}.Get()
		defer pooledBuffers{}.Put(buffer)
		for begun := time.Now(); time.Since(begun) < bodyTimeout && c.SetReadDeadline(time.Now().Add(lingerTime)) == nil; {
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

// upgradedConn is a connection after a protocol switch, such as to WebSocket. Read first returns the bytes that arrived together
// with the header, which httputil.ReverseProxy would drop.
type upgradedConn struct {
	net.Conn
	early *bufio.Reader
}

func (u upgradedConn) Read(p []byte) (int, error) {
	if u.early.Buffered() > 0 {
		return u.early.Read(p)
	}
	return u.Conn.Read(p)
}

func (u upgradedConn) CloseWrite() error { return closeWrite(u.Conn) }

func closeWrite(c net.Conn) error {
	if half, ok := c.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return errors.ErrUnsupported
}
