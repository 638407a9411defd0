//go:build linux

package pauses

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/ganglion-mesh/ganglion/workload"
)

// Reasons for Interrupt.
var (
	ErrStarted  = errors.New("the copy was started")
	ErrStopped  = errors.New("the copy was stopped")
	ErrReplaced = errors.New("the copy's directory was removed or replaced")
)

// Gate serializes the pauses of one copy with its starts, stops and commands. The zero value is ready to use.
type Gate struct {
	mu       sync.Mutex
	busy     int          // number of starts, stops and command launches in progress
	pause    *activePause // the pause in progress, or nil
	commands []*Part      // processes of the commands that run next to the copy
	changed  chan struct{}
}

// activePause is one pause in progress. It may cover several copies, which then all refer to the same value.
type activePause struct {
	end   context.CancelCauseFunc
	ended chan struct{} // closed when the processes run again
	err   error         // result of the pause; read it only after the channel above is closed
}

// lockWhen waits until ready returns true, and then returns with the gate locked. If ctx ends first, the gate is not locked.
func (g *Gate) lockWhen(ctx context.Context, ready func() bool) error {
	for ctx.Err() == nil {
		g.mu.Lock()
		if ready() {
			return nil
		}
		if g.changed == nil {
			g.changed = make(chan struct{})
		}
		changed := g.changed
		g.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
	return ctx.Err()
}

func (g *Gate) change(f func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	f()
	if g.changed != nil {
		close(g.changed)
		g.changed = nil
	}
}

// Interrupt ends any pause of the copy, with the given error as its cause, and waits until the processes run again. No new
// pause begins until the returned function is called. The caller must hold no lock that Copy.Describe takes.
func (g *Gate) Interrupt(why error) (done func()) {
	g.mu.Lock()
	g.busy++
	h := g.pause
	g.mu.Unlock()
	if h != nil {
		h.end(why)
		<-h.ended
	}
	return func() { g.change(func() { g.busy-- }) }
}

// WhileStopped stops the copy and runs an action during which the copy cannot start. It ends any pause, acquires startLock
// to block starts, calls stopProcesses, and then runs the action. Errors are prefixed with the operation's name and the
// copy's ID.
func (g *Gate) WhileStopped(starts sync.Locker, op string, id workload.CopyID, vacate, do func() error) error {
	defer g.Interrupt(ErrReplaced)()
	starts.Lock()
	defer starts.Unlock()
	err := vacate()
	if err == nil {
		err = do()
	}
	if err != nil {
		return fmt.Errorf("%s %s: %w", op, id, err)
	}
	return nil
}

// Admit must be called before running a command in a copy, such as a health check. It waits until the copy is not paused,
// and then blocks new pauses until either returned function is called. Call the first once the command has started, so that
// later pauses include its processes. Call the second when the command has ended or has failed to start.
func (g *Gate) Admit(ctx context.Context) (launched func(Part), done func(), err error) {
	if err := g.lockWhen(ctx, func() bool { return g.pause == nil }); err != nil {
		return nil, nil, err
	}
	g.busy++
	g.mu.Unlock()

	var part *Part
	launched = func(p Part) {
		g.change(func() {
			if part == nil {
				part = &p
				g.busy, g.commands = g.busy-1, append(g.commands, part)
			}
		})
	}
	done = func() {
		g.change(func() {
			if part == nil {
				g.busy--
				part = &Part{}
			}
			g.commands = slices.DeleteFunc(g.commands, func(p *Part) bool { return p == part })
		})
	}
	return launched, done, nil
}

// acquireForPause reserves the copy for a pause, after waiting for any start, stop or other pause to finish. It returns the
// processes of running commands, such as health checks, which must be paused too. The returned function ends the
// reservation.
func (g *Gate) acquireForPause(ctx context.Context, h *activePause) (commands []Part, open func(), err error) {
	if err := g.lockWhen(ctx, func() bool { return g.pause == nil && g.busy == 0 }); err != nil {
		return nil, nil, context.Cause(ctx)
	}
	defer g.mu.Unlock()
	for _, part := range g.commands {
		commands = append(commands, *part)
	}
	g.pause = h
	return commands, func() { g.change(func() { g.pause = nil }) }, nil
}
