package proxy

import (
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

// maxKeptCallBytes limits the bytes that are kept of one gRPC call.
const maxKeptCallBytes = 1 << 20

// callBody is the body of a gRPC call. It passes the client's bytes on as they arrive, and keeps them until the answer begins,
// so that another attempt can send them again. It is safe for concurrent use.
type callBody struct {
	pipe  *pipedBody // an attempt can stop waiting for it, and the client's stream stays open
	share bufferShare

	mu      sync.Mutex
	kept    []byte
	dropped bool // kept lacks bytes, so the call cannot be repeated
}

// newAttempt returns a reader of the whole body. The previous one must be closed.
func (b *callBody) newAttempt() io.ReadCloser {
	b.mu.Lock()
	defer b.mu.Unlock()
	return &callAttempt{body: b, replay: b.kept}
}

func (b *callBody) keepBytes(p []byte) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch size := len(b.kept) + len(p); {
	case b.dropped:
	case size <= bufferSize, size <= maxKeptCallBytes && b.share.reserveBytes(int64(len(p))):
		b.kept = append(b.kept, p...)
	default:
		b.stopKeepingLocked()
	}
}

func (b *callBody) isKept() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return !b.dropped
}

func (b *callBody) stopKeeping() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.stopKeepingLocked()
}

func (b *callBody) stopKeepingLocked() {
	b.kept, b.dropped = nil, true
	b.share.releaseBytes()
}

// callAttempt reads a callBody for one attempt. Close may be called during Read.
type callAttempt struct {
	body    *callBody
	closing sync.Once
	closed  atomic.Bool

	reading sync.Mutex // held during a read; guards replay
	replay  []byte     // the bytes that earlier attempts have read, and this one has not
}

func (a *callAttempt) Read(p []byte) (int, error) {
	a.reading.Lock()
	defer a.reading.Unlock()
	if a.closed.Load() {
		return 0, http.ErrBodyReadAfterClose
	}
	if len(a.replay) > 0 {
		n := copy(p, a.replay)
		a.replay = a.replay[n:]
		return n, nil
	}

	a.replay = nil // frees the bytes, because a stream may last for days
	n, err := a.body.pipe.Read(p)
	a.body.keepBytes(p[:n])
	return n, err
}

// Close ends a pending read, because the Transport waits for that read when a copy ends the stream.
func (a *callAttempt) Close() error {
	a.closing.Do(func() {
		a.closed.Store(true)
		_ = a.body.pipe.SetReadDeadline(pastDeadline) // an error only means that the body has already ended
		a.reading.Lock()
		defer a.reading.Unlock()
		_ = a.body.pipe.SetReadDeadline(time.Time{})
	})
	return nil
}
