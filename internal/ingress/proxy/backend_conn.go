package proxy

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/textproto"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	maxAnswerHeaderBytes = 1 << 20
	// requestEndTimeout is the grace period for ending a request with a body cleanly. A backend may finish its response
	// before the upload is complete; the proxy then waits this long for the upload. After that, it waits as long again for
	// the backend to close the connection first.
	requestEndTimeout = 50 * time.Millisecond
)

// errKeptConnClosed is no fault of the copy: a server may close an idle connection at any time (RFC 9112, section 9.5).
var errKeptConnClosed = errors.New("the copy has closed a kept connection")

// backendConn is one HTTP/1 connection to a copy. It replaces http.Transport, which repeats requests by rules of its own
// (even a POST with an Idempotency-Key), and whose two goroutines per connection cost a fifth of a request's CPU time.
type backendConn struct {
	conn        net.Conn
	raw         syscall.RawConn // nil if conn is no socket
	r           *bufio.Reader
	w           *bufio.Writer
	readLimit   int64
	writeFailed bool      // a write has failed
	idleSince   time.Time // zero during the first request
}

func newBackendConn(conn net.Conn) *backendConn {
	l := &backendConn{conn: conn}
	l.r, l.w = bufio.NewReader(l), bufio.NewWriter(l)
	if socket, ok := conn.(syscall.Conn); ok {
		l.raw, _ = socket.SyscallConn() // fails only for a nil socket
	}
	return l
}

func (c *backendConn) Read(p []byte) (int, error) {
	if c.readLimit <= 0 {
		return 0, errors.New("the header of the answer is too large")
	}
	n, err := c.conn.Read(p)
	c.readLimit -= int64(n)
	return n, err
}

func (c *backendConn) Write(p []byte) (int, error) {
	n, err := c.conn.Write(p)
	c.writeFailed = err != nil
	return n, err
}

// ReadFrom lets bufio.Writer pass on each piece of a body at once.
func (c *backendConn) ReadFrom(r io.Reader) (written int64, err error) {
	if limited, ok := r.(*io.LimitedReader); ok { // net/http wraps a body of known length in that
		if body, ok := limited.R.(*upload); ok {
			written, err = body.writePieces(c, limited.N)
			if limited.N -= written; err != nil {
				return written, err
			}
		}
	}

	buffer := pooledBuffers{}.Get()
	defer pooledBuffers{}.Put(buffer)
	n, err := io.CopyBuffer(struct{ io.Writer }{c}, r, buffer)
	return written + n, err
}

// isReusable reports whether the copy has neither closed this idle connection nor written to it, so that it can be reused.
func (c *backendConn) isReusable() bool {
	if c.raw == nil {
		return true
	}
	var err error
	return c.raw.Control(func(fd uintptr) { _, err = unix.Read(int(fd), make([]byte, 1)) }) == nil && errors.Is(err, unix.EAGAIN)
}

// reset closes an idle connection with a TCP reset, to avoid TIME_WAIT. At 500 requests a second, TIME_WAIT would use up the
// ports.
func (c *backendConn) reset() {
	if s, ok := c.conn.(*monitoredConn); ok {
		_ = s.SetLinger(0) // fails only for a closed socket
	}
	c.conn.Close()
}

// roundTrip sends r once. If the response is read to its end and the connection can take another request, the connection
// returns to the given idle pool. Otherwise it is closed, at the latest when r's context ends.
func (c *backendConn) roundTrip(r *http.Request, a *attempt, idlePool *idleConns) (*http.Response, error) {
	if a.timeout > 0 {
		_ = c.conn.SetDeadline(a.sent.Add(a.timeout)) // fails only for a closed connection, as the request then does
		defer func() { _ = c.conn.SetDeadline(time.Time{}) }()
	}

	lease := &connLease{backendConn: c, idlePool: idlePool, unwatch: context.AfterFunc(r.Context(), func() { c.conn.Close() })}
	if r.Body != nil { // a copy may answer before it has read the body
		r.Close = true // no keep-alive, or the app's worker may wait for the rest of the body and a next request
		lease.sent = make(chan error, 1)
		go func() { lease.sent <- c.send(r) }()
	} else if err := c.send(r); err != nil {
		lease.Close()
		return nil, c.markClosedWhileKept(err)
	}

	resp, err := c.receive(r)
	if err != nil && c.readLimit == maxAnswerHeaderBytes { // no byte has arrived
		err = c.markClosedWhileKept(err)
	}
	if err == nil && a.repeatable {
		err = c.awaitFirstBytes(resp)
	}
	switch {
	case err != nil:
		lease.Close()
		return nil, err
	case resp.StatusCode == http.StatusSwitchingProtocols:
		resp.Body = upgradedConn{c.conn, c.r}
	default:
		lease.body, lease.closeAfterResponse, resp.Body = resp.Body, resp.Close && lease.sent == nil, lease
	}
	return resp, nil
}

