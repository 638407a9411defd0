package hook

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"syscall"
	"time"
)

// This file is the agent's side of the protocol that DESIGN.md describes; helper_linux.go is the other side.

const (
	// answerTimeout is how long a helper may take to accept a command, and to report one whose timeout has passed.
	answerTimeout = 30 * time.Second
	// cancelTimeout is how long Run waits for the helper to kill a command that was cancelled.
	cancelTimeout = 5 * time.Second
	// maxOffers is how many helpers are offered one command. A helper may end just as a command arrives.
	maxOffers = 3
)

// StartHelper starts a process that passes the socket to RunHelper. kill ends that process and all that it has started.
type StartHelper func(ctx context.Context, socket *os.File) (kill func(), err error)

// Runner runs commands in one helper process, so that they do not inherit the sandbox of this process. It starts the
// helper at the first command, and another one whenever the helper has ended. It is safe for concurrent use.
type Runner struct {
	start         StartHelper
	answerTimeout time.Duration

	current chan *helperConn // cap 1: holds the helper, or nil for none; empty while a goroutine uses it
}

// helperConn is the connection to one helper process.
type helperConn struct {
	control *net.UnixConn
	kill    func()
}

// NewRunner returns a Runner. It starts nothing.
func NewRunner(start StartHelper) *Runner {
	r := &Runner{start: start, answerTimeout: answerTimeout, current: make(chan *helperConn, 1)}
	r.current <- nil
	return r
}

// Close makes the helper exit once its commands have ended.
func (r *Runner) Close() {
	if h := <-r.current; h != nil {
		h.control.Close()
	}
	r.current <- nil
}

// Run runs a command as Execute does, at most once. Its timeout begins when the helper starts it. It is killed when ctx or
// this process ends.
func (r *Runner) Run(ctx context.Context, c Command) Result {
	conn, err := r.connectToHelper(ctx)
	if err != nil {
		return Result{Cause: err.Error()}
	}
	defer conn.Close()

	_ = conn.SetDeadline(time.Now().Add(c.Timeout + r.answerTimeout)) // fails only for a closed socket
	var result Result
	if err = json.NewEncoder(conn).Encode(c); err == nil {
		defer context.AfterFunc(ctx, func() {
			_ = conn.CloseWrite() // if this fails, the helper has ended
			_ = conn.SetDeadline(time.Now().Add(cancelTimeout))
		})()
		err = json.NewDecoder(conn).Decode(&result)
	}

	switch {
	case err == nil:
		return result
	case errors.Is(err, os.ErrDeadlineExceeded):
		return Result{Started: true, Cause: "the helper process of the command gave no result in time"}
	}
	return Result{Started: true, Cause: "the helper process of the command ended without a result"}
}

// connectToHelper returns a socket on which a helper waits for one command.
func (r *Runner) connectToHelper(ctx context.Context) (*net.UnixConn, error) {
	for range maxOffers {
		conn, h, err := r.offerSocket(ctx)
		if err != nil {
			return nil, err
		}

		_ = conn.SetDeadline(time.Now().Add(r.answerTimeout))
		stop := context.AfterFunc(ctx, func() { conn.Close() })
		_, err = io.ReadFull(conn, make([]byte, len(accepted)))
		if !stop() {
			return nil, context.Cause(ctx)
		}
		if err == nil {
			return conn, nil
		}

		conn.Close()
		r.forgetHelper(h)
		if errors.Is(err, os.ErrDeadlineExceeded) {
			h.kill()
			return nil, errors.New("the helper process of the command did not answer, and was killed")
		}
	}
	return nil, errors.New("the helper process of the command did not start; see the host's journal")
}

// offerSocket sends one end of a new socket to the helper, which it starts if there is none. If the helper does not get
// its end, the returned end reads EOF.
func (r *Runner) offerSocket(ctx context.Context) (_ *net.UnixConn, h *helperConn, err error) {
	select {
	case h = <-r.current:
		defer func() { r.current <- h }()
	case <-ctx.Done():
		return nil, nil, context.Cause(ctx)
	}
	if h == nil {
		if h, err = r.startHelper(ctx); err != nil {
			return nil, nil, err
		}
	}

	conn, helperEnd, err := newSocketPair(syscall.SOCK_STREAM)
	if err != nil {
		return nil, h, err
	}
	defer helperEnd.Close()
	_ = h.control.SetWriteDeadline(time.Now().Add(r.answerTimeout))
	_, _, _ = h.control.WriteMsgUnix([]byte{0}, syscall.UnixRights(int(helperEnd.Fd())), nil)
	return conn, h, nil
}

func (r *Runner) startHelper(ctx context.Context) (*helperConn, error) {
	control, helperEnd, err := newSocketPair(syscall.SOCK_SEQPACKET)
	if err != nil {
		return nil, err
	}
	defer helperEnd.Close()

	kill, err := r.start(ctx, helperEnd)
	if err != nil {
		control.Close()
		return nil, err
	}
	return &helperConn{control: control, kill: kill}, nil
}

// forgetHelper closes the connection to a helper, so that the next command starts another helper.
func (r *Runner) forgetHelper(h *helperConn) {
	h.control.Close()
	current := <-r.current
	if current == h {
		current = nil
	}
	r.current <- current
}

func newSocketPair(kind int) (*net.UnixConn, *os.File, error) {
	fds, err := syscall.Socketpair(syscall.AF_UNIX, kind|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, nil, fmt.Errorf("make a socket for the command: %w", err)
	}
	own, other := os.NewFile(uintptr(fds[0]), "agent"), os.NewFile(uintptr(fds[1]), "helper")
	defer own.Close()
	conn, err := net.FileConn(own)
	if err != nil {
		other.Close()
		return nil, nil, fmt.Errorf("make a socket for the command: %w", err)
	}
	return conn.(*net.UnixConn), other, nil
}
