package idle

import "time"

const (
	// burst is the CPU time after which a process on one processor is sampled early.
	burst = 10 * time.Millisecond
	// sampleEvery is the usual time between two samples.
	sampleEvery = 5 * time.Second

	busyFrom  = 0.1  // share of a core, during a burst
	idleBelow = 0.02 // share of a core, between two usual samples
)

// sample is the state of the process and its host at one moment.
type sample struct {
	at  time.Time
	cpu time.Duration // used by the process since its start
	// crowded is set if the host has no free core. Go holds a processor until a forked child has
	// executed its program. A child that waits for a core would stall a process that has only one.
	crowded bool
}

// governor decides whether one processor is enough. It is pure.
type governor struct {
	one  bool
	last sample
}

func (g *governor) step(s sample) {
	used, took := s.cpu-g.last.cpu, s.at.Sub(g.last.at)
	share := used.Seconds() / took.Seconds()
	switch {
	case s.crowded, used >= burst && share >= busyFrom:
		g.one = false
	case took >= sampleEvery/2 && share < idleBelow:
		g.one = true
	}
	g.last = s
}
