package idle

import "time"

const (
	// burst is the CPU time after which a process that is limited to one processor is sampled early.
	burst = 10 * time.Millisecond
	// sampleEvery is the usual time between two samples.
	sampleEvery = 5 * time.Second

	busyFrom  = 0.1  // the share of a core during a burst from which the process is busy
	idleBelow = 0.02 // the share of a core between two regular samples below which it is idle
)

// sample is the state of the process and its host at one moment.
type sample struct {
	at  time.Time
	cpu time.Duration // used by the process since its start
	// hostBusy is set if the host has no free core. Go holds a processor until a forked child has executed its program,
	// so a child that waits for a core would stall a process that has only one.
	hostBusy bool
}

// governor decides from samples of CPU time whether GOMAXPROCS can be 1. It has no side effects.
type governor struct {
	oneProcessor bool
	last         sample
}

func (g *governor) step(s sample) {
	used, took := s.cpu-g.last.cpu, s.at.Sub(g.last.at)
	share := used.Seconds() / took.Seconds()
	switch {
	case s.hostBusy, used >= burst && share >= busyFrom:
		g.oneProcessor = false
	case took >= sampleEvery/2 && share < idleBelow:
		g.oneProcessor = true
	}
	g.last = s
}
