//go:build linux

package restic

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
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

// lock holds the fields that this package reads from a lock of a repository.
type lock struct {
	Time     time.Time // when the lock was taken or last renewed
	Hostname string
	PID      int
}

// readLocks returns the locks of the repository. complete is false if one could not be read, as when its owner has just
// removed it.
func (r Repository) readLocks(ctx context.Context, urgent bool) (locks []lock, complete bool, _ *Error) {
	var ids []string
	err := r.runWithWatchdog(ctx, command{args: []string{"list", "locks", "--no-lock"}, urgent: urgent, line: func(line []byte) {
		if snapshotID().Match(line) {
			ids = append(ids, string(line))
		}
	}})
	if err != nil {
		return nil, false, err
	}

	for _, id := range ids {
		var l lock
		var content bytes.Buffer
		cat := command{args: []string{"cat", "lock", id, "--no-lock", "--quiet"}, urgent: urgent, raw: &content, longestWait: maxProbeRetryWait}
		if r.runWithWatchdog(ctx, cat) == nil && json.Unmarshal(content.Bytes(), &l) == nil {
			locks = append(locks, l)
		}
	}
	return locks, len(locks) == len(ids), nil
}

// removeStaleLocks removes the locks that have expired, and those of this host's killed runs. It reports whether it has
// found any.
func (r Repository) removeStaleLocks(ctx context.Context, urgent bool) (found bool, _ *Error) {
	killed := r.ownKilledRuns()
	locks, complete, err := r.readLocks(ctx, urgent)
	if err != nil {
		return false, err
	}

	unlock := command{args: []string{"unlock"}, urgent: urgent, unlocks: true}
	for _, run := range killed {
		if run.ownsLocks(locks) && !mayBeAlive(run.PID) { // a new process may have got the pid while the locks were read
			unlock.deadPids = append(unlock.deadPids, run.PID)
		}
	}
	expired := slices.ContainsFunc(locks, func(l lock) bool { return time.Since(l.Time) > lockExpiry })
	if found = expired || len(unlock.deadPids) > 0; found {
		err = r.runWithWatchdog(ctx, unlock)
	}

	for _, run := range killed {
		if err == nil && complete && !mayBeAlive(run.PID) {
			_ = os.Remove(runRecordPath(r.CacheDir, run.PID)) // a record that remains expires
		}
	}
	return found, err
}

// makeOtherPidsSeemAlive limits `restic unlock` to the expired locks and those of the given pids. It installs a seccomp
// filter under which every check whether another pid exists succeeds. Child processes inherit the filter. It cannot be
// removed, so the calling thread must be discarded afterwards.
//
// By default, restic also treats a lock as stale if it has this hostname and sending SIGHUP to its pid fails. That is
// unsafe: cloned machines share a hostname, and after a reboot the signal could hit an unrelated process. Giving restic a
// different hostname is not an option, because that needs root and the agent's systemd unit forbids it.
func makeOtherPidsSeemAlive(deadPids []int) error {
	const (
		load, equal, above, answer            = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, unix.BPF_JMP | unix.BPF_JEQ, unix.BPF_JMP | unix.BPF_JGT, unix.BPF_RET
		number, firstArgument, secondArgument = 0, 16, 24 // offsets of the system call's number and arguments in struct seccomp_data
	)
	filter := []unix.SockFilter{
		{Code: load, K: number},
		{Code: equal, K: unix.SYS_PIDFD_OPEN, Jf: 1},
		{Code: answer, K: unix.SECCOMP_RET_ERRNO | uint32(unix.ENOSYS)}, // Go then falls back to kill(2)
		{Code: equal, K: unix.SYS_KILL, Jf: 2},
		{Code: load, K: secondArgument},
		{Code: above, K: uint32(unix.SIGHUP), Jf: 1},
		{Code: answer, K: unix.SECCOMP_RET_ALLOW},
		{Code: load, K: firstArgument}, // from here on, the call is kill with SIGHUP or signal 0, and sends nothing
	}
	for _, pid := range deadPids {
		filter = append(filter,
			unix.SockFilter{Code: equal, K: uint32(pid), Jf: 1}, //nolint:gosec // a pid is positive, and has at most 22 bits
			unix.SockFilter{Code: answer, K: unix.SECCOMP_RET_ERRNO | uint32(unix.ESRCH)})
	}
	filter = append(filter, unix.SockFilter{Code: answer, K: unix.SECCOMP_RET_ERRNO}) // report success

	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return fmt.Errorf("set no_new_privs: %w", err)
	}
	program := &unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]} //nolint:gosec // a host has few killed runs
	if _, _, errno := unix.Syscall(unix.SYS_PRCTL, unix.PR_SET_SECCOMP, unix.SECCOMP_MODE_FILTER, uintptr(unsafe.Pointer(program))); errno != 0 {
		return fmt.Errorf("load a seccomp filter: %w", errno)
	}
	return nil
}
