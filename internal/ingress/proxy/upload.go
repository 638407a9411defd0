package proxy

import (
	"cmp"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"sync/atomic"
	"time"
)

const (
	maxBuffered    = 16 << 20 // limit on the bytes buffered for one request body
	maxAllBuffered = 64 << 20 // limit on the bytes buffered for all bodies, not counting the first piece of each
	// A request body of unknown length may be a stream that will not end until the client gets a response. So the proxy
	// stops buffering and forwards the request if the body is slow. bodyChunkTimeout limits the wait for each chunk, and
	// bufferTimeout the total.
	bodyChunkTimeout = 2 * time.Second
	bufferTimeout    = 30 * time.Second
)

// bodyChunkTimeoutFor returns how long to wait for each chunk of a request body of unknown length. Forms and JSON get more time,
// because they are seldom streams. The result stays below bodyTimeout.
func bodyChunkTimeoutFor(h http.Header) time.Duration {
	if hasContentType(h, "application/json") || hasContentType(h, "multipart/form-data") || hasContentType(h, "application/x-www-form-urlencoded") {
		return 10 * bodyChunkTimeout
	}
	return bodyChunkTimeout
}

// bufferShare is one body's part of maxAllBuffered.
type bufferShare struct {
	total *atomic.Int64 // the bytes that all bodies hold
	own   atomic.Int64
}

func (s *bufferShare) reserveBytes(n int64) bool {
	if s.total.Add(n) > maxAllBuffered {
		s.total.Add(-n)
		return false
	}
	s.own.Add(n)
	return true
}

func (s *bufferShare) releaseBytes() { s.total.Add(-s.own.Swap(0)) }

// upload is a request body that is buffered before a copy is chosen. Application servers expect a proxy to do that: WSGI
// apps treat a body without a length as empty, and a slow body makes a worker time out. Close may be called during Read.
type upload struct {
	pieces net.Buffers
	rest   io.Reader
	pipe   net.Conn // pipe through which a body of unknown length is read; otherwise nil
	share  bufferShare
}

// buffer reads the body of r as far as the limits allow. If it has read the whole body, it sets r.ContentLength.
func (u *upload) buffer(r *http.Request) error {
	size, deadline := int64(0), time.Now().Add(bufferTimeout)
	pieceSize := min(r.ContentLength+1, bufferSize) // one more byte, to find the end
	switch {
	case r.ContentLength > maxBuffered:
		return nil
	case r.ContentLength < 0:
		piped := newPipedBody(u.rest)
		u.rest, u.pipe, pieceSize = piped, piped, bufferSize
		defer func() { _ = piped.SetReadDeadline(time.Time{}) }() // clear the deadline; an error only means that the body has already ended
	}

	for size == 0 || size <= maxBuffered && u.share.reserveBytes(pieceSize) {
		if u.pipe != nil {
			_ = u.pipe.SetReadDeadline(time.Now().Add(min(bodyChunkTimeoutFor(r.Header), time.Until(deadline)))) // an error only means that the body has already ended
		}
		piece, err := readBodyChunk(u.rest, pieceSize)
		u.pieces, size = append(u.pieces, piece), size+int64(len(piece))
		switch {
		case errors.Is(err, io.EOF):
			if r.ContentLength, r.TransferEncoding = size, nil; size == 0 {
				r.Body = nil
			}
			return nil
		case u.pipe != nil && errors.Is(err, os.ErrDeadlineExceeded):
			return nil
		case err != nil:
			return err
		}
	}
	return nil
}

// readBodyChunk reads up to maxBytes bytes. Unlike io.ReadFull it returns the reader's own error, so a body that ends can be told
// from one that breaks off.
func readBodyChunk(r io.Reader, maxBytes int64) (piece []byte, err error) {
	piece = make([]byte, 0, maxBytes)
	for n := 0; err == nil && len(piece) < cap(piece); piece = piece[:len(piece)+n] {
		n, err = r.Read(piece[len(piece):cap(piece)])
	}
	return piece, err
}

func (u *upload) Read(p []byte) (int, error) {
	if n, _ := u.pieces.Read(p); n > 0 || len(p) == 0 { // its only error is io.EOF
		return n, nil
	}
	u.share.releaseBytes()
	return u.rest.Read(p)
}

func (u *upload) Close() error {
	if u.pipe != nil {
		u.pipe.Close()
	}
	return nil
}

// pipedBody passes a request body through a pipe, so that a read can time out and be resumed. A deadline on the client's
// connection would end the request.
type pipedBody struct {
	net.Conn
	err error // error from reading the body; set before the pipe is closed
}

// newPipedBody starts a goroutine that copies body into the pipe. The goroutine ends with the body, or once Close was called
// and the handler has returned.
func newPipedBody(body io.Reader) *pipedBody {
	out, in := net.Pipe()
	b := &pipedBody{Conn: out}
	go func() {
		defer in.Close()
		buffer := pooledBuffers{}.Get()
		defer pooledBuffers{}.Put(buffer)
		_, b.err = io.CopyBuffer(in, body, buffer)
	}()
	return b
}

func (b *pipedBody) Read(p []byte) (int, error) {
	n, err := b.Conn.Read(p)
	if errors.Is(err, io.EOF) {
		err = cmp.Or(b.err, err)
	}
	return n, err
}
