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

// senseRunner runs one sense while it is wanted, and restarts it after a failure. The delay
// doubles until the sense has worked for a while.
type senseRunner struct {
	sense Sense
	log   *slog.Logger
	emit  Emit
	// demand reports whether the sense is wanted, with a channel that is closed when that changes.
	demand func() (wanted bool, changed <-chan struct{})
	// setState is called with each new state of the sense, and the reason for it.
	setState func(state State, reason string)
	// forget is called when the sense's facts become Unknown.
	forget func()
}

// run runs and restarts the sense. It returns when ctx has ended and the sense has stopped.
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

// resettable is a sense that detects changes between its runs by comparing with the previous state. Such a comparison
// is correct after a failure, but must be reset after an idle period.
type resettable interface {
	// reset drops the baseline of the comparison and keeps the counters. It is not called
	// while the sense runs.
	reset()
}

// resetSense resets an idle sense, so that its next reader sees no changes from the idle time.
func resetSense(s Sense) {
	if r, ok := s.(resettable); ok {
		r.reset()
	}
}

// runWhileWanted runs the sense until it fails or is no longer wanted; only a failure is an error. ranLong reports
// whether the sense worked for maxRetryDelay. If isRetry is set, that recovery is logged.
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

// runOnce runs the sense once, and turns a panic into an error.
func (k *senseRunner) runOnce(ctx context.Context) (err error) {
	defer func() {
		if p := recover(); p != nil {
			k.log.Error("a sense panicked", "sense", k.sense.Name(), "panic", p, "stack", string(debug.Stack()))
			err = fmt.Errorf("panic: %v", p)
		}
	}()
	return k.sense.Run(ctx, k.emit)
}

// recordFailure marks the sense as unavailable and logs the error. Only the first failure in a row is logged as a warning.
func (k *senseRunner) recordFailure(err error, retry time.Duration) {
	reason, _, _ := strings.Cut(err.Error(), "\n")
	k.setState(StateUnavailable, reason)
	level := slog.LevelDebug
	if retry == firstRetryDelay {
		level = slog.LevelWarn
	}
	k.log.Log(context.Background(), level, "a sense is unavailable", "sense", k.sense.Name(), "error", err, "retry_in", retry)
}
