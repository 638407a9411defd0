package copies

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// Pause suspends the given copies so that their data can be snapshotted. It also suspends the other copies and the one-off
// commands that can write to their volumes, and delays new exec commands. Stopped or unknown copies can be paused too. The pause lasts until the
// caller calls Resume on the result, or until the time limit. Resume returns an error if the data may have changed
// meanwhile: the limit passed (workload.ErrPauseLimit), or a copy started, stopped or exited.
//
// Pause first waits for any other pause, start or stop of these copies. If the previous pause made a health check fail, it
// also waits for that check's retry. The context bounds only this call, not the pause. Resume may be called more than once.
func (m *Manager) Pause(ctx context.Context, ids []workload.CopyID, limit time.Duration) (p workload.Pause, err error) {
	driver, ok := m.cfg.Driver.(workload.Pauser)
	if !ok {
		return p, fmt.Errorf("pause %s: the driver of this host cannot pause copies", ids[0])
	}
	select {
	case <-m.adopted: // before adoption, the driver would mistake a running copy for a stopped one
	case <-ctx.Done():
		return p, fmt.Errorf("pause %s: wait for the adoption of copies: %w", ids[0], ctx.Err())
	}

	oneOffStarts := m.oneOffStarts(ids...)
	writers := m.copiesWritingToDirsOf(ids)
	var ends []func() error
	finish := sync.OnceValue(func() (err error) {
		for _, end := range slices.Backward(ends) {
			err = cmp.Or(end(), err)
		}
		if err == nil && m.oneOffStarts(ids...) != oneOffStarts {
			return fmt.Errorf("pause %s: a one-off command has begun to use a paused volume", ids[0])
		}
		if err == nil && slices.ContainsFunc(m.copiesWritingToDirsOf(ids), func(w workload.CopyID) bool { return !slices.Contains(writers, w) }) {
			return fmt.Errorf("pause %s: another copy has begun to use a paused volume", ids[0])
		}
		return err
	})

	// Take all locks before pausing anything, so that waiting for a lock does not lengthen the pause. The list is sorted,
	// which prevents deadlocks.
	for _, w := range writers {
		lock := m.pauses.lockOf(w)
		if err := lock.lock(ctx); err != nil {
			_ = finish() // nothing is paused yet, so this only releases the locks
			return p, fmt.Errorf("pause %s: wait for another pause or a check: %w", w, err)
		}
		lock.transitions.Add(1)
		ends = append(ends, func() error {
			lock.transitions.Add(1)
			lock.unlock()
			return nil
		})
	}

	if p, err = driver.Pause(ctx, writers, limit); err != nil {
		_ = finish() // release the locks; the error to return is the driver's
		return p, err
	}
	ends = append(ends, p.Resume)
	late := time.AfterFunc(limit+pauseSlack, func() { _ = finish() }) // release the locks even if the caller hangs, since health checks need them
	p.Resume = func() error {
		late.Stop()
		return finish()
	}
	return p, nil
}

// copiesWritingToDirsOf is copiesWritingToDirOf for several copies.
func (m *Manager) copiesWritingToDirsOf(ids []workload.CopyID) (writers []workload.CopyID) {
	for _, id := range ids {
		writers = append(writers, m.copiesWritingToDirOf(id)...)
	}
	slices.SortFunc(writers, workload.CopyID.Compare)
	return slices.Compact(writers)
}

// pauseSlack is how long after a pause's time limit the Manager ends the pause itself. The delay lets the driver's limit
// expire first, so that Resume reports the expiry.
const pauseSlack = 10 * time.Millisecond

// pauseLocks holds a pauseLock for each copy that was ever paused.
type pauseLocks struct{ locks sync.Map }

// pauseLock serialises the pauses of one copy. A health check that is being retried also takes it, to keep the copy from
// being paused again meanwhile.
type pauseLock struct {
	held        chan struct{} // channel of capacity 1 that is full while the lock is held
	transitions atomic.Uint64 // incremented when a pause begins and when it ends, so it is odd during a pause
}

func (p *pauseLocks) lockOf(id workload.CopyID) *pauseLock {
	t, _ := p.locks.LoadOrStore(id, &pauseLock{held: make(chan struct{}, 1)})
	return t.(*pauseLock)
}

func (p *pauseLocks) pauseTransitionCount(id workload.CopyID) uint64 {
	if t, ok := p.locks.Load(id); ok {
		return t.(*pauseLock).transitions.Load()
	}
	return 0
}

func (l *pauseLock) lock(ctx context.Context) error {
	select {
	case l.held <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (l *pauseLock) unlock() { <-l.held }

// probeWithRetryAfterPause returns the result of a probe that no pause has influenced. A probe that overlaps a pause and does not pass
// is repeated, and the next pause waits for it. Frequent pauses therefore cannot hide a copy that hangs.
func (p *pauseLocks) probeWithRetryAfterPause(ctx context.Context, id workload.CopyID, probe func() workload.Probed) workload.Probed {
	before := p.pauseTransitionCount(id)
	result := probe()
	if result.Outcome == workload.Passed || before%2 == 0 && p.pauseTransitionCount(id) == before {
		return result
	}
	lock := p.lockOf(id)
	if lock.lock(ctx) != nil {
		return workload.Probed{Outcome: workload.Unknown, Why: result.Why}
	}
	defer lock.unlock()
	return probe()
}
