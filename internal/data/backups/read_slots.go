package backups

import (
	"context"
	"io"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

// maxClientPause is how long a client may accept no data before a waiting request takes its slot.
const maxClientPause = 30 * time.Second

// readSlots limits the concurrent reads of files from backups. A read goes at the pace of its client, so a client that has
// paused keeps its slot only while no other request waits.
type readSlots struct {
	taken  chan struct{} // semaphore
	wanted chan struct{} // unbuffered; a waiting request sends, and the read of a paused client receives
}

func newReadSlots(n int) readSlots {
	return readSlots{taken: make(chan struct{}, n), wanted: make(chan struct{})}
}

// tryAcquire takes a slot if one is free, and reports whether it did.
func (s readSlots) tryAcquire() bool {
	select {
	case s.taken <- struct{}{}:
		return true
	default:
		return false
	}
}

// acquire waits for a slot. Meanwhile it ends the reads of paused clients.
func (s readSlots) acquire(ctx context.Context) error {
	for {
		select {
		case s.taken <- struct{}{}:
			return nil
		case s.wanted <- struct{}{}:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// streamAndRelease copies the output of read to client. The caller must hold a slot, which is released as soon as read
// returns, even while a write to the client is blocked.
func (s readSlots) streamAndRelease(ctx context.Context, client io.Writer, read func(context.Context, io.Writer) error) error {
	ctx, cancel := context.WithCancel(ctx)
	output, w := io.Pipe()
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		w.CloseWithError(read(ctx, w))
		<-s.taken
	}()

	_, err := io.Copy(pauseWatcher{client: client, wanted: s.wanted, yield: func() {
		w.CloseWithError(api.Errorf(api.CodeRejected,
			"read a backup: this command took no data for %v while another was waiting; repeat the command", maxClientPause))
		cancel()
	}}, output)
	cancel()
	output.Close()
	<-ended
	return err
}

// pauseWatcher writes to a client. It calls yield if one write has taken maxClientPause and another request waits.
type pauseWatcher struct {
	client io.Writer
	wanted <-chan struct{}
	yield  func()
}

func (p pauseWatcher) Write(data []byte) (int, error) {
	written := make(chan struct{})
	defer close(written)
	defer time.AfterFunc(maxClientPause, func() {
		select {
		case <-p.wanted:
			p.yield()
		case <-written:
		}
	}).Stop()
	return p.client.Write(data)
}
