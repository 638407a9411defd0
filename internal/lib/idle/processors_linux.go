package idle

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"runtime"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

// LimitProcessors sets GOMAXPROCS to 1 while the process is idle, until ctx ends. With a higher value, the runtime wakes a
// second thread at each wake-up, which finds no work. A burst of work restores the default within 20 ms of CPU time.
// LimitProcessors does nothing if GOMAXPROCS is set in the environment.
func LimitProcessors(ctx context.Context) error {
	if os.Getenv("GOMAXPROCS") != "" || runtime.GOMAXPROCS(0) == 1 {
		return nil
	}
	return limitProcessors(ctx, isHostBusy)
}

func limitProcessors(ctx context.Context, hostBusy func() bool) error {
	timer, err := newCPUTimer()
	if err != nil {
		return err
	}
	defer timer.close()
	defer runtime.SetDefaultGOMAXPROCS()

	g := maxProcsGovernor{last: sample{at: time.Now(), cpu: cpuTime()}}
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-timer.fired:
		case <-time.After(sleep.UntilNextTick(sampleEvery)):
		}

		wasLimited := g.oneProcessor
		g.step(sample{at: time.Now(), cpu: cpuTime(), hostBusy: hostBusy()})
		switch {
		case g.oneProcessor && !wasLimited:
			runtime.GOMAXPROCS(1)
		case wasLimited && !g.oneProcessor:
			runtime.SetDefaultGOMAXPROCS()
		}

		if g.oneProcessor {
			if err := timer.set(burstCPUTime); err != nil {
				return err
			}
		}
	}
}

func cpuTime() time.Duration {
	var t unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_PROCESS_CPUTIME_ID, &t) // fails only for an unknown clock
	return time.Duration(t.Nano())
}

// isHostBusy reports whether the host's load average has reached the number of its cores.
func isHostBusy() bool {
	var info unix.Sysinfo_t
	return unix.Sysinfo(&info) != nil || int(info.Loads[0]>>unix.SI_LOAD_SHIFT) >= runtime.NumCPU()
}

// cpuTimer is a timer that counts the CPU time of this process, so it never fires while the process is idle. Child processes
// do not inherit it.
type cpuTimer struct {
	id    int32
	fired chan os.Signal
}

func newCPUTimer() (*cpuTimer, error) {
	t := &cpuTimer{fired: make(chan os.Signal, 1)}
	if _, _, errno := unix.Syscall(unix.SYS_TIMER_CREATE, unix.CLOCK_PROCESS_CPUTIME_ID, 0, uintptr(unsafe.Pointer(&t.id))); errno != 0 {
		return nil, fmt.Errorf("create a timer of CPU time: %w", errno)
	}
	signal.Notify(t.fired, unix.SIGALRM) // timer_create(2) sends SIGALRM by default
	return t, nil
}

// set makes the timer fire once, after d.
func (t *cpuTimer) set(d time.Duration) error {
	spec := unix.ItimerSpec{Value: unix.NsecToTimespec(d.Nanoseconds())}
	if _, _, errno := unix.Syscall6(unix.SYS_TIMER_SETTIME, uintptr(t.id), 0, uintptr(unsafe.Pointer(&spec)), 0, 0, 0); errno != 0 {
		return fmt.Errorf("set a timer of CPU time: %w", errno)
	}
	return nil
}

func (t *cpuTimer) close() {
	_, _, _ = unix.Syscall(unix.SYS_TIMER_DELETE, uintptr(t.id), 0, 0)
	signal.Stop(t.fired)
}
