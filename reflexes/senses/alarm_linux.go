package senses

import (
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// alarm is a timer with the kernel's precision. A Go runtime timer is precise only to a millisecond, and the agent's
// timer slack adds another.
type alarm struct{ f *os.File }

func newAlarm() (*alarm, error) {
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_CLOEXEC|unix.TFD_NONBLOCK)
	if err != nil {
		return nil, os.NewSyscallError("timerfd_create", err)
	}
	return &alarm{os.NewFile(uintptr(fd), "timerfd")}, nil
}

// set arms the alarm to fire after d, which must be positive. It replaces any earlier setting.
func (a *alarm) set(d time.Duration) error {
	raw, err := a.f.SyscallConn()
	if err != nil {
		return err
	}
	at := unix.ItimerSpec{Value: unix.NsecToTimespec(d.Nanoseconds())}
	if e := raw.Control(func(fd uintptr) { err = unix.TimerfdSettime(int(fd), 0, &at, nil) }); e != nil {
		return e
	}
	return os.NewSyscallError("timerfd_settime", err)
}

// wait blocks until the alarm fires, or returns an error once it is closed. Only one
// goroutine may wait.
func (a *alarm) wait() error {
	var times [8]byte
	_, err := a.f.Read(times[:])
	return err
}

func (a *alarm) close() { a.f.Close() }
