//go:build linux

package pauses

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// Reasons for ResumeAndBlockPauses.
var (
	ErrStarted  = errors.New("the copy was started")
	ErrStopped  = errors.New("the copy was stopped")
	ErrReplaced = errors.New("the copy's directory was removed or replaced")
)

// PauseLock serializes the pauses of one copy with its starts, stops and commands. The zero value is ready to use.
type PauseLock struct {
	mu       sync.Mutex
	busy     int           // number of starts, stops and command launches in progress
	pause    *activePause  // the pause in progress, or nil
	commands []*ProcessSet // processes of the commands that run next to the copy
	changed  chan struct{}
}

// activePause is one pause in progress. It may cover several copies, which then all refer to the same value.
type activePause struct {
	end   context.CancelCauseFunc
	ended chan struct{} // closed when the processes run again
	err   error         // result of the pause; read it only after the channel above is closed
}

// lockWhen waits until ready returns true, and then returns with the gate locked. If ctx ends first, the gate is not locked.
func (l *PauseLock) lockWhen(ctx context.Context, ready func() bool) error {
	for ctx.Err() == nil {
		l.mu.Lock()
		if ready() {
			return nil
		}
		if l.changed == nil {
			l.changed = make(chan struct{})
		}
		changed := l.changed
		l.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
	return ctx.Err()
}

func (l *PauseLock) updateAndNotify(f func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f()
	if l.changed != nil {
		close(l.changed)
		l.changed = nil
	}
}

// ResumeAndBlockPauses ends any pause of the copy, with the given error as its cause, and waits until the processes run again. No new
// pause begins until the returned function is called. The caller must hold no lock that PausableCopy.Describe takes.
func (l *PauseLock) ResumeAndBlockPauses(cause error) (unblock func()) {
	l.mu.Lock()
	l.busy++
	h := l.pause
	l.mu.Unlock()
	if h != nil {
		h.end(cause)
		<-h.ended
	}
	return func() { l.updateAndNotify(func() { l.busy-- }) }
}

// WhileStopped stops the copy and runs an action during which the copy cannot start. It ends any pause, acquires startLock
// to block starts, calls stopProcesses, and then runs the action. Errors are prefixed with the operation's name and the
// copy's ID.
func (l *PauseLock) WhileStopped(startLock sync.Locker, op string, id workload.CopyID, stopProcesses, action func() error) error {
	defer l.ResumeAndBlockPauses(ErrReplaced)()
	startLock.Lock()
	defer startLock.Unlock()
	err := stopProcesses()
	if err == nil {
		err = action()
	}
	if err != nil {
		return fmt.Errorf("%s %s: %w", op, id, err)
	}
	return nil
}

// WaitToRunCommand must be called before running a command in a copy, such as a health check. It waits until the copy is not paused,
// and then blocks new pauses until either returned function is called. Call the first once the command has started, so that
// later pauses include its processes. Call the second when the command has ended or has failed to start.
func (l *PauseLock) WaitToRunCommand(ctx context.Context) (onStarted func(ProcessSet), onFinished func(), err error) {
	if err := l.lockWhen(ctx, func() bool { return l.pause == nil }); err != nil {
		return nil, nil, err
	}
	l.busy++
	l.mu.Unlock()

	var part *ProcessSet
	onStarted = func(p ProcessSet) {
		l.updateAndNotify(func() {
			if part == nil {
				part = &p
				l.busy, l.commands = l.busy-1, append(l.commands, part)
			}
		})
	}
	onFinished = func() {
		l.updateAndNotify(func() {
			if part == nil {
				l.busy--
				part = &ProcessSet{}
			}
			l.commands = slices.DeleteFunc(l.commands, func(p *ProcessSet) bool { return p == part })
		})
	}
	return onStarted, onFinished, nil
}

// acquireForPause reserves the copy for a pause, after waiting for any start, stop or other pause to finish. It returns the
// processes of running commands, such as health checks, which must be paused too. The returned function ends the
// reservation.
func (l *PauseLock) acquireForPause(ctx context.Context, pause *activePause) (commands []ProcessSet, release func(), err error) {
	if err := l.lockWhen(ctx, func() bool { return l.pause == nil && l.busy == 0 }); err != nil {
		return nil, nil, context.Cause(ctx)
	}
	defer l.mu.Unlock()
	for _, part := range l.commands {
		commands = append(commands, *part)
	}
	l.pause = pause
	return commands, func() { l.updateAndNotify(func() { l.pause = nil }) }, nil
}