// markClosedWhileKept wraps an error before the first byte of an answer in errKeptConnClosed, if it is the end of a kept
// connection.
func (c *backendConn) markClosedWhileKept(err error) error {
	if timeout, ok := errors.AsType[net.Error](err); c.idleSince.IsZero() || ok && timeout.Timeout() {
		return err
	}
	return fmt.Errorf("%w: %w", errKeptConnClosed, err)
}

// awaitFirstBytes waits for the beginning of a body of known length. net/http would hold those bytes back in any case, and
// the request can still be repeated if they do not come. A stream reaches the client at once.
func (c *backendConn) awaitFirstBytes(resp *http.Response) error {
	if resp.ContentLength <= 0 || resp.Body == http.NoBody || hasContentType(resp.Header, "text/event-stream") {
		return nil
	}
	_, err := c.r.Peek(int(min(resp.ContentLength, int64(c.r.Size()))))
	return err
}

func (c *backendConn) send(r *http.Request) error {
	err := r.Write(c.w)
	if err == nil {
		err = c.w.Flush()
	}
	// If reading the client's body failed, close the connection, or the copy would wait for the rest. After a failed write,
	// keep it open: the copy's response may still be readable.
	if err != nil && !c.writeFailed {
		c.conn.Close()
	}
	return err
}

// receive returns the copy's final response, and passes interim (1xx) responses to ReverseProxy.
func (c *backendConn) receive(r *http.Request) (*http.Response, error) {
	c.readLimit = maxAnswerHeaderBytes
	for {
		resp, err := http.ReadResponse(c.r, r)
		if err != nil {
			return nil, err
		}
		switch code := resp.StatusCode; {
		case code < http.StatusContinue, code == http.StatusSwitchingProtocols && r.Header.Get("Upgrade") == "":
			return nil, errStatus
		case code >= http.StatusOK, code == http.StatusSwitchingProtocols:
			c.readLimit = math.MaxInt64
			return resp, nil
		case r.Body == nil && r.ProtoAtLeast(1, 1): // HTTP/1.0 has no 1xx; and with a body, net/http may itself write "100 Continue"
			if err := httptrace.ContextClientTrace(r.Context()).Got1xxResponse(code, textproto.MIMEHeader(resp.Header)); err != nil {
				return nil, err
			}
		}
	}
}

// connLease is one request's use of a backendConn, and serves as the response body. Close may be called during Read.
type connLease struct {
	backendConn        *backendConn
	idlePool           *idleConns
	unwatch            func() bool
	sent               chan error // receives the result of sending the request; nil if the request has no body
	body               io.Reader
	closeAfterResponse bool // close the connection right after this response
	ended              atomic.Bool
}

func (l *connLease) Read(p []byte) (int, error) {
	n, err := l.body.Read(p)
	if err == io.EOF {
		l.end(!l.closeAfterResponse && l.backendConn.r.Buffered() == 0 && l.awaitRequestSent())
		// Make further reads return EOF without touching the connection, which may already be serving another request.
		l.body, l.closeAfterResponse = http.NoBody, true
	}
	return n, err
}

func (l *connLease) awaitRequestSent() bool {
	if l.sent == nil {
		return true
	}
	select {
	case err := <-l.sent:
		return err == nil
	case <-time.After(requestEndTimeout):
		return false
	}
}

func (l *connLease) Close() error {
	l.end(false)
	return nil
}

func (l *connLease) end(clean bool) {
	if l.ended.Swap(true) {
		return
	}
	switch {
	case !l.unwatch() || !clean:
		l.backendConn.conn.Close()
	case l.sent != nil: // let the copy close first, so that TIME_WAIT does not tie up a port on this side
		time.AfterFunc(requestEndTimeout, func() { l.backendConn.conn.Close() })
	default:
		l.idlePool.put(l.backendConn)
	}
}
