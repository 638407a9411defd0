package consensus

import (
	"errors"
	"fmt"
	"sync"
	"time"
)

// changeNotifier notifies any number of waiters of changes. A channel obtained before a change is closed by that change.
type changeNotifier struct {
	mu sync.Mutex
	ch chan struct{}
}

func newChangeNotifier() *changeNotifier { return &changeNotifier{ch: make(chan struct{})} }

func (n *changeNotifier) notifyAll() {
	n.mu.Lock()
	defer n.mu.Unlock()
	close(n.ch)
	n.ch = make(chan struct{})
}

func (n *changeNotifier) nextChange() <-chan struct{} {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.ch
}

// fatalError holds the first fatal error.
type fatalError struct {
	mu   sync.Mutex
	err  error
	done chan struct{}
}

func newFatalError() *fatalError { return &fatalError{done: make(chan struct{})} }

func (f *fatalError) set(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.err == nil {
		if !errors.Is(err, ErrFatal) {
			err = fmt.Errorf("%w: %w", ErrFatal, err)
		}
		f.err = err
		close(f.done)
	}
}

func (f *fatalError) get() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.err
}

// callTracker counts the calls into Raft that are in progress, so that Run can wait for them before it shuts Raft down.
// After a shutdown, Raft never answers the calls that it had accepted but not applied.
type callTracker struct {
	mu         sync.Mutex
	phase      int // callsFresh, callsOpen or callsClosed; only callsOpen admits calls
	inProgress int
	idle       chan struct{} // closed while no call is in progress
}

const (
	callsFresh = iota
	callsOpen
	callsClosed
)

func newCallTracker() *callTracker {
	c := &callTracker{idle: make(chan struct{})}
	close(c.idle)
	return c
}

// startAdmitting starts admitting calls. It returns false if the tracker has already been started or stopped.
func (c *callTracker) startAdmitting() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.phase != callsFresh {
		return false
	}
	c.phase = callsOpen
	return true
}

// stopAdmitting stops admitting calls. It returns true if the tracker was still unused, that is, never started or stopped.
func (c *callTracker) stopAdmitting() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	fresh := c.phase == callsFresh
	c.phase = callsClosed
	return fresh
}

func (c *callTracker) tryBeginCall() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.phase != callsOpen {
		return false
	}
	if c.inProgress == 0 {
		c.idle = make(chan struct{})
	}
	c.inProgress++
	return true
}

func (c *callTracker) endCall() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.inProgress--; c.inProgress == 0 {
		close(c.idle)
	}
}

// hasActiveCalls reports whether a call is in progress.
func (c *callTracker) hasActiveCalls() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.inProgress > 0
}

func (c *callTracker) waitUntilIdle(limit time.Duration) {
	c.mu.Lock()
	idle := c.idle
	c.mu.Unlock()
	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case <-idle:
	case <-timer.C:
	}
}
