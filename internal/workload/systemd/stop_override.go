//go:build linux

package systemd

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// runtimeUnits has the unit files and drop-ins that last for this boot.
const runtimeUnits = "/run/systemd/system"

// overrideStopSignalAndTimeout makes PID 1 stop a unit by another signal, or with a longer timeout, than the unit was made with. PID 1
// has no call for that, so this takes a drop-in and a reload, which is slow (tens of milliseconds) and rare: a unit is made with
// the stop block of its app. The agent cannot send the signal itself, because PID 1 would then restart the process.
func (b *bus) overrideStopSignalAndTimeout(ctx context.Context, unit string, sig syscall.Signal, grace time.Duration) (restore func(), err error) {
	dir := filepath.Join(runtimeUnits, unit+".d")
	path := filepath.Join(dir, "stop.conf")
	remove := func() { _, _ = os.Remove(path), os.Remove(dir) } // the directory is removed only if it is empty
	defer func() {
		if err != nil {
			remove()
			err = fmt.Errorf("change the stop rule of %s: %w", unit, err)
		}
	}()

	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	text := fmt.Sprintf("[Service]\nKillSignal=%d\nTimeoutStopSec=%dms\n", int(sig), (grace + unitStopTime).Milliseconds())
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		return nil, err
	}
	return remove, b.reload(ctx)
}

// monotonicToWall converts a monotonic timestamp to wall time, for display.
func monotonicToWall(usec uint64) time.Time {
	var now unix.Timespec
	if unix.ClockGettime(unix.CLOCK_MONOTONIC, &now) != nil || usec == 0 {
		return time.Now()
	}
	ago := time.Duration(now.Nano()) - time.Duration(usec)*time.Microsecond
	return time.Now().Add(-ago)
}
