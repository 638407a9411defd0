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
	// nice is the highest ordinary priority.
	nice = -20

	// timeSlice is the scheduler's time slice for each thread, on Linux 6.12 and later. A restart passes through
	// several threads. With the default slice, a busy host often takes the core away in between.
	timeSlice = 3 * time.Millisecond

	// timerSlack is the timer slack of each thread. An idle agent mainly costs wake-ups, most of them 20 µs sleeps in
	// which the Go runtime waits for its own threads. The kernel's default of 50 µs causes 1.5 times as many context
	// switches, which more often delay the handling of an exit. The agent needs no timer finer than milliseconds.
	timerSlack = time.Millisecond
)

// Raise gives every thread of this process the highest ordinary priority and a long time slice.
// Later threads inherit both, and copies do not (see program.ConfineThread). It needs CAP_SYS_NICE.
func Raise() error {
	if err := eachThread(raiseThread); err != nil {
		return err
	}
	// With autogroup scheduling, the nice value of the session counts against other sessions.
	// Change it only if this process leads its session.
	if sid, _ := unix.Getsid(0); sid != os.Getpid() {
		return nil
	}
	if err := os.WriteFile("/proc/self/autogroup", []byte(strconv.Itoa(nice)), 0); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

func raiseThread(tid int) error {
	if err := unix.Setpriority(unix.PRIO_PROCESS, tid, nice); err != nil {
		return err
	}
	if attr, err := unix.SchedGetAttr(tid, 0); err == nil && attr.Policy == unix.SCHED_NORMAL {
		attr.Runtime = uint64(timeSlice)
		_ = unix.SchedSetAttr(tid, attr, 0) // a container's filter may refuse it
	}
	return nil
}

// RelaxTimers lets the timers of every thread of this process be late by a millisecond. Later
// threads inherit that, and copies do not. It needs CAP_SYS_NICE.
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
