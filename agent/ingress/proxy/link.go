package proxy

import (
	"bufio"
	"context"
	"errors"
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
	// sentTime is how long a complete answer waits for the end of its request, and how long the
	// copy then has to close the link.
	sentTime = 50 * time.Millisecond
)

// link is one HTTP/1 connection to a copy. It stands in for http.Transport, which repeats
// requests by rules of its own (also a POST with an Idempotency-Key), and whose two goroutines
// for each connection cost a fifth of a request's CPU time.
type link struct {
	conn      net.Conn
	raw       syscall.RawConn // nil if conn is no socket
	r         *bufio.Reader
	w         *bufio.Writer
	readLimit int64
	broken    bool // a write has failed
	idleSince time.Time
}

func newLink(conn net.Conn) *link {
	l := &link{conn: conn}
	l.r, l.w = bufio.NewReader(l), bufio.NewWriter(l)
	if socket, ok := conn.(syscall.Conn); ok {
		l.raw, _ = socket.SyscallConn() // fails only for a nil socket
	}
	return l
}

func (l *link) Read(p []byte) (int, error) {
	if l.readLimit <= 0 {
		return 0, errors.New("the header of the answer is too large")
	}
	n, err := l.conn.Read(p)
	l.readLimit -= int64(n)
	return n, err
}

func (l *link) Write(p []byte) (int, error) {
	n, err := l.conn.Write(p)
	l.broken = err != nil
	return n, err
}

// ReadFrom lets bufio.Writer pass on each piece of a body at once.
func (l *link) ReadFrom(r io.Reader) (int64, error) {
	buffer := buffers{}.Get()
	defer buffers{}.Put(buffer)
	return io.CopyBuffer(struct{ io.Writer }{l}, r, buffer)
}

// silent reports whether the copy has neither closed an idle link nor written to it.
func (l *link) silent() bool {
	if l.raw == nil {
		return true
	}
	var err error
	return l.raw.Control(func(fd uintptr) { _, err = unix.Read(int(fd), make([]byte, 1)) }) == nil && errors.Is(err, unix.EAGAIN)
}

// reset closes an idle link without TIME_WAIT, in which 500 requests a second would use up the ports.
func (l *link) reset() {
	if s, ok := l.conn.(*socket); ok {
		_ = s.SetLinger(0) // fails only for a closed socket
	}
	l.conn.Close()
}

// roundTrip sends r once. The link is closed when the context of r ends, unless the answer was
// read to its end before: then keep gets the link, if it can take another request.
func (l *link) roundTrip(r *http.Request, keep *links) (*http.Response, error) {
	t := &trip{link: l, keep: keep, unwatch: context.AfterFunc(r.Context(), func() { l.conn.Close() })}
	if r.Body != nil { // a copy may answer before it has read the body
		r.Close = true // or a worker may wait for the rest of the body, and then for the next request
		t.sent = make(chan error, 1)
		go func() { t.sent <- l.send(r) }()
	} else if err := l.send(r); err != nil {
		t.Close()
		return nil, err
	}
	resp, err := l.receive(r)
	switch {
	case err != nil:
		t.Close()
	case resp.StatusCode == http.StatusSwitchingProtocols:
		resp.Body = upgraded{l.conn, l.r}
	default:
		t.body, t.last, resp.Body = resp.Body, resp.Close && t.sent == nil, t
	}
	return resp, err
}

func (l *link) send(r *http.Request) error {
	err := r.Write(l.w)
	if err == nil {
		err = l.w.Flush()
	}
	// If the client's body failed, the copy would wait for the rest. After a failed write its
	// answer may still be there to read.
	if err != nil && !l.broken {
		l.conn.Close()
	}
	return err
}

// receive returns the final answer, and passes interim answers to ReverseProxy.
func (l *link) receive(r *http.Request) (*http.Response, error) {
	l.readLimit = maxAnswerHeaderBytes
	for {
		resp, err := http.ReadResponse(l.r, r)
		if err != nil {
			return nil, err
		}
		switch code := resp.StatusCode; {
		case code < http.StatusContinue, code == http.StatusSwitchingProtocols && r.Header.Get("Upgrade") == "":
			return nil, errStatus
		case code >= http.StatusOK, code == http.StatusSwitchingProtocols:
			l.readLimit = math.MaxInt64
			return resp, nil
		case r.Body == nil && r.ProtoAtLeast(1, 1): // HTTP/1.0 has none; while a body is read, net/http may write "100 Continue" to the client
			if err := httptrace.ContextClientTrace(r.Context()).Got1xxResponse(code, textproto.MIMEHeader(resp.Header)); err != nil {
				return nil, err
			}
		}
	}
}

// trip is the use of a link by one request, and the body of its answer. Close may be called
// during Read.
type trip struct {
	link    *link
	keep    *links
	unwatch func() bool
	sent    chan error // nil if the request has no body
	body    io.Reader
	last    bool // close the link at once after this answer
	ended   atomic.Bool
}

func (t *trip) Read(p []byte) (int, error) {
	n, err := t.body.Read(p)
	if err == io.EOF {
		t.end(!t.last && t.link.r.Buffered() == 0 && t.wasSent())
		t.body, t.last = http.NoBody, true // another request may have the link now
	}
	return n, err
}

func (t *trip) wasSent() bool {
	if t.sent == nil {
		return true
	}
	select {
	case err := <-t.sent:
		return err == nil
	case <-time.After(sentTime):
		return false
	}
}

func (t *trip) Close() error {
	t.end(false)
	return nil
}

func (t *trip) end(clean bool) {
	if t.ended.Swap(true) {
		return
	}
	switch {
	case !t.unwatch() || !clean:
		t.link.conn.Close()
	case t.sent != nil: // the side that closes first has TIME_WAIT, which here would take a port
		time.AfterFunc(sentTime, func() { t.link.conn.Close() })
	default:
		t.keep.put(t.link)
	}
}
