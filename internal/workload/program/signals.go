//go:build linux

package program

import (
	"os"
	"os/signal"
	"syscall"
)

// lastSignal is the highest standard signal number. Higher numbers are real-time signals, which libraries and real-time
// programs use.
const lastSignal = syscall.SIGSYS

// CatchIgnoredSignals permanently catches and drops the signals that were ignored when the process started, such as SIGHUP
// under nohup. The process behaves the same, but its children get the default action for those signals instead of
// inheriting that they are ignored.
func CatchIgnoredSignals() {
	drop := make(chan os.Signal, 1)
	for sig := syscall.Signal(1); sig <= lastSignal; sig++ {
		if signal.Ignored(sig) {
			signal.Notify(drop, sig)
		}
	}
}
