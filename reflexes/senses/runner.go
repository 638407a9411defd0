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

	"github.com/ganglion-mesh/ganglion/internal/lib/doubling"
)

// senseRunner runs one sense for as long as its values are needed, and restarts it after a failure. The restart delay
// doubles until the sense has worked for a while.
type senseRunner struct {
	sense Sense
	log   *slog.Logger
	emit  Emit
	// isEnabled reports whether the sense should be running. The channel is closed when the answer changes.
	isEnabled func() (wanted bool, changed <-chan struct{})
	// setState is called with each new state of the sense, and the reason for it.
	setState func(state State, reason string)
	// invalidateReadings is called when the sense has stopped, to invalidate the values that it reported.
	invalidateReadings func()
}

// run runs and restarts the sense. It returns when ctx has ended and the sense has stopped.
func (r *senseRunner) run(ctx context.Context) {
	retryDelay := firstRetryDelay
	for {
		wanted, changed := r.isEnabled()
		if !wanted {
			r.setState(StateIdle, "")
			resetSense(r.sense)
			select {
			case <-ctx.Done():
				return
			case <-changed:
			}
			retryDelay = firstRetryDelay
			continue
		}

		r.setState(StateRunning, "")
		ranLong, err := r.runWhileEnabled(ctx, retryDelay > firstRetryDelay)
		r.invalidateReadings()
		if ctx.Err() != nil {
			return
		}
		if ranLong {
			retryDelay = firstRetryDelay
		}
		if err == nil {
			continue
		}

		r.recordFailure(err, retryDelay)
		wait := time.NewTimer(retryDelay)
		select {
		case <-ctx.Done():
		case <-changed:
		case <-wait.C:
		}
		wait.Stop()
		retryDelay = doubling.Next(retryDelay, firstRetryDelay, maxRetryDelay)
	}
}

// resettable is a sense that remembers state between runs. After a failure, this lets it report the changes that it missed.
// If it was stopped on purpose, it must be reset, so that it does not report stale changes.
type resettable interface {
	// reset discards the baseline from which the sense detects changes. It is not called while the sense runs.
	reset()
}

// resetSense resets a sense that was stopped on purpose, so that it does not later report changes from the time when it was
// off.
func resetSense(s Sense) {
	if r, ok := s.(resettable); ok {
		r.reset()
	}
}

// runWhileEnabled runs the sense until it fails or is no longer needed. Only a failure is an error. The first result reports
// whether the sense worked for at least maxRetryDelay. If a retry works for that long, the sense is logged as recovered.
func (r *senseRunner) runWhileEnabled(ctx context.Context, isRetry bool) (ranLong bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	var watch sync.WaitGroup
	watch.Go(func() {
		stableTimer := time.NewTimer(maxRetryDelay)
		defer stableTimer.Stop()
		for wanted, changed := r.isEnabled(); wanted; wanted, changed = r.isEnabled() {
			select {
			case <-ctx.Done():
				return
			case <-changed:
			case <-stableTimer.C:
				ranLong = true
				if isRetry {
					r.log.Info("a sense works again", "sense", r.sense.Name())
				}
			}
		}
		cancel()
	})

	err = r.runOnce(ctx)
	if ctx.Err() != nil {
		err = nil
	} else if err == nil {
		err = errors.New("ended by itself")
	}
	cancel()
	watch.Wait()
	return ranLong, err
}

// runOnce runs the sense once, and turns a panic into an error.
func (r *senseRunner) runOnce(ctx context.Context) (err error) {
	defer func() {
		if p := recover(); p != nil {
			r.log.Error("a sense panicked", "sense", r.sense.Name(), "panic", p, "stack", string(debug.Stack()))
			err = fmt.Errorf("panic: %v", p)
		}
	}()
	return r.sense.Run(ctx, r.emit)
}

// recordFailure marks the sense as unavailable and logs the error. Only the first failure in a row is logged as a warning.
func (r *senseRunner) recordFailure(err error, retryDelay time.Duration) {
	reason, _, _ := strings.Cut(err.Error(), "\n")
	r.setState(StateUnavailable, reason)
	level := slog.LevelDebug
	if retryDelay == firstRetryDelay {
		level = slog.LevelWarn
	}
	r.log.Log(context.Background(), level, "a sense is unavailable", "sense", r.sense.Name(), "error", err, "retry_in", retryDelay)
}
