package senses

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/ganglion-mesh/ganglion/reflexes"
)

// Emit delivers readings atomically and in order: no consumer sees some of them without the others. It never blocks,
// does not retain the slice, and may be called from any goroutine.
type Emit func(facts []reflexes.Reading)

// Sense measures one aspect of the host, such as memory or disks, and reports values for rules to use.
type Sense interface {
	// Name returns a unique, readable name.
	Name() string
	// Vars returns the variables that the sense measures, such as disk.free_ratio. Two senses must not report the same
	// variable for the same object.
	Vars() []reflexes.VarID
	// Run emits readings until ctx ends, and joins its goroutines before it returns. After an error it is called again
	// later, but never concurrently. When an observed object disappears, Run reports its variables as unknown.
	Run(ctx context.Context, emit Emit) error
}

// Clock returns the time since the host booted. It may be called from any goroutine.
type Clock func() reflexes.Uptime

var errNoClock = errors.New("needs the boot clock (Now)")

// pollEvery runs the callback at once and then at each interval, until ctx ends or the callback fails. A call may be late
// but is never early, and missed ticks are skipped. Ticks are aligned so that all senses wake up together, because a
// wake-up costs more than most reads.
func pollEvery(ctx context.Context, now Clock, interval time.Duration, read func() error) error {
	wait := untilNextTick(now(), interval)
	if wait < interval/2 { // skip a first tick that is too close: a rate over so short a time is meaningless
		wait += interval
	}
	tick := time.NewTimer(wait)
	defer tick.Stop()
	for {
		if err := read(); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
			tick.Reset(untilNextTick(now(), interval))
		}
	}
}

// untilNextTick returns the time until the next multiple of interval, skipping one that is
// very close.
func untilNextTick(now reflexes.Uptime, interval time.Duration) time.Duration {
	wait := interval - now%interval
	if wait < interval/8 {
		wait += interval
	}
	return wait
}

// newHostReading builds a reading that describes the host as a whole.
func newHostReading(id reflexes.VarID, v reflexes.Value, at reflexes.Uptime) reflexes.Reading {
	return reflexes.Reading{Var: id, Target: reflexes.Host(), Value: v, At: at}
}

// newReading builds a reading: the value of one variable of a target at the given time.
func newReading(id reflexes.VarID, t reflexes.Target, v reflexes.Value, at reflexes.Uptime) reflexes.Reading {
	return reflexes.Reading{Var: id, Target: t, Value: v, At: at}
}

// appendEmptyReadings appends an empty reading for each of the given variables. That tells the rule engine that their values are
// no longer known.
func appendEmptyReadings(dst []reflexes.Reading, t reflexes.Target, at reflexes.Uptime, ids ...reflexes.VarID) []reflexes.Reading {
	for _, id := range ids {
		dst = append(dst, newReading(id, t, reflexes.Value{}, at))
	}
	return dst
}

// orDefault returns v, or def if v is the zero value.
func orDefault[T comparable](v, def T) T {
	var zero T
	if v == zero {
		return def
	}
	return v
}

func loggerOrDiscard(l *slog.Logger) *slog.Logger {
	if l == nil {
		return slog.New(slog.DiscardHandler)
	}
	return l
}
