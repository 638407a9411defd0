//go:build linux

package pauses

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/workload"
)

// Timeouts for a guard process to start, and to answer once its pause is over. They are long enough for an overloaded machine.
const (
	guardStartTimeout  = 10 * time.Second
	guardAnswerTimeout = 2 * time.Second
)

// StartGuard starts the guard, the helper process that carries out a pause, with socket as its standard input. The guard
// must outlive the agent. StartGuard need not wait for the exec. kill ends a guard that does not answer.
type StartGuard func(ctx context.Context, socket *os.File) (kill func(), err error)

// pauseWithGuard has a guard process pause the task's processes until ctx ends, and calls begun once all have stopped.
// It returns when they run again. The error is nil if the pause has held until the end of ctx.
func pauseWithGuard(ctx context.Context, start StartGuard, task Task, begun func(workload.Pause)) error {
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

	for _, record := range task.Records {
		_ = os.WriteFile(record, nil, 0o600) // a full disk must not prevent the pause
		defer os.Remove(record)              //nolint:errcheck // it may not have been written
	}
	r, err := talkToGuard(ctx, conn, task, begun)
	if err == nil {
		return r.err()
	}

	// The guard has failed, so resume the processes from here.
	resume := func() {
		for _, part := range task.Parts {
			part.Resume()
		}
	}
	resume() // resume first, because killing the guard may have to wait for PID 1
	kill()
	resume()
	return fmt.Errorf("its guard has ended or does not answer: %w", err)
}

// talkToGuard sends the task to the guard, calls begun when the pause has begun, and returns the guard's last reply.
func talkToGuard(ctx context.Context, conn *os.File, task Task, begun func(workload.Pause)) (r reply, err error) {
	raw, err := conn.SyscallConn()
	if err != nil {
		return r, err
	}
	_ = conn.SetDeadline(time.Now().Add(guardStartTimeout + task.Limit))
	if err := json.NewEncoder(conn).Encode(task); err != nil {
		return r, err
	}

	// Closing the sending side tells the guard to end the pause.
	defer context.AfterFunc(ctx, func() {
		_ = raw.Control(func(fd uintptr) { _ = unix.Shutdown(int(fd), unix.SHUT_WR) })
		_ = conn.SetDeadline(time.Now().Add(guardAnswerTimeout))
	})()

	replies := json.NewDecoder(conn)
	if err := replies.Decode(&r); err != nil || r.Err != "" {
		return r, err
	}
	late := time.AfterFunc(task.Limit+guardAnswerTimeout, func() { _ = conn.SetDeadline(time.Now()) })
	defer late.Stop()
	begun(r.pause())
	err = replies.Decode(&r)
	return r, err
}
