package proxy

import (
	"cmp"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

const (
	maxBuffered    = 16 << 20  // limit on the bytes buffered for one request body
	maxAllBuffered = 64 << 20  // limit on the bytes buffered for all bodies, not counting the first piece of each
	largePieceSize = 256 << 10 // saves system calls, in a body that is declared to be long enough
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
//
// Only the goroutine that sends the body returns pieces to their pool, each after its last byte. The handler must not do that,
// because that goroutine may outlive it. Pieces that are never sent become garbage.
type upload struct {
	pieces [][]byte
	offset int // the bytes of the first piece that have been sent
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
		case r.ContentLength-size > largePieceSize/2:
			pieceSize = largePieceSize
		default:
			pieceSize = bufferSize
		}
	}
	return nil
}

// readBodyChunk reads up to maxBytes bytes. Unlike io.ReadFull it returns the reader's own error, so a body that ends can be told
// from one that breaks off.
func readBodyChunk(r io.Reader, maxBytes int64) (piece []byte, err error) {
	piece = newPiece(maxBytes)
	for n := 0; err == nil && len(piece) < cap(piece); piece = piece[:len(piece)+n] {
		n, err = r.Read(piece[len(piece):cap(piece)])
	}
	return piece, err
}

var largePiecePool = sync.Pool{New: func() any { return new([largePieceSize]byte) }}

// newPiece returns an empty piece. Beyond its length it may hold the bytes of another request.
func newPiece(capacity int64) []byte {
	switch capacity {
	case bufferSize:
		return pooledBuffers{}.Get()[:0]
	case largePieceSize:
		return largePiecePool.Get().(*[largePieceSize]byte)[:0]
	}
	return make([]byte, 0, capacity)
}

// markSent skips n more bytes of the first piece, and returns the piece to its pool if they were its last.
func (u *upload) markSent(n int) {
	piece := u.pieces[0]
	if u.offset += n; u.offset < len(piece) {
		return
	}
	u.pieces[0], u.pieces, u.offset = nil, u.pieces[1:], 0
	switch cap(piece) {
	case bufferSize:
		pooledBuffers{}.Put(piece[:bufferSize])
	case largePieceSize:
		largePiecePool.Put((*[largePieceSize]byte)(piece[:largePieceSize]))
	}
}

func (u *upload) Read(p []byte) (int, error) {
	for len(u.pieces) > 0 {
		n := copy(p, u.pieces[0][u.offset:])
		if u.markSent(n); n > 0 || len(p) == 0 {
			return n, nil
		}
	}
	u.share.releaseBytes()
	return u.rest.Read(p)
}

// writePieces writes up to limit buffered bytes to w, without the copy that Read makes.
func (u *upload) writePieces(w io.Writer, limit int64) (written int64, err error) {
	for len(u.pieces) > 0 && written < limit && err == nil {
		unsent, n := u.pieces[0][u.offset:], 0
		n, err = w.Write(unsent[:min(int64(len(unsent)), limit-written)])
		u.markSent(n)
		written += int64(n)
	}
	return written, err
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
