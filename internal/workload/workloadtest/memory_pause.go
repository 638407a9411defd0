package workloadtest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// pause is one pause of some copies.
type pause struct {
	ids   []workload.CopyID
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
func (m *Memory) Pause(ctx context.Context, ids []workload.CopyID, limit time.Duration) (workload.Pause, error) {
	h := m.host
	if err := h.lockUnpaused(ctx, ids...); err != nil {
		return workload.Pause{}, fmt.Errorf("pause %s: %w", ids[0], err)
	}
	defer h.mu.Unlock()
	p := &pause{ids: ids, ended: make(chan struct{})}
	end := func(why error) error {
		h.mu.Lock()
		defer h.mu.Unlock()
		if h.pauses[ids[0]] == p {
			h.endPause(ids[0], why)
		}
		return p.err
	}
	p.limit = time.AfterFunc(limit, func() { _ = end(workload.ErrPauseLimit) })
	for _, id := range ids {
		h.pauses[id] = p
	}
	return workload.Pause{Began: time.Now(), Resume: func() error { return end(nil) }}, nil
}

// lockUnpaused locks the host at a moment when none of the copies is paused.
func (h *Host) lockUnpaused(ctx context.Context, ids ...workload.CopyID) error {
	for ctx.Err() == nil {
		h.mu.Lock()
		var p *pause
		for _, id := range ids {
			p = cmp.Or(p, h.pauses[id])
		}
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
	for _, id := range p.ids {
		delete(h.pauses, id)
	}
	close(p.ended)
}
