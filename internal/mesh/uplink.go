package mesh

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"time"
)

// leaderUplink is the dedicated connection to the leader that carries this host's reports and blocking reads. It sends no
// HTTP/2 pings: in a large mesh they would cost more than the reports, and an overloaded leader would answer them too
// late. An unanswered report closes the connection instead.
type leaderUplink struct {
	transport *http.Transport

	mu  sync.Mutex
	cur *uplinkConn // the current connection or connection attempt; nil if there is none
}

// uplinkConn is one attempt to connect to the leader. It outlives the request that started it, so that a slow handshake
// is not restarted again and again.
type uplinkConn struct {
	addr   string
	cancel context.CancelFunc
	dialed chan struct{} // closed once the fields below are set

	conn     *http.ClientConn
	err      error
	dialedAt time.Time
}

func newLeaderUplink(connections *HostConnections) *leaderUplink {
	t := connections.newTransport()
	t.HTTP2, t.IdleConnTimeout, t.ResponseHeaderTimeout = nil, 0, 0
	return &leaderUplink{transport: t}
}

// RoundTrip implements http.RoundTripper. A request to another address replaces the connection.
func (u *leaderUplink) RoundTrip(r *http.Request) (*http.Response, error) {
	u.closeIf(func(c *uplinkConn) bool { return c.addr != r.URL.Host || c.isBroken() })
	c := u.connect(r.URL.Host)
	select {
	case <-r.Context().Done():
		return nil, r.Context().Err()
	case <-c.dialed:
	}
	if c.err != nil {
		return nil, c.err
	}
	return c.conn.RoundTrip(r)
}

func (u *leaderUplink) connect(addr string) *uplinkConn {
	u.mu.Lock()
	defer u.mu.Unlock()
	switch {
	case u.cur == nil:
		ctx, cancel := context.WithCancel(context.Background())
		c := &uplinkConn{addr: addr, cancel: cancel, dialed: make(chan struct{})}
		go func() { // closeIf waits for this goroutine
			defer close(c.dialed)
			c.conn, c.err = u.transport.NewClientConn(ctx, "https", addr)
			c.dialedAt = time.Now()
		}()
		u.cur = c
	case u.cur.addr != addr:
		c := &uplinkConn{dialed: make(chan struct{}), err: errors.New("another leader was announced")}
		close(c.dialed)
		return c
	}
	return u.cur
}

// closeIf closes the connection if it matches. The requests on it fail.
func (u *leaderUplink) closeIf(matches func(*uplinkConn) bool) {
	u.mu.Lock()
	c := u.cur
	if c == nil || !matches(c) {
		u.mu.Unlock()
		return
	}
	u.cur = nil
	u.mu.Unlock()
	c.cancel()
	if <-c.dialed; c.err == nil {
		_ = c.conn.Close() // the connection is discarded even if Close fails
	}
}

func (c *uplinkConn) isDialed() bool {
	select {
	case <-c.dialed:
		return true
	default:
		return false
	}
}

func (c *uplinkConn) isBroken() bool {
	return c.isDialed() && (c.err != nil || c.conn.Err() != nil || c.conn.Available() == 0)
}
