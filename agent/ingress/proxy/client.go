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

// lingerTime is how long net/http may discard the rest of a body after the answer. To close at
// once would reset the connection, and the client could lose the answer.
const lingerTime = 2 * time.Second

var errSlowBody = errors.New("the body of the request arrived too slowly")

// past is a deadline that interrupts at once.
var past = time.Unix(1, 0)

// client is the client's side of one request: the ResponseWriter and the body, with the limits
// that net/http lacks. Timers and the goroutine that sends the body may outlive the handler, and must
// not use the ResponseWriter then.
type client struct {
	http.ResponseWriter
	request *http.Request
	ending  *atomic.Bool
	status  int   // of the answer; 0: none was set
	written int64 // of its body

	// Only for HTTP/2, where a client can stall one stream while it reads the connection.
	stalled   *time.Timer
	unflushed bool

	reading  sync.Mutex    // held during a read of the body; guards the next two fields
	slow     *time.Timer   // interrupts that read
	patience time.Duration // waiting uses it up, and bytes restore it

	mu       sync.Mutex
	ended    bool  // the handler has returned
	bodyLeft bool  // the body was not read to its end
	inRead   bool  // a read of the body is waiting
	bodyErr  error // the client's fault
}

func (c *client) begin(w http.ResponseWriter, r *http.Request, ending *atomic.Bool) {
	c.ResponseWriter, c.request, c.ending = w, r, ending
	c.bodyLeft, c.patience = r.ContentLength != 0, bodyTime
}

func (c *client) control() *http.ResponseController {
	return http.NewResponseController(c.ResponseWriter)
}

// end runs last in the handler.
func (c *client) end() {
	if c.unflushed {
		_ = c.FlushError() // net/http would flush without a limit; an error means that the client is gone
	}
	c.mu.Lock()
	c.ended = true
	left, failed := c.bodyLeft, c.bodyErr != nil
	c.mu.Unlock()
	if left && c.request.ProtoMajor == 1 {
		if conn, ok := c.request.Context().Value(connKey{}).(*conn); ok && !failed && c.Header().Get("Connection") == "close" {
			conn.sending.Store(true)
		}
		// If net/http finds a read waiting, it clears the deadline before it discards the rest.
		_ = c.control().SetReadDeadline(past)
		c.reading.Lock()
		defer c.reading.Unlock()
		_ = c.control().SetReadDeadline(time.Now().Add(lingerTime))
	}
}

func (c *client) WriteHeader(code int) {
	if code >= http.StatusOK {
		c.status = code
		h := c.Header()
		if _, ok := h["Content-Type"]; !ok {
			h["Content-Type"] = nil // or net/http guesses one
		}
		// On a kept connection net/http would discard a body that the copy is still reading.
		// In HTTP/2 this header becomes a GOAWAY.
		if left, _ := c.bodyState(); left && c.request.ProtoMajor == 1 || c.ending.Load() {
			h.Set("Connection", "close")
		}
	}
	c.ResponseWriter.WriteHeader(code)
}

func (c *client) Write(p []byte) (int, error) {
	if c.request.ProtoMajor == 2 {
		defer c.watchWrite().Stop()
		c.unflushed = true
	}
	n, err := c.ResponseWriter.Write(p)
	c.written += int64(n)
	return n, err
}

func (c *client) FlushError() error {
	if c.request.ProtoMajor == 2 {
		defer c.watchWrite().Stop()
		c.unflushed = false
	}
	return c.control().Flush()
}

func (c *client) watchWrite() *time.Timer {
	if c.stalled != nil {
		c.stalled.Reset(writeTime)
		return c.stalled
	}
	c.stalled = time.AfterFunc(writeTime, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if !c.ended {
			_ = c.control().SetWriteDeadline(past)
		}
	})
	return c.stalled
}

func (c *client) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	conn, buffered, err := c.control().Hijack()
	if err != nil {
		return nil, nil, err
	}
	c.status = http.StatusSwitchingProtocols
	return upgraded{conn, buffered.Reader}, buffered, nil
}

func (c *client) bodyState() (left bool, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.bodyLeft, c.bodyErr
}

// body is the body of a request for one try at one copy. Closing it leaves the client's body
// open for the next try.
type body struct {
	*client
	limited bool // false for gRPC, whose clients may be silent
	closed  bool // guarded by client.mu
}

func (b *body) Read(p []byte) (int, error) {
	b.reading.Lock()
	defer b.reading.Unlock()
	if err := b.beginRead(); err != nil {
		return 0, err
	}
	read := b.request.Body.Read
	if b.limited {
		read = b.readInTime
	}
	n, err := read(p)

	b.mu.Lock()
	defer b.mu.Unlock()
	b.inRead = false
	if errors.Is(err, io.EOF) {
		b.bodyLeft = false
	} else if b.bodyErr == nil && !b.closed {
		b.bodyErr = err
	}
	return n, err
}

func (b *body) beginRead() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case !b.bodyLeft:
		return io.EOF
	case b.closed || b.ended:
		return http.ErrBodyReadAfterClose
	}
	b.inRead = true
	return nil
}

// readInTime counts only the time spent waiting for the client, so a slow copy does no harm.
func (c *client) readInTime(p []byte) (int, error) {
	if c.slow == nil {
		c.slow = time.AfterFunc(c.patience, func() {
			c.mu.Lock()
			defer c.mu.Unlock()
			if c.interruptRead() {
				c.bodyErr = errSlowBody
			}
		})
	} else {
		c.slow.Reset(c.patience)
	}
	defer c.slow.Stop()
	begun := time.Now()
	n, err := c.request.Body.Read(p)
	c.patience = min(c.patience-time.Since(begun)+time.Duration(n)*time.Second/minBodyRate, bodyTime)
	return n, err
}

// interruptRead ends a read that is waiting, and reports whether there was one. The caller holds c.mu.
func (c *client) interruptRead() bool {
	return c.inRead && !c.ended && c.control().SetReadDeadline(past) == nil
}

// Close interrupts a read, because the Transport waits for it when a copy ends a gRPC stream.
func (b *body) Close() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.closed {
		b.closed = true
		b.interruptRead()
	}
	return nil
}
