package senses

import (
	"context"
	"fmt"
	"time"

	"github.com/ganglion-mesh/ganglion/reflexes"
)

// ClockConfig configures the sensor that detects host pauses and clock jumps.
type ClockConfig struct {
	// Now is the boot clock, which goes on while the host is suspended; required.
	Now Clock
	// Wall is the wall clock. Default: time.Now.
	Wall func() time.Time
	// Interval is the time between two reads. Default: 500 ms.
	Interval time.Duration
}

// Clocks reports pauses of this host or process, and steps of the wall clock.
type Clocks struct {
	cfg   ClockConfig
	watch clockJumpDetector // previous clock readings and counts; accessed only by Run
}

// NewClocks returns a sensor that detects pauses of the host and jumps of the wall clock.
func NewClocks(cfg ClockConfig) (*Clocks, error) {
	cfg.Interval = orDefault(cfg.Interval, 500*time.Millisecond)
	if cfg.Wall == nil {
		cfg.Wall = time.Now
	}
	if cfg.Now == nil {
		return nil, fmt.Errorf("set up the sense of clocks: %w", errNoClock)
	}
	if cfg.Interval < 10*time.Millisecond || cfg.Interval > 2*time.Second {
		return nil, fmt.Errorf("set up the sense of clocks: interval %s: want 10ms to 2s", cfg.Interval)
	}
	return &Clocks{cfg: cfg, watch: clockJumpDetector{interval: cfg.Interval}}, nil
}

// Name implements Sense.
func (c *Clocks) Name() string { return "clocks" }

// Vars implements Sense.
func (c *Clocks) Vars() []reflexes.VarID {
	return []reflexes.VarID{reflexes.HostUptime, reflexes.ClockGaps, reflexes.ClockGapSeconds, reflexes.ClockSteps, reflexes.ClockStepSeconds}
}

// Run implements Sense.
func (c *Clocks) Run(ctx context.Context, emit Emit) error {
	c.watch.started = false // start afresh, or the time since the previous Run would look as if the host had stalled
	var facts []reflexes.Fact
	return pollEvery(ctx, c.cfg.Now, c.cfg.Interval, func() error {
		// Round(0) strips Go's monotonic reading, which would hide steps of the wall clock.
		facts = c.watch.appendFacts(c.cfg.Now(), c.cfg.Wall().Round(0), facts[:0])
		emit(facts)
		return nil
	})
}

// Thresholds for detecting a pause of the host and a step of the wall clock. NTP slewing changes the clock's rate by
// up to a tenth, which does not count as a step.
const (
	minPause     = 2 * time.Second
	minClockStep = 2 * time.Second
	slewDivisor  = 10
)

// clockJumpDetector detects pauses and clock steps by comparing successive readings of the boot and wall clocks. It does no
// I/O.
type clockJumpDetector struct {
	interval time.Duration
	started  bool
	boot     reflexes.Boot
	wall     time.Time
	gaps     int64
	steps    int64
}

func (c *clockJumpDetector) appendFacts(boot reflexes.Boot, wall time.Time, to []reflexes.Fact) []reflexes.Fact {
	to = append(to, hostFact(reflexes.HostUptime, reflexes.Float(boot.Seconds()), boot))
	if !c.started {
		c.started = true
		to = append(to, hostFact(reflexes.ClockGaps, reflexes.Int(c.gaps), boot), hostFact(reflexes.ClockSteps, reflexes.Int(c.steps), boot))
		c.boot, c.wall = boot, wall
		return to
	}

	passed := boot - c.boot
	if passed >= c.interval+minPause {
		c.gaps++
		to = append(to, hostFact(reflexes.ClockGapSeconds, reflexes.Float(passed.Seconds()), boot), hostFact(reflexes.ClockGaps, reflexes.Int(c.gaps), boot))
	}

	step := wall.Sub(c.wall) - passed
	if step.Abs() >= minClockStep+passed/slewDivisor {
		c.steps++
		to = append(to, hostFact(reflexes.ClockStepSeconds, reflexes.Float(step.Seconds()), boot), hostFact(reflexes.ClockSteps, reflexes.Int(c.steps), boot))
	}
	c.boot, c.wall = boot, wall
	return to
}
