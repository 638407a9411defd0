package senses

import (
	"context"
	"fmt"
	"time"

	"github.com/ganglion-mesh/ganglion/reflexes"
)

// ClockConfig configures the sense that detects host pauses and clock jumps.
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
	cfg      ClockConfig
	detector clockJumpDetector // previous clock readings and counts; accessed only by Run
}

// NewClocks returns a sense that detects pauses of the host and jumps of the wall clock.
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
	return &Clocks{cfg: cfg, detector: clockJumpDetector{interval: cfg.Interval}}, nil
}

// Name implements Sense.
func (c *Clocks) Name() string { return "clocks" }

// Vars implements Sense.
func (c *Clocks) Vars() []reflexes.VarID {
	return []reflexes.VarID{reflexes.HostUptime, reflexes.ClockGaps, reflexes.ClockGapSeconds, reflexes.ClockSteps, reflexes.ClockStepSeconds}
}

// Run implements Sense.
func (c *Clocks) Run(ctx context.Context, emit Emit) error {
	c.detector.started = false // start afresh, or the time since the previous Run would look as if the host had stalled
	var facts []reflexes.Reading
	return pollEvery(ctx, c.cfg.Now, c.cfg.Interval, func() error {
		// Round(0) strips Go's monotonic reading, which would hide steps of the wall clock.
		facts = c.detector.appendReadings(c.cfg.Now(), c.cfg.Wall().Round(0), facts[:0])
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
	interval   time.Duration
	started    bool
	lastUptime reflexes.Uptime
	lastWall   time.Time
	gaps       int64
	steps      int64
}

func (c *clockJumpDetector) appendReadings(uptime reflexes.Uptime, wall time.Time, dst []reflexes.Reading) []reflexes.Reading {
	dst = append(dst, newHostReading(reflexes.HostUptime, reflexes.Float(uptime.Seconds()), uptime))
	if !c.started {
		c.started = true
		dst = append(dst, newHostReading(reflexes.ClockGaps, reflexes.Int(c.gaps), uptime), newHostReading(reflexes.ClockSteps, reflexes.Int(c.steps), uptime))
		c.lastUptime, c.lastWall = uptime, wall
		return dst
	}

	passed := uptime - c.lastUptime
	if passed >= c.interval+minPause {
		c.gaps++
		dst = append(dst, newHostReading(reflexes.ClockGapSeconds, reflexes.Float(passed.Seconds()), uptime),
			newHostReading(reflexes.ClockGaps, reflexes.Int(c.gaps), uptime))
	}

	step := wall.Sub(c.lastWall) - passed
	if step.Abs() >= minClockStep+passed/slewDivisor {
		c.steps++
		dst = append(dst, newHostReading(reflexes.ClockStepSeconds, reflexes.Float(step.Seconds()), uptime),
			newHostReading(reflexes.ClockSteps, reflexes.Int(c.steps), uptime))
	}
	c.lastUptime, c.lastWall = uptime, wall
	return dst
}
