//go:build linux

package pauses

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// Timeouts for the helper process that pauses copies: one for it to start, and one for it to confirm that it has resumed
// them. Both are long enough for an overloaded machine.
const (
	helperStartTimeout  = 10 * time.Second
	helperAnswerTimeout = 2 * time.Second
)

// StartHelperFunc starts the helper process that pauses and resumes copies, with the socket as its standard input. The helper
// must be able to outlive the agent. There is no need to wait for the exec. The returned function kills a helper that does
// not answer.
type StartHelperFunc func(ctx context.Context, socket *os.File) (kill func(), err error)

// pauseViaHelperProcess pauses the requested processes through a helper process, until ctx ends. It invokes the callback once all
// of them are paused, and returns when they run again. The error is nil only if they stayed paused until ctx ended.
func pauseViaHelperProcess(ctx context.Context, start StartHelperFunc, req Request, onPaused func(workload.Pause)) error {
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("make a socket for its guard: %w", err)
	}
	_ = unix.SetNonblock(fds[0], true) // deadlines need a non-blocking socket; this cannot fail on a new one
	conn, theirs := os.NewFile(uintptr(fds[0]), "guard"), os.NewFile(uintptr(fds[1]), "agent")
	defer conn.Close()
	kill, err := start(ctx, theirs)
	theirs.Close()
	if err != nil {
		return fmt.Errorf("start its guard: %w", err)
	}

	for _, record := range req.Records {
		_ = os.WriteFile(record, nil, 0o600) // best effort: pause the copy even if the disk is too full for this marker file
		defer os.Remove(record)              //nolint:errcheck // it may not have been written
	}
	r, err := sendPauseRequest(ctx, conn, req, onPaused)
	if err == nil {
		return r.err()
	}

	// The helper process has died or hangs, so resume the paused processes directly.
	resume := func() {
		for _, part := range req.Parts {
			part.Resume()
		}
	}
	resume() // resume first: killing the helper may need a slow request to systemd
	kill()
	resume()
	return fmt.Errorf("its guard has ended or does not answer: %w", err)
}

// sendPauseRequest sends the pause request to the helper process, and returns the helper's final reply. It invokes the callback
// as soon as the helper reports that the processes are paused.
func sendPauseRequest(ctx context.Context, conn *os.File, req Request, onPaused func(workload.Pause)) (r reply, err error) {
	raw, err := conn.SyscallConn()
	if err != nil {
		return r, err
	}
	_ = conn.SetDeadline(time.Now().Add(helperStartTimeout + req.Limit))
	if err := json.NewEncoder(conn).Encode(req); err != nil {
		return r, err
	}

	// When ctx ends, close our sending side of the socket. The helper process takes that as the signal to resume the copies.
	defer context.AfterFunc(ctx, func() {
		_ = raw.Control(func(fd uintptr) { _ = unix.Shutdown(int(fd), unix.SHUT_WR) })
		_ = conn.SetDeadline(time.Now().Add(helperAnswerTimeout))
	})()

	replies := json.NewDecoder(conn)
	if err := replies.Decode(&r); err != nil || r.Err != "" {
		return r, err
	}
	late := time.AfterFunc(req.Limit+helperAnswerTimeout, func() { _ = conn.SetDeadline(time.Now()) })
	defer late.Stop()
	onPaused(r.toWorkloadPause())
	err = replies.Decode(&r)
	return r, err
}
