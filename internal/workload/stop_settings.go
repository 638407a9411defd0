package workload

import (
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
)

// ShutdownGrace is the least time that a copy gets to end when its host shuts down.
const ShutdownGrace = 30 * time.Second

// maxShutdownGrace limits how long one app can hold up the shutdown of its host.
const maxShutdownGrace = 10 * time.Minute

// StopSettings are the parts of an app's stop block that a driver must know at the start.
type StopSettings struct {
	FirstSignal syscall.Signal `json:"first_signal,omitempty"` // the main process gets it before the signal of Handle.Stop; 0: none
	MainOnly    bool           `json:"main_only,omitempty"`    // Handle.Stop signals only the main process, and kills the others after its end

	// Signal and Grace apply when the host shuts down, because no agent calls Handle.Stop then.
	Signal syscall.Signal `json:"signal,omitempty"` // 0: SIGTERM
	Grace  time.Duration  `json:"grace,omitempty"`  // 0: ShutdownGrace
}

// StopSettingsOf returns the stop settings of an app. A singleton has none, because its keeper stops it.
func StopSettingsOf(app intent.App) (s StopSettings) {
	if app.Singleton {
		return s
	}
	s.MainOnly = app.Stop.MainOnly
	if app.Stop.FirstSignal != "" {
		s.FirstSignal, _ = ParseSignal(app.Stop.FirstSignal) // validation has checked it
	}
	if signal, err := ParseSignal(app.Stop.Signal); err == nil && signal != syscall.SIGTERM {
		s.Signal = signal
	}
	if grace := app.Stop.Grace.Std(); grace > ShutdownGrace {
		s.Grace = min(grace, maxShutdownGrace)
	}
	return s
}
