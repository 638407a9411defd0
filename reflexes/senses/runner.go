package senses

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"strings"
	"sync"
	"time"
)

// senseRunner runs one sensor for as long as its values are needed, and restarts it after a failure. The restart delay
// doubles until the sensor has worked for a while.
type senseRunner struct {
	sense Sense
	log   *slog.Logger
	emit  Emit
	// demand reports whether the sensor should be running. The channel is closed when the answer changes.
	demand func() (wanted bool, changed <-chan struct{})
	// setState is called with each new state of the sensor, and the reason for it.
	setState func(state State, reason string)
	// forget is called when the sensor has stopped, to invalidate the values that it reported.
	forget func()
}

// run runs and restarts the sensor. It returns when ctx has ended and the sensor has stopped.
func (k *senseRunner) run(ctx context.Context) {
	retryDelay := firstRetryDelay
	for {
		wanted, changed := k.demand()
		if !wanted {
			k.setState(StateIdle, "")
			resetSense(k.sense)
			select {
			case <-ctx.Done():
				return
			case <-changed:
			}
			retryDelay = firstRetryDelay
			continue
		}

		k.setState(StateRunning, "")
		ranLong, err := k.runWhileWanted(ctx, retryDelay > firstRetryDelay)
		k.forget()
		if ctx.Err() != nil {
			return
		}
		if ranLong {
			retryDelay = firstRetryDelay
		}
		if err == nil {
			continue
		}

		k.recordFailure(err, retryDelay)
		wait := time.NewTimer(retryDelay)
		select {
		case <-ctx.Done():
		case <-changed:
		case <-wait.C:
		}
		wait.Stop()
		retryDelay = min(2*retryDelay, maxRetryDelay)
	}
}

// resettable is a sensor that remembers state between runs. After a failure, this lets it report the changes that it missed.
// If it was stopped on purpose, it must be reset, so that it does not report stale changes.
type resettable interface {
	// reset discards the baseline from which the sensor detects changes, but keeps its counters. It is not called while the
	// sensor runs.
	reset()
}

// resetSense resets a sensor that was stopped on purpose, so that it does not later report changes from the time when it was
// off.
func resetSense(s Sense) {
	if r, ok := s.(resettable); ok {
		r.reset()
	}
}

// runWhileWanted runs the sensor until it fails or is no longer needed. Only a failure is an error. The first result reports
// whether the sensor worked for at least maxRetryDelay. If a retry works for that long, the sensor is logged as recovered.
func (k *senseRunner) runWhileWanted(ctx context.Context, isRetry bool) (ranLong bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	var watch sync.WaitGroup
	watch.Go(func() {
		works := time.NewTimer(maxRetryDelay)
		defer works.Stop()
		for wanted, changed := k.demand(); wanted; wanted, changed = k.demand() {
			select {
			case <-ctx.Done():
				return
			case <-changed:
			case <-works.C:
				ranLong = true
				if isRetry {
					k.log.Info("a sense works again", "sense", k.sense.Name())
				}
			}
		}
		cancel()
	})

	err = k.runOnce(ctx)
	if ctx.Err() != nil {
		err = nil
	} else if err == nil {
		err = errors.New("ended by itself")
	}
	cancel()
	watch.Wait()
	return ranLong, err
}

// runOnce runs the sensor once, and turns a panic into an error.
func (k *senseRunner) runOnce(ctx context.Context) (err error) {
	defer func() {
		if p := recover(); p != nil {
			k.log.Error("a sense panicked", "sense", k.sense.Name(), "panic", p, "stack", string(debug.Stack()))
			err = fmt.Errorf("panic: %v", p)
		}
	}()
	return k.sense.Run(ctx, k.emit)
}

// recordFailure marks the sensor as unavailable and logs the error. Only the first failure in a row is logged as a warning.
func (k *senseRunner) recordFailure(err error, retry time.Duration) {
	reason, _, _ := strings.Cut(err.Error(), "\n")
	k.setState(StateUnavailable, reason)
	level := slog.LevelDebug
	if retry == firstRetryDelay {
		level = slog.LevelWarn
	}
	k.log.Log(context.Background(), level, "a sense is unavailable", "sense", k.sense.Name(), "error", err, "retry_in", retry)
}
