package copies

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ganglion-mesh/ganglion/workload"
)

// Pause stops everything that can write to the copy's directory, for at most limit. Resume ends
// the pause; it returns an error if the pause did not hold throughout: limit passed
// (workload.ErrPauseLimit), or the copy exited or was started, restarted or stopped. A command
// that would begin beside the copy waits for the end of the pause. A copy that does not run, or
// that this host does not know, can be paused too. The pause includes the copies that borrow one of
// its volumes for writing.
//
// Pause first waits for an earlier pause of the copy, for a start or stop in progress, and for a
// check that is repeated because of a pause. ctx bounds only the call. Resume may be called again.
func (m *Manager) Pause(ctx context.Context, id workload.CopyID, limit time.Duration) (p workload.Pause, err error) {
	driver, ok := m.cfg.Driver.(workload.Pauser)
	if !ok {
		return p, fmt.Errorf("pause %s: the driver of this host cannot pause copies", id)
	}
	select {
	case <-m.adopted: // before that, the driver would take a running copy for a stopped one
	case <-ctx.Done():
		return p, fmt.Errorf("pause %s: wait for the adoption of copies: %w", id, ctx.Err())
	}
	writers := m.writersOf(id)
	var ends []func() error
	finish := sync.OnceValue(func() (err error) {
		for _, end := range slices.Backward(ends) {
			err = cmp.Or(end(), err)
		}
		if err == nil && slices.ContainsFunc(m.writersOf(id), func(w workload.CopyID) bool { return !slices.Contains(writers, w) }) {
			return fmt.Errorf("pause %s: another copy has begun to use its volume", id)
		}
		return err
	})
	for _, w := range writers { // all turns first, so that no copy is paused while this waits; the order prevents a deadlock
		turn := m.pauses.turnOf(w)
		if err := turn.take(ctx); err != nil {
			_ = finish() // it only gives the turns back
			return p, fmt.Errorf("pause %s: wait for another pause or a check: %w", w, err)
		}
		turn.edges.Add(1)
		ends = append(ends, func() error {
			turn.edges.Add(1)
			turn.give()
			return nil
		})
	}
	if p, err = driver.Pause(ctx, writers, limit); err != nil {
		_ = finish() // err is the cause
		return p, err
	}
	ends = append(ends, p.Resume)
	late := time.AfterFunc(limit+pauseSlack, func() { _ = finish() }) // a caller that hangs must not hold up checks
	p.Resume = func() error {
		late.Stop()
		return finish()
	}
	return p, nil
}

// pauseSlack lets the driver's limit pass first, so that Resume reports it.
const pauseSlack = 10 * time.Millisecond

// pauseTurns holds a turn for each copy that was ever paused.
type pauseTurns struct{ turns sync.Map }

// pauseTurn is held by one pause of a copy, or by one check that no pause may overlap.
type pauseTurn struct {
	held  chan struct{} // cap 1
	edges atomic.Uint64 // counts the beginnings and ends of pauses; odd during one
}

func (p *pauseTurns) turnOf(id workload.CopyID) *pauseTurn {
	t, _ := p.turns.LoadOrStore(id, &pauseTurn{held: make(chan struct{}, 1)})
	return t.(*pauseTurn)
}

func (p *pauseTurns) edges(id workload.CopyID) uint64 {
	if t, ok := p.turns.Load(id); ok {
		return t.(*pauseTurn).edges.Load()
	}
	return 0
}

func (t *pauseTurn) take(ctx context.Context) error {
	select {
	case t.held <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (t *pauseTurn) give() { <-t.held }

// unpaused returns the result of a probe that no pause has influenced. A probe that overlaps a
// pause and does not pass is repeated, and the next pause waits for it. Frequent pauses therefore
// cannot hide a copy that hangs.
func (p *pauseTurns) unpaused(ctx context.Context, id workload.CopyID, probe func() workload.Probed) workload.Probed {
	before := p.edges(id)
	result := probe()
	if result.Outcome == workload.Passed || before%2 == 0 && p.edges(id) == before {
		return result
	}
	turn := p.turnOf(id)
	if turn.take(ctx) != nil {
		return workload.Probed{Outcome: workload.Unknown, Why: result.Why}
	}
	defer turn.give()
	return probe()
}
