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
	maxBuffered    = 16 << 20 // bytes of one body
	maxAllBuffered = 64 << 20 // of all bodies, without the first piece of each
	// A body without a length may be a stream, whose client waits for the answer. Its buffering ends
	// when one piece takes pieceTime, or all take bufferTime.
	pieceTime  = 2 * time.Second
	bufferTime = 30 * time.Second
)

// pieceTimeOf gives forms and JSON more time, because they are seldom streams. It stays below bodyTime.
func pieceTimeOf(h http.Header) time.Duration {
	if hasType(h, "application/json") || hasType(h, "multipart/form-data") || hasType(h, "application/x-www-form-urlencoded") {
		return 10 * pieceTime
	}
	return pieceTime
}

// upload is the body of a request, read before a copy is chosen. Application servers expect that of
// a proxy: WSGI apps take a body without a length for empty, and a slow one times a worker out.
// Close may be called during Read.
type upload struct {
	pieces net.Buffers
	rest   io.Reader
	pipe   net.Conn // nil if the body has a length

	all   *atomic.Int64 // the bytes that all uploads hold
	share atomic.Int64  // of those
}

// buffer reads the body of r as far as the limits allow. If that is all, it sets the length of r.
func (u *upload) buffer(r *http.Request) error {
	size, last := int64(0), time.Now().Add(bufferTime)
	room := min(r.ContentLength+1, bufferSize) // one more byte, to find the end
	switch {
	case r.ContentLength > maxBuffered:
		return nil
	case r.ContentLength < 0:
		piped := newPipedBody(u.rest)
		u.rest, u.pipe, room = piped, piped, bufferSize
		defer func() { _ = piped.SetReadDeadline(time.Time{}) }() // fails once the body has ended
	}
	for size == 0 || size <= maxBuffered && u.reserve(room) {
		if u.pipe != nil {
			_ = u.pipe.SetReadDeadline(time.Now().Add(min(pieceTimeOf(r.Header), time.Until(last)))) // as above
		}
		piece, err := readPiece(u.rest, room)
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

// readPiece differs from io.ReadFull, which has one error for a body that ends and one that breaks off.
func readPiece(r io.Reader, room int64) (piece []byte, err error) {
	piece = make([]byte, 0, room)
	for n := 0; err == nil && len(piece) < cap(piece); piece = piece[:len(piece)+n] {
		n, err = r.Read(piece[len(piece):cap(piece)])
	}
	return piece, err
}

func (u *upload) reserve(n int64) bool {
	if u.all.Add(n) > maxAllBuffered {
		u.all.Add(-n)
		return false
	}
	u.share.Add(n)
	return true
}

func (u *upload) release() { u.all.Add(-u.share.Swap(0)) }

func (u *upload) Read(p []byte) (int, error) {
	if n, _ := u.pieces.Read(p); n > 0 || len(p) == 0 { // its only error is io.EOF
		return n, nil
	}
	u.release()
	return u.rest.Read(p)
}

func (u *upload) Close() error {
	if u.pipe != nil {
		u.pipe.Close()
	}
	return nil
}

// pipedBody is a body whose reads can time out and go on. A deadline at the client would end the request.
type pipedBody struct {
	net.Conn
	err error // of the body; set before the pipe ends
}

// newPipedBody starts a goroutine, which ends with the body, or after Close and the end of the handler.
func newPipedBody(body io.Reader) *pipedBody {
	out, in := net.Pipe()
	b := &pipedBody{Conn: out}
	go func() {
		defer in.Close()
		_, b.err = io.Copy(in, body)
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
