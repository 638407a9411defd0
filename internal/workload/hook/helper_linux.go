package hook

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"time"
)

// This file lets a helper process run a command for the agent, so that the command does not inherit the agent's sandbox.
// The agent sends one Command over a socket, and the helper answers with one Result, both as JSON. During an upgrade the
// two can be of different releases, so fields are only added.

// HelperCommand is the argument with which the agent's program calls RunHelper.
const HelperCommand = "hook-runner"

// helperStopTimeout is how long Delegate waits for the helper to kill a command that was cancelled.
const helperStopTimeout = 5 * time.Second

// Delegate runs a command as Execute does, but in a helper process. startHelper must start a process that passes the socket
// to RunHelper. The command runs at most once, even if several helpers get the socket. Its timeout begins when the helper
// starts it. It is killed when ctx or this process ends.
func Delegate(ctx context.Context, c Command, startHelper func(socket *os.File) error) Result {
	conn, helperEnd, err := newSocketPair()
	if err != nil {
		return Result{Cause: "make a socket for the command: " + err.Error()}
	}
	defer conn.Close()
	err = startHelper(helperEnd)
	helperEnd.Close()
	if err == nil {
		err = context.Cause(ctx)
	}
	if err != nil {
		return Result{Cause: err.Error()}
	}

	defer context.AfterFunc(ctx, func() {
		_ = conn.CloseWrite() // if this fails, the helper has ended
		_ = conn.SetDeadline(time.Now().Add(helperStopTimeout))
	})()
	var result Result
	if err = json.NewEncoder(conn).Encode(c); err == nil {
		err = json.NewDecoder(conn).Decode(&result)
	}

	switch {
	case err == nil:
		return result
	case errors.Is(err, syscall.EPIPE), errors.Is(err, syscall.ECONNRESET): // the socket was closed with the command unread
		return Result{Cause: "the helper process of the command did not start; see the host's journal"}
	}
	return Result{Started: true, Cause: "the helper process of the command ended without a result"}
}

func newSocketPair() (*net.UnixConn, *os.File, error) {
	fds, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, nil, err
	}
	own, other := os.NewFile(uintptr(fds[0]), "agent"), os.NewFile(uintptr(fds[1]), "helper")
	defer own.Close()
	conn, err := net.FileConn(own)
	if err != nil {
		other.Close()
		return nil, nil, err
	}
	return conn.(*net.UnixConn), other, nil
}

// RunHelper runs the command that Delegate sends over the socket, and sends its result back. It kills the command when the
// other side closes the socket. A failure of the command is no error.
func RunHelper(socket *os.File) error {
	conn, err := net.FileConn(socket)
	if err != nil {
		return fmt.Errorf("%s is started by the agent, with a socket as its input: %w", HelperCommand, err)
	}
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer conn.Close()

	var c Command
	if err := json.NewDecoder(conn).Decode(&c); errors.Is(err, io.EOF) {
		return nil // the agent has withdrawn the command
	} else if err != nil {
		return fmt.Errorf("read the command: %w", err)
	}

	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	watcher.Go(func() {
		_, _ = io.Copy(io.Discard, conn)
		cancel()
	})
	_ = json.NewEncoder(conn).Encode(Execute(ctx, c)) // fails only if the agent has ended
	return nil
}
