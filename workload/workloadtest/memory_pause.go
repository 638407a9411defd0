package workloadtest

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ganglion-mesh/ganglion/workload"
)

// pause is one pause of a copy.
type pause struct {
	limit *time.Timer
	ended chan struct{}
	err   error // valid when ended is closed
}

var errInterrupted = errors.New("the copy was started, stopped or purged, or has exited")

// Paused reports whether a copy is paused.
func (h *Host) Paused(id workload.CopyID) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.pauses[id] != nil
}

// Pause implements workload.Pauser.
func (m *Memory) Pause(ctx context.Context, id workload.CopyID, limit time.Duration) (resume func() error, err error) {
	h := m.host
	if err := h.lockUnpaused(ctx, id); err != nil {
		return nil, fmt.Errorf("pause %s: %w", id, err)
	}
	defer h.mu.Unlock()
	p := &pause{ended: make(chan struct{})}
	end := func(why error) error {
		h.mu.Lock()
		defer h.mu.Unlock()
		if h.pauses[id] == p {
			h.endPause(id, why)
		}
		return p.err
	}
	p.limit = time.AfterFunc(limit, func() { _ = end(workload.ErrPauseLimit) })
	h.pauses[id] = p
	return func() error { return end(nil) }, nil
}

// lockUnpaused locks the host at a moment when a copy is not paused.
func (h *Host) lockUnpaused(ctx context.Context, id workload.CopyID) error {
	for ctx.Err() == nil {
		h.mu.Lock()
		p := h.pauses[id]
		if p == nil {
			return nil
		}
		h.mu.Unlock()
		select {
		case <-p.ended:
		case <-ctx.Done():
		}
	}
	return ctx.Err()
}

// endPause ends a copy's pause, if it has one. It is called with mu held.
func (h *Host) endPause(id workload.CopyID, why error) {
	p := h.pauses[id]
	if p == nil {
		return
	}
	if why != nil {
		p.err = fmt.Errorf("pause %s: %w", id, why)
	}
	p.limit.Stop()
	delete(h.pauses, id)
	close(p.ended)
}
