package idle

import "time"

const (
	// burstCPUTime detects sudden work while GOMAXPROCS is 1. As soon as the process has used this much CPU time, its load is
	// checked again.
	burstCPUTime = 10 * time.Millisecond
	// sampleEvery is the usual time between two samples.
	sampleEvery = 5 * time.Second

	busyThreshold = 0.1  // CPU use, as a fraction of one core, from which the process counts as busy
	idleThreshold = 0.02 // the process is idle if it uses less than this fraction of a core between samples
)

// sample is the state of the process and its host at one moment.
type sample struct {
	at  time.Time
	cpu time.Duration // total CPU time that the process has used since it started
	// hostBusy is set if the host has no free core. GOMAXPROCS=1 is then unsafe: a fork occupies a Go processor until the
	// child has called exec, so a child that waits for a core would stall the whole process.
	hostBusy bool
}

// maxProcsGovernor decides from samples of CPU time whether GOMAXPROCS can be 1. It has no side effects.
type maxProcsGovernor struct {
	oneProcessor bool
	last         sample
}

func (g *maxProcsGovernor) step(s sample) {
	used, took := s.cpu-g.last.cpu, s.at.Sub(g.last.at)
	share := used.Seconds() / took.Seconds()
	switch {
	case s.hostBusy, used >= burstCPUTime && share >= busyThreshold:
		g.oneProcessor = false
	case took >= sampleEvery/2 && share < idleThreshold:
		g.oneProcessor = true
	}
	g.last = s
}
