package priority

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// nice is the nice value of the highest priority that is not real-time.
	nice = -20

	// timeSlice is the scheduler's time slice for each thread, on Linux 6.12 and later. Restarting a copy involves several
	// threads, and with the default slice a busy host often preempts them before the restart is done.
	timeSlice = 3 * time.Millisecond

	// timerSlack is how late the kernel may fire each thread's timers. Most of an idle agent's cost is wake-ups, mainly from
	// 20 µs sleeps in which the Go runtime waits for its own threads. With the kernel's default slack of 50 µs there are 1.5
	// times as many context switches, and the handling of a copy's exit is delayed more often. The agent needs no timer
	// finer than milliseconds.
	timerSlack = time.Millisecond
)

// Raise gives every thread of this process nice value -20 and a long time slice. New threads inherit both, but the processes
// of apps do not (see program.ConfineThread). It needs CAP_SYS_NICE.
func Raise() error {
	if err := eachThread(raiseThreadPriority); err != nil {
		return err
	}
	// With autogroup scheduling, sessions compete by a nice value of their own, so set that too. Do so only if this process
	// is the session leader.
	if sid, _ := unix.Getsid(0); sid != os.Getpid() {
		return nil
	}
	if err := os.WriteFile("/proc/self/autogroup", []byte(strconv.Itoa(nice)), 0); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

func raiseThreadPriority(tid int) error {
	if err := unix.Setpriority(unix.PRIO_PROCESS, tid, nice); err != nil {
		return err
	}
	if attr, err := unix.SchedGetAttr(tid, 0); err == nil && attr.Policy == unix.SCHED_NORMAL {
		attr.Runtime = uint64(timeSlice)
		_ = unix.SchedSetAttr(tid, attr, 0) // best effort: a container's seccomp filter may refuse the call
	}
	return nil
}

// RelaxTimers sets the timer slack of every thread of this process to a millisecond. New threads inherit it, but the
// processes of apps do not. It needs CAP_SYS_NICE.
func RelaxTimers() error {
	value := []byte(strconv.FormatInt(timerSlack.Nanoseconds(), 10))
	return eachThread(func(tid int) error {
		return os.WriteFile(fmt.Sprintf("/proc/%d/timerslack_ns", tid), value, 0)
	})
}

// eachThread calls f with every thread of this process. It returns the first error about a thread
// that still exists.
func eachThread(f func(tid int) error) error {
	tasks, err := os.ReadDir("/proc/self/task")
	for _, t := range tasks {
		tid, _ := strconv.Atoi(t.Name())
		if e := f(tid); err == nil && !errors.Is(e, fs.ErrNotExist) && !errors.Is(e, unix.ESRCH) {
			err = e
		}
	}
	return err
}
