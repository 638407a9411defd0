package proxy

import (
	"bufio"
	"errors"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

// lingerTime is how long net/http may keep discarding the rest of a request body after the response. Closing at once would
// reset the connection, and the client could lose the response.
const lingerTime = 2 * time.Second

var errSlowBody = errors.New("the body of the request arrived too slowly")

// pastDeadline is a deadline in the past, which interrupts a blocked read or write at once.
var pastDeadline = time.Unix(1, 0)

// client wraps the ResponseWriter and the body of one request, and adds the timeouts that net/http lacks. Its timers and
// the goroutine that sends the body may outlive the handler, and must not use the ResponseWriter then.
type client struct {
	http.ResponseWriter
	request      *http.Request
	shuttingDown *atomic.Bool
	id           [1]string // the request's id, as the value of a header
	status       int       // status code of the response; 0 if none was set
	written      int64     // bytes of the response body so far

	// The next two fields are only for HTTP/2, where a client can stall one stream while it still reads the connection.
	stallTimer *time.Timer
	unflushed  bool

	reading       sync.Mutex    // held during a read of the body; guards the next two fields
	slowBodyTimer *time.Timer   // interrupts a read of the body that takes too long
	bodyTimeLeft  time.Duration // remaining time to wait for the body; waiting uses it up, and received bytes restore it

	mu         sync.Mutex
	ended      bool  // the handler has returned
	bodyUnread bool  // the body was not read to its end
	inRead     bool  // a read of the body is waiting
	bodyErr    error // error of the request body, which is the client's fault
}

func (c *client) beginRequest(w http.ResponseWriter, r *http.Request, id string, shuttingDown *atomic.Bool) {
	c.ResponseWriter, c.request, c.id[0], c.shuttingDown = w, r, id, shuttingDown
	c.bodyUnread, c.bodyTimeLeft = r.ContentLength != 0, bodyTimeout
}

func (c *client) controller() *http.ResponseController {
	return http.NewResponseController(c.ResponseWriter)
}

// finishRequest finishes the response, and sets a deadline for discarding an unread request body. It must run last in the handler.
func (c *client) finishRequest() {
	if c.unflushed {
		_ = c.FlushError() // net/http would flush without a timeout; an error means that the client is gone
	}
	c.mu.Lock()
	c.ended = true
	hasUnreadBody, failed := c.bodyUnread, c.bodyErr != nil
	c.mu.Unlock()
	if hasUnreadBody && c.request.ProtoMajor == 1 {
		if conn, ok := c.request.Context().Value(connKey{}).(*conn); ok && !failed && c.Header().Get("Connection") == "close" {
			conn.bodyPending.Store(true)
		}
		// Limit how long net/http spends discarding the unread body. Any read in progress must be interrupted first.
		// Otherwise net/http would abort that read itself, and clear our deadline in doing so.
		_ = c.controller().SetReadDeadline(pastDeadline)
		c.reading.Lock()
		defer c.reading.Unlock()
		_ = c.controller().SetReadDeadline(time.Now().Add(lingerTime))
	}
}

// setIDHeader must run just before each header is sent, because ReverseProxy clears the header after an interim response.
func (c *client) setIDHeader() { c.Header()[requestIDHeader] = c.id[:] }

func (c *client) WriteHeader(code int) {
	c.setIDHeader()
	if code >= http.StatusOK {
		c.status = code
		h := c.Header()
		if _, ok := h["Content-Type"]; !ok {
			h["Content-Type"] = nil // a nil entry keeps net/http from guessing a content type
		}
		// Send "Connection: close" during shutdown; HTTP/2 turns that into a GOAWAY. Also send it if the backend responds
		// before an HTTP/1 request body is fully read. Otherwise net/http would discard the rest of the body to reuse the
		// connection, although the backend may still want it.
		if left, _ := c.requestBodyState(); left && c.request.ProtoMajor == 1 || c.shuttingDown.Load() {
			h.Set("Connection", "close")
		}
	}
	c.ResponseWriter.WriteHeader(code)
}

func (c *client) Write(p []byte) (int, error) {
	if c.status == 0 {
		c.setIDHeader()
	}
	if c.request.ProtoMajor == 2 {
		defer c.startWriteTimer().Stop()
		c.unflushed = true
	}
	n, err := c.ResponseWriter.Write(p)
	c.written += int64(n)
	return n, err
}

func (c *client) FlushError() error {
	if c.request.ProtoMajor == 2 {
		defer c.startWriteTimer().Stop()
		c.unflushed = false
	}
	return c.controller().Flush()
}

func (c *client) startWriteTimer() *time.Timer {
	if c.stallTimer != nil {
		c.stallTimer.Reset(writeTimeout)
		return c.stallTimer
	}
	c.stallTimer = time.AfterFunc(writeTimeout, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if !c.ended {
			_ = c.controller().SetWriteDeadline(pastDeadline)
		}
	})
	return c.stallTimer
}

func (c *client) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	conn, buffered, err := c.controller().Hijack()
	if err != nil {
		return nil, nil, err
	}
	c.status = http.StatusSwitchingProtocols
	c.setIDHeader()
	return upgradedConn{conn, buffered.Reader}, buffered, nil
}

func (c *client) requestBodyState() (hasUnreadData bool, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.bodyUnread, c.bodyErr
}

// clientBody reads the body of a request from its client, and records how that ends.
type clientBody struct {
	*client
	limited bool // whether a slow body times out; false for gRPC, whose clients may be silent
}

func (b *clientBody) Read(p []byte) (int, error) {
	b.reading.Lock()
	defer b.reading.Unlock()
	if err := b.beginRead(); err != nil {
		return 0, err
	}
	read := b.request.Body.Read
	if b.limited {
		read = b.readWithTimeout
	}
	n, err := read(p)

	b.mu.Lock()
	defer b.mu.Unlock()
	b.inRead = false
	if errors.Is(err, io.EOF) {
		b.bodyUnread = false
	} else if b.bodyErr == nil {
		b.bodyErr = err
	}
	return n, err
}

func (b *clientBody) beginRead() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case !b.bodyUnread:
		return io.EOF
	case b.ended:
		return http.ErrBodyReadAfterClose
	}
	b.inRead = true
	return nil
}

// readWithTimeout reads the request body, and fails if the client sends too slowly. Only time spent waiting for the client
// counts, so a slow copy does not cause a timeout.
func (c *client) readWithTimeout(p []byte) (int, error) {
	if c.slowBodyTimer == nil {
		c.slowBodyTimer = time.AfterFunc(c.bodyTimeLeft, func() {
			c.mu.Lock()
			defer c.mu.Unlock()
			if c.interruptRead() {
				c.bodyErr = errSlowBody
			}
		})
	} else {
		c.slowBodyTimer.Reset(c.bodyTimeLeft)
	}
	defer c.slowBodyTimer.Stop()
	begun := time.Now()
	n, err := c.request.Body.Read(p)
	c.bodyTimeLeft = min(c.bodyTimeLeft-time.Since(begun)+time.Duration(n)*time.Second/minBodyRate, bodyTimeout)
	return n, err
}

// interruptRead ends a read that is waiting, and reports whether there was one. The caller holds c.mu.
func (c *client) interruptRead() bool {
	return c.inRead && !c.ended && c.controller().SetReadDeadline(pastDeadline) == nil
}
