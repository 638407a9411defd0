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

// resettable is a sense that, when it restarts, reports what has changed since its previous run. That is right after a
// failure. After a time in which nobody needed the sense, it must be reset, so that old changes are not reported.
type resettable interface {
	// reset forgets the previous state with which the sense compares, but keeps its counters. It is not called while the
	// sense runs.
	reset()
}

// resetSense resets an idle sense, so that its next reader sees no changes from the idle time.
func resetSense(s Sense) {
	if r, ok := s.(resettable); ok {
		r.reset()
	}
}

// runWhileWanted runs the sense until it fails or is no longer wanted; only a failure is an error. ranLong reports whether
// the sense worked for at least maxRetryDelay. If this run follows a failure (isRetry), reaching that time is logged as a
// recovery.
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
