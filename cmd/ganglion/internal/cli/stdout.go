package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/signal"
	"sync"
	"syscall"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"
)

// checkedOutput is standard output. It keeps the first write error, so that no command has to check its writes.
type checkedOutput struct {
	to     io.Writer
	failed chan struct{} // closed at the first error

	once sync.Once
	err  error // set before failed is closed
}

func newCheckedOutput(to io.Writer) *checkedOutput {
	return &checkedOutput{to: to, failed: make(chan struct{})}
}

func (o *checkedOutput) Write(b []byte) (int, error) {
	n, err := o.to.Write(b)
	if err != nil {
		o.once.Do(func() {
			o.err = err
			close(o.failed)
		})
	}
	return n, err
}

// unchecked returns the writer behind an output, which may be a file.
func unchecked(out io.Writer) io.Writer {
	if checked, ok := out.(*checkedOutput); ok {
		return checked.to
	}
	return out
}

// writeError returns the first write error, or nil.
func (o *checkedOutput) writeError() error {
	select {
	case <-o.failed:
		return o.err
	default:
		return nil
	}
}

func (o *checkedOutput) hasLostItsReader() bool { return errors.Is(o.writeError(), syscall.EPIPE) }

// withWriteError returns the result of a command that has ended with err. A write error replaces a result that is no
// failure, unless only the reader has gone.
func (o *checkedOutput) withWriteError(err error) error {
	cause := o.writeError()
	if cause == nil || o.hasLostItsReader() || err != nil && !errors.Is(err, errChanges) {
		return err
	}

	if pathErr, ok := errors.AsType[*fs.PathError](cause); ok {
		cause = pathErr.Err
	}
	return fmt.Errorf("write standard output: %w; the command has run, but its output is incomplete", cause)
}

// endFollowersWithTheirReader makes each command with --follow end when its output fails, or has no reader left. Such a
// command may have nothing to write for hours, so it cannot wait for a write to fail.
func endFollowersWithTheirReader(cmd *cobra.Command, out *checkedOutput) {
	for _, sub := range cmd.Commands() {
		endFollowersWithTheirReader(sub, out)
	}
	run, follow := cmd.RunE, cmd.Flags().Lookup("follow")
	if follow == nil {
		return
	}

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if follow.Value.String() != "true" {
			return run(cmd, args)
		}
		var watching sync.WaitGroup
		defer watching.Wait()
		ctx, cancel := context.WithCancel(cmd.Context())
		defer cancel()

		watching.Go(func() {
			if f, ok := out.to.(*os.File); ok && awaitClosedPipe(ctx, f) {
				cancel()
			}
		})
		watching.Go(func() {
			select {
			case <-out.failed:
				cancel()
			case <-ctx.Done():
			}
		})

		// Without this, a write that comes before the watch has seen the closed pipe would kill the process.
		brokenPipe := make(chan os.Signal, 1)
		signal.Notify(brokenPipe, syscall.SIGPIPE)
		defer signal.Stop(brokenPipe)

		cmd.SetContext(ctx)
		if err := run(cmd, args); !out.hasLostItsReader() {
			return err
		}
		return nil
	}
}

// awaitClosedPipe blocks until the reader of a pipe or socket has closed it, and returns true. It returns false when ctx
// ends first, or if f is another kind of file.
func awaitClosedPipe(ctx context.Context, f *os.File) (closed bool) {
	info, err := f.Stat()
	if err != nil || info.Mode()&(fs.ModeNamedPipe|fs.ModeSocket) == 0 {
		return false
	}
	woken, wake, err := os.Pipe()
	if err != nil {
		return false
	}
	defer woken.Close()
	defer wake.Close()
	defer context.AfterFunc(ctx, func() { wake.Close() })()

	// The kernel reports a missing reader without being asked for any event.
	files := []unix.PollFd{{Fd: int32(f.Fd())}, {Fd: int32(woken.Fd()), Events: unix.POLLIN}}
	for {
		if _, err := unix.Poll(files, -1); !errors.Is(err, unix.EINTR) {
			return err == nil && files[0].Revents&(unix.POLLERR|unix.POLLHUP) != 0
		}
	}
}
