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
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// Client sends requests over a Unix socket to a lease keeper: the process that supervises a singleton copy and stops it when
// its lease expires. Create one with NewClient. It is safe for concurrent use.
type Client struct {
	path string
}

// NewClient returns a client for the lease keeper process that listens on the given socket. Each request opens a new
// connection.
func NewClient(socketPath string) *Client { return &Client{path: socketPath} }

// Listen creates the control socket for a new lease keeper process, to be passed to that process as standard input. The
// socket's directory must be inaccessible to other users. The caller closes the returned file once the process has started;
// the socket stays open until the process exits.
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

// StartError means that the lease keeper process failed to exec the copy's program.
type StartError struct {
	Errno syscall.Errno
	Msg   string
}

func (e *StartError) Error() string { return e.Msg }

func (e *StartError) Unwrap() error { return e.Errno }

// Start asks a newly launched lease keeper process to run the program for as long as the lease is valid. It returns once the
// exec has succeeded. The start number counts how often the copy has been started, including this time.
func (c *Client) Start(ctx context.Context, p Program, lease workload.Lease, startNumber int) (Status, error) {
	return c.roundTrip(ctx, request{Op: opStart, Program: &p, Lease: &lease, Start: startNumber})
}

// Extend passes a renewed lease deadline to the process that supervises the copy. It fails if the new deadline is earlier
// than the current one, if the fencing token is wrong, or if the lease has already expired.
func (c *Client) Extend(ctx context.Context, fencingToken uint64, leaseDeadline time.Duration) (Status, error) {
	return c.roundTrip(ctx, request{Op: opExtend, Token: fencingToken, Deadline: leaseDeadline})
}

// Stop requests a permanent stop of the copy, and does not wait for it. The copy gets the signal, and all its processes are
// killed after the grace period. The lease keeper process that supervises the copy then exits too.
func (c *Client) Stop(ctx context.Context, sig syscall.Signal, grace time.Duration) (Status, error) {
	return c.roundTrip(ctx, request{Op: opStop, Signal: sig, Grace: grace})
}

// Signal signals the copy's first process.
func (c *Client) Signal(ctx context.Context, sig syscall.Signal) (Status, error) {
	return c.roundTrip(ctx, request{Op: opSignal, Signal: sig})
}

// SuspendRestarts suspends (true) or resumes (false) automatic restarts of the copy by its lease keeper process. While they are
// suspended, only the agent can restart the copy. This is needed when an operator stops all automatic actions with a hard
// freeze.
func (c *Client) SuspendRestarts(ctx context.Context, suspend bool) (Status, error) {
	return c.roundTrip(ctx, request{Op: opFreeze, Hold: suspend})
}

// Status asks the lease keeper process for the current state of the copy and its lease.
func (c *Client) Status(ctx context.Context) (Status, error) {
	return c.roundTrip(ctx, request{Op: opStatus})
}

// roundTrip opens a connection, sends one request and reads the reply.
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

// Watch is a stream of status updates from a lease keeper process. It is not safe for concurrent use.
type Watch struct {
	conn  net.Conn
	lines *bufio.Scanner
	first Status
}

// Watch subscribes to status updates from the lease keeper process, and returns once the current status has arrived. Later
// changes and the final status queue up in the socket until the caller reads them. The caller must close the watch.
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

// WatchAndStartCopy subscribes to status updates and then starts the copy, so that no exit can be missed. It fetches the lease from the
// callback at the last moment, because connecting can be slow on a busy host and the lease may be renewed meanwhile. The
// caller must close the returned watch, which is nil on error.
func (c *Client) WatchAndStartCopy(ctx context.Context, p Program, currentLease func() workload.Lease, startNumber int) (*Watch, Status, error) {
	w, err := c.Watch(ctx)
	if err != nil {
		return nil, Status{}, err
	}
	st, err := c.Start(ctx, p, currentLease(), startNumber)
	if err != nil {
		w.Close()
		return nil, st, err
	}
	return w, st, nil
}

// InitialStatus returns the status that was received when the watch was opened.
func (w *Watch) InitialStatus() Status { return w.first }

// Close ends the watch.
func (w *Watch) Close() { w.conn.Close() }

// Follow passes the initial status and each later change to the callback. A slow callback may miss intermediate states. If
// the callback returns true, the lease keeper process cancels its pending restart of the copy, so that the agent can do the
// restart instead. Follow returns when the connection closes or ctx ends.
func (w *Watch) Follow(ctx context.Context, onStatus func(Status) (agentWillRestart bool)) error {
	defer interruptOnCancel(ctx, w.conn)()
	for st := w.first; ; {
		if onStatus(st) {
			if err := writeLine(w.conn, request{Format: wireFormat, Op: opCancelRestart, Start: st.Start}); err != nil {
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
