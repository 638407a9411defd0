//go:build linux

package restic

import (
	"context"
	"errors"
	"fmt"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

// lockExpiry is the age at which restic considers a lock stale. A running restic renews its lock every 5 minutes.
const lockExpiry = 30 * time.Minute

// RetryWhileLocked retries every lockPoll, for at most lockWait.
const (
	lockPoll = 10 * time.Second
	lockWait = 2 * time.Minute
)

// Locked reports whether err is of KindLocked.
func Locked(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && e.Kind == KindLocked
}

// RetryWhileLocked calls work. If a user has requested the work, it retries for a while as long as another restic locks the
// repository. restic itself has --retry-lock only from 0.16 on.
func RetryWhileLocked(ctx context.Context, userInitiated bool, work func() error) error {
	for end := time.Now().Add(lockWait); ; {
		if err := work(); !userInitiated || !Locked(err) || !time.Now().Before(end) || !sleep.For(ctx, lockPoll) {
			return err
		}
	}
}

// removeExpiredLocks removes the expired locks.
func (r Repository) removeExpiredLocks(ctx context.Context, urgent bool) *Error {
	return r.runWithWatchdog(ctx, command{args: []string{"unlock"}, urgent: urgent, unlocks: true})
}

// makeAllPidsSeemAlive keeps `restic unlock` from removing locks that have not expired. It installs a seccomp filter under
// which every check whether a pid exists succeeds. Child processes inherit the filter. It cannot be removed, so the calling
// thread must be discarded afterwards.
//
// By default, restic also treats a lock as stale if it has this hostname and sending SIGHUP to its pid fails. That is
// unsafe: cloned machines share a hostname, and after a reboot the signal could hit an unrelated process. Giving restic a
// different hostname is not an option, because that needs root and the agent's systemd unit forbids it.
func makeAllPidsSeemAlive() error {
	const (
		load, equal, above, answer = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, unix.BPF_JMP | unix.BPF_JEQ, unix.BPF_JMP | unix.BPF_JGT, unix.BPF_RET
		number, secondArgument     = 0, 24 // offsets of the system call's number and second argument in struct seccomp_data
	)
	filter := []unix.SockFilter{
		{Code: load, K: number},
		{Code: equal, K: unix.SYS_PIDFD_OPEN, Jf: 1},
		{Code: answer, K: unix.SECCOMP_RET_ERRNO | uint32(unix.ENOSYS)}, // Go then falls back to kill(2)
		{Code: equal, K: unix.SYS_KILL, Jf: 3},
		{Code: load, K: secondArgument},
		{Code: above, K: uint32(unix.SIGHUP), Jt: 1},
		{Code: answer, K: unix.SECCOMP_RET_ERRNO}, // kill with SIGHUP or signal 0: report success, and send nothing
		{Code: answer, K: unix.SECCOMP_RET_ALLOW},
	}

	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return fmt.Errorf("set no_new_privs: %w", err)
	}
	program := &unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	if _, _, errno := unix.Syscall(unix.SYS_PRCTL, unix.PR_SET_SECCOMP, unix.SECCOMP_MODE_FILTER, uintptr(unsafe.Pointer(program))); errno != 0 {
		return fmt.Errorf("load a seccomp filter: %w", errno)
	}
	return nil
}
