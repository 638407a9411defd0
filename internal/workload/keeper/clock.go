//go:build linux

package keeper

import (
	"fmt"
	"os"
	"sync"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/bootclock"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// MayStart returns an error if the lease is too close to expiry to start a copy now. It lets a driver fail early: the lease
// keeper process checks again just before it runs the copy.
func MayStart(lease workload.Lease) error { return checkLeaseLive(bootclock.Now(), lease) }

// alarm is a timerfd on CLOCK_BOOTTIME. Go's own timers run on a clock that
// stands still while the host is suspended.
type alarm struct {
	f    *os.File
	C    chan struct{} // receives a value when the timer fires; buffers at most one
	done sync.WaitGroup
}

func newAlarm() (*alarm, error) {
	fd, err := unix.TimerfdCreate(unix.CLOCK_BOOTTIME, unix.TFD_CLOEXEC|unix.TFD_NONBLOCK)
	if err != nil {
		return nil, fmt.Errorf("make a timer: %w", err)
	}
	a := &alarm{f: os.NewFile(uintptr(fd), "timerfd"), C: make(chan struct{}, 1)}
	a.done.Go(a.wait)
	return a, nil
}

func (a *alarm) wait() {
	var buf [8]byte
	for {
		if _, err := a.f.Read(buf[:]); err != nil {
			return
		}
		select {
		case a.C <- struct{}{}:
		default:
		}
	}
}

// setDeadline arms the alarm for a time since boot; 0 disarms it.
func (a *alarm) setDeadline(sinceBoot time.Duration) error {
	conn, err := a.f.SyscallConn()
	if err != nil {
		return err
	}
	spec := unix.ItimerSpec{Value: unix.NsecToTimespec(int64(sinceBoot))}
	var serr error
	err = conn.Control(func(fd uintptr) { serr = unix.TimerfdSettime(int(fd), unix.TFD_TIMER_ABSTIME, &spec, nil) })
	if err != nil {
		return err
	}
	return serr
}

func (a *alarm) close() {
	a.f.Close()
	a.done.Wait()
}

// watchdogTimer is a kernel timer that sends SIGKILL to this process. It works even if the process is suspended, starved of CPU or
// stuck. The copy's main process then dies by its parent death signal.
type watchdogTimer struct {
	id       int32
	deadline time.Duration
}

// sigevent is struct sigevent of the kernel.
type sigevent struct {
	value  uintptr
	signo  int32
	notify int32
	_      [48]byte
}

func newWatchdogTimer() (*watchdogTimer, error) {
	d := &watchdogTimer{}
	ev := sigevent{signo: int32(unix.SIGKILL)} // notify 0: SIGEV_SIGNAL
	_, _, errno := unix.Syscall(unix.SYS_TIMER_CREATE, unix.CLOCK_BOOTTIME,
		uintptr(unsafe.Pointer(&ev)), uintptr(unsafe.Pointer(&d.id)))
	if errno != 0 {
		return nil, fmt.Errorf("make the timer that kills a stuck keeper: %w", errno)
	}
	return d, nil
}

// setDeadline arms the timer for a time since boot; 0 disarms it.
func (t *watchdogTimer) setDeadline(sinceBoot time.Duration) error {
	if sinceBoot == t.deadline {
		return nil
	}
	spec := unix.ItimerSpec{Value: unix.NsecToTimespec(int64(sinceBoot))}
	const absolute = 1 // TIMER_ABSTIME
	_, _, errno := unix.Syscall6(unix.SYS_TIMER_SETTIME, uintptr(t.id), absolute, uintptr(unsafe.Pointer(&spec)), 0, 0, 0)
	if errno != 0 {
		return errno
	}
	t.deadline = sinceBoot
	return nil
}
