package cli

import (
	"context"
	"errors"
	"io"
	"os"
	"time"
)

// errInterrupted ends a command that received a signal.
var errInterrupted = errors.New("interrupted")

// cleanupTime is how long a command may go on after a signal.
const cleanupTime = 3 * time.Second

// exitAfterSignal ends the process cleanupTime after ctx, unless stop is called first. That ends the system calls that no context
// can end, such as a read of a FIFO, or a write to a full pipe. It prints nothing, because standard error may be that pipe.
func (c *cli) exitAfterSignal(ctx context.Context) (stop func() bool) {
	return context.AfterFunc(ctx, func() {
		time.AfterFunc(cleanupTime, func() {
			if !c.ownsProcesses.Load() {
				os.Exit(exitFailed)
			}
		})
	})
}

// stdin returns standard input as a reader that fails with errInterrupted at a signal.
func (c *cli) stdin() io.Reader { return interruptibleReader{c.in, c.interrupted} }

type interruptibleReader struct {
	from        io.Reader
	interrupted <-chan struct{}
}

func (r interruptibleReader) Read(into []byte) (int, error) {
	var n int
	buf, done := make([]byte, min(len(into), 256<<10)), make(chan error, 1)
	go func() { // after a signal this goroutine is abandoned with its buffer, because the process exits
		var err error
		n, err = r.from.Read(buf)
		done <- err
	}()

	select {
	case err := <-done:
		return copy(into, buf[:n]), err
	case <-r.interrupted:
		return 0, errInterrupted
	}
}
