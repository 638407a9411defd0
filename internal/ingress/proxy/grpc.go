package proxy

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"sync/atomic"
)

// maxQuickRepeats is how often a call that a copy has not processed is repeated at once. After that, the copy is treated
// like one that refuses connections.
const maxQuickRepeats = 3

var (
	errCallRefused  = errors.New("the copy has refused the call")
	errCallTooLarge = errors.New("the copy has refused the call, which is too large to be repeated")
	errCallReset    = errors.New("the copy has reset a call with PROTOCOL_ERROR")
)

func (e *endpoint) newGRPCTransport() *http.Transport {
	t := &http.Transport{
		DialContext: func(context.Context, string, string) (net.Conn, error) {
			conn, err := e.dial()
			if err != nil {
				return nil, err
			}
			return &protocolErrorCounter{Conn: conn, count: &e.protocolErrors}, nil
		},
		DisableCompression: true, IdleConnTimeout: idleTimeout, MaxResponseHeaderBytes: maxAnswerHeaderBytes,
		Protocols: new(http.Protocols),
	}
	t.Protocols.SetUnencryptedHTTP2(true)
	return t
}

// sendGRPC sends a call once over HTTP/2. It returns errCallRefused if the copy has not processed the call, and the call can be
// sent again.
func (e *exchange) sendGRPC(r *http.Request, to *endpoint) (*http.Response, error) {
	ctx := r.Context()
	if e.queued {
		ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { e.leaveQueue() }})
	}
	r = r.Clone(ctx) // the Transport may still read the request of the last attempt
	r.URL.Scheme, r.URL.Host = "http", to.addr

	// The Transport asks for the body again after GOAWAY or REFUSED_STREAM, and if it has not sent the call. It also asks after
	// PROTOCOL_ERROR, when the call may have run. An error keeps it from repeating the call by itself, with pauses of seconds.
	body, protocolErrors := e.call.newAttempt(), to.protocolErrors.Load()
	r.Body, r.GetBody = body, func() (io.ReadCloser, error) {
		if to.protocolErrors.Load() != protocolErrors {
			return nil, errCallReset
		}
		return nil, errCallRefused
	}

	resp, err := to.grpc.RoundTrip(r)
	if err != nil {
		body.Close()
		if errors.Is(err, errCallRefused) && !e.call.isKept() {
			err = errCallTooLarge
		}
		return nil, err
	}
	e.call.stopKeeping()
	to.speaksGRPC.Store(true)
	to.avoidUntil.Store(nil)
	return resp, nil
}

// The layout of HTTP/2 frames (RFC 9113, sections 4.1 and 6.4).
const (
	frameHeaderSize   = 9
	resetFrameSize    = frameHeaderSize + 4
	resetFrameType    = 3
	protocolErrorCode = 1
)

// protocolErrorCounter is an HTTP/2 connection that counts the streams that its peer resets with PROTOCOL_ERROR. The Transport
// does not report them: it ignores HTTP2Config.CountError.
type protocolErrorCounter struct {
	net.Conn
	count *atomic.Int64
	frame []byte // the first bytes of the current frame
	skip  int    // the bytes until the next frame
}

func (c *protocolErrorCounter) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.scan(p[:n])
	return n, err
}

func (c *protocolErrorCounter) scan(p []byte) {
	for len(p) > c.skip {
		c.frame, p, c.skip = append(c.frame, p[c.skip]), p[c.skip+1:], 0
		switch {
		case len(c.frame) == frameHeaderSize && c.frame[3] != resetFrameType:
			c.frame, c.skip = c.frame[:0], int(binary.BigEndian.Uint32(c.frame)>>8) // the length has 24 bits
		case len(c.frame) == resetFrameSize:
			if binary.BigEndian.Uint32(c.frame[frameHeaderSize:]) == protocolErrorCode {
				c.count.Add(1)
			}
			c.frame = c.frame[:0]
		}
	}
	c.skip -= len(p)
}
