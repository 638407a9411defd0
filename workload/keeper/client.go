//go:build linux

package keeper

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/helperproc"
	"github.com/ganglion-mesh/ganglion/workload"
)

// Client speaks to the keeper behind a socket. The zero value is not usable; its
// methods may be called from any goroutine.
type Client struct {
	path string
}

// NewClient returns a client of the keeper that listens at path. It connects
// with each request.
func NewClient(path string) *Client { return &Client{path: path} }

// Listen makes the listening socket that a new keeper gets as its standard input. No other user may have access to its
// directory. The caller closes the file once the keeper has been started; the socket lives as long as the keeper.
func Listen(path string) (*os.File, error) {
	l, err := helperproc.Listen(path)
	if err != nil {
		return nil, err
	}
	defer l.Close()
	if err := os.Chmod(path, 0o600); err != nil {
		return nil, err
	}
	return l.File()
}

// StartError reports that the keeper's exec of the copy has failed.
type StartError struct {
	Errno syscall.Errno
	Msg   string
}

func (e *StartError) Error() string { return e.Msg }

func (e *StartError) Unwrap() error { return e.Errno }

// Start sends a new keeper process the program and the lease, and returns once the program's exec has succeeded. n is the
// number of this start of the copy.
func (c *Client) Start(ctx context.Context, p Program, lease workload.Lease, n int) (Status, error) {
	return c.roundTrip(ctx, request{Op: opStart, Program: &p, Lease: &lease, Start: n})
}

// Extend moves the deadline of the keeper's lease. The keeper refuses a deadline before the current one, a wrong fencing
// token, and a lease that has already expired.
func (c *Client) Extend(ctx context.Context, token uint64, deadline time.Duration) (Status, error) {
	return c.roundTrip(ctx, request{Op: opExtend, Token: token, Deadline: deadline})
}

// Stop asks the keeper to stop the copy for good: with a signal, and after the grace period by killing all its
// processes. Stop does not wait for the end; the keeper exits with its copy.
func (c *Client) Stop(ctx context.Context, sig syscall.Signal, grace time.Duration) (Status, error) {
	return c.roundTrip(ctx, request{Op: opStop, Signal: sig, Grace: grace})
}

// Signal signals the copy's first process.
func (c *Client) Signal(ctx context.Context, sig syscall.Signal) (Status, error) {
	return c.roundTrip(ctx, request{Op: opSignal, Signal: sig})
}

// Freeze sets whether the keeper process stops restarting the copy and leaves restarts to the agent. An operator's hard
// freeze of the mesh requires that.
func (c *Client) Freeze(ctx context.Context, hold bool) (Status, error) {
	return c.roundTrip(ctx, request{Op: opFreeze, Hold: hold})
}

// Status returns the keeper's status.
func (c *Client) Status(ctx context.Context) (Status, error) {
	return c.roundTrip(ctx, request{Op: opStatus})
}

// roundTrip sends one request to the keeper and reads the reply.
func (c *Client) roundTrip(ctx context.Context, req request) (Status, error) {
	conn, err := helperproc.Dial(ctx, c.path)
	if err != nil {
		return Status{}, fmt.Errorf("reach keeper: %w", err)
	}
	defer conn.Close()
	defer interruptOnCancel(ctx, conn)()

	req.Format = wireFormat
	if err := writeLine(conn, req); err != nil {
		return Status{}, fmt.Errorf("reach keeper: %w", errors.Join(ctx.Err(), err))
	}
	lines := newLineScanner(conn, maxReplyBytes)
	r, err := readReply(lines)
	if err != nil {
		return Status{}, fmt.Errorf("read keeper's reply: %w", errors.Join(ctx.Err(), err))
	}

	if r.Errno != 0 {
		return r.Status, &StartError{Errno: r.Errno, Msg: r.Err}
	}
	if r.Err != "" {
		return r.Status, errors.New(r.Err)
	}
	return r.Status, nil
}

func readReply(lines *bufio.Scanner) (r reply, err error) {
	if !lines.Scan() {
		if err = lines.Err(); err == nil {
			err = errors.New("the keeper has ended")
		}
		return r, err
	}
	return r, json.Unmarshal(lines.Bytes(), &r)
}

// Watch is a connection on which a keeper sends its status. It is used by one
// goroutine.
type Watch struct {
	conn  net.Conn
	lines *bufio.Scanner
	first Status
}

// Watch connects, and returns after the keeper's first status. From then on the
// keeper sends each change and its final status, even before the caller reads. The
// caller closes the watch.
func (c *Client) Watch(ctx context.Context) (*Watch, error) {
	conn, err := helperproc.Dial(ctx, c.path)
	if err != nil {
		return nil, fmt.Errorf("watch keeper: %w", err)
	}
	w := &Watch{conn: conn, lines: newLineScanner(conn, maxReplyBytes)}
	inTime := interruptOnCancel(ctx, conn)
	err = writeLine(conn, request{Format: wireFormat, Op: opWatch})
	if err == nil {
		w.first, err = w.next()
	}

	if !inTime() {
		err = errors.Join(ctx.Err(), err)
	}
	if err != nil {
		conn.Close()
		return nil, fmt.Errorf("watch keeper: %w", err)
	}
	_ = conn.SetDeadline(time.Time{})
	return w, nil
}

// interruptOnCancel makes reads and writes on conn fail when ctx ends. The returned stop function disarms this, and reports
// whether it was called before ctx ended.
func interruptOnCancel(ctx context.Context, conn net.Conn) (stop func() bool) {
	return context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })
}

// Begin opens a watch and then calls Start, so that no exit of the copy can be missed. It calls the lease function only
// after the keeper has answered, because the keeper's startup takes time on a busy host and the lease may be renewed
// meanwhile. The caller closes the watch; it is nil if Begin fails.
func (c *Client) Begin(ctx context.Context, p Program, lease func() workload.Lease, n int) (*Watch, Status, error) {
	w, err := c.Watch(ctx)
	if err != nil {
		return nil, Status{}, err
	}
	st, err := c.Start(ctx, p, lease(), n)
	if err != nil {
		w.Close()
		return nil, st, err
	}
	return w, st, nil
}

// First returns the keeper's status when the watch began.
func (w *Watch) First() Status { return w.first }

// Close ends the watch.
func (w *Watch) Close() { w.conn.Close() }

// Follow calls f with the keeper's status when the watch began and after each
// change, until the keeper ends, the connection breaks or ctx ends. A slow f may
// miss intermediate states. If f returns true, the agent takes over the restart
// that the keeper is delaying.
func (w *Watch) Follow(ctx context.Context, f func(Status) (take bool)) error {
	defer interruptOnCancel(ctx, w.conn)()
	for st := w.first; ; {
		if f(st) {
			if err := writeLine(w.conn, request{Format: wireFormat, Op: opTake, Start: st.Start}); err != nil {
				return fmt.Errorf("watch keeper: %w", err)
			}
		}
		var err error
		if st, err = w.next(); err != nil {
			return fmt.Errorf("watch keeper: %w", errors.Join(ctx.Err(), err))
		}
	}
}

func (w *Watch) next() (Status, error) {
	r, err := readReply(w.lines)
	return r.Status, err
}
