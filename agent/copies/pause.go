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

// Pause freezes every process that can write to the directory of one of the copies, for at most limit. That includes the
// copies that borrow a volume for writing. The returned Resume function ends the pause. Resume returns an error if the pause
// was broken: the limit passed (workload.ErrPauseLimit), or a copy exited or was started, restarted or stopped. A command
// that is attached during the pause waits for its end. A copy that does not run, or that this host does not know, can be
// paused too.
//
// Pause first waits for an earlier pause of each copy, for a start or stop in progress, and for a check that is repeated
// because of a pause. ctx bounds this call, not the pause itself. Resume may be called more than once.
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

	writers := m.copiesWritingToDirsOf(ids)
	var ends []func() error
	finish := sync.OnceValue(func() (err error) {
		for _, end := range slices.Backward(ends) {
			err = cmp.Or(end(), err)
		}
		if err == nil && slices.ContainsFunc(m.copiesWritingToDirsOf(ids), func(w workload.CopyID) bool { return !slices.Contains(writers, w) }) {
			return fmt.Errorf("pause %s: another copy has begun to use a paused volume", ids[0])
		}
		return err
	})

	for _, w := range writers { // take all locks first, so that no copy is paused while waiting; sorted to avoid deadlock
		lock := m.pauses.lockOf(w)
		if err := lock.lock(ctx); err != nil {
			_ = finish() // nothing is paused yet, so this only releases the locks
			return p, fmt.Errorf("pause %s: wait for another pause or a check: %w", w, err)
		}
		lock.edges.Add(1)
		ends = append(ends, func() error {
			lock.edges.Add(1)
			lock.unlock()
			return nil
		})
	}

	if p, err = driver.Pause(ctx, writers, limit); err != nil {
		_ = finish() // release the locks; the error to return is the driver's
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

// pauseLock is held by one pause of a copy, or by one check that no pause may overlap.
type pauseLock struct {
	held  chan struct{} // channel of capacity 1 that is full while the lock is held
	edges atomic.Uint64 // incremented when a pause begins and when it ends, so it is odd during a pause
}

func (p *pauseLocks) lockOf(id workload.CopyID) *pauseLock {
	t, _ := p.locks.LoadOrStore(id, &pauseLock{held: make(chan struct{}, 1)})
	return t.(*pauseLock)
}

func (p *pauseLocks) pauseTransitionCount(id workload.CopyID) uint64 {
	if t, ok := p.locks.Load(id); ok {
		return t.(*pauseLock).edges.Load()
	}
	return 0
}

func (t *pauseLock) lock(ctx context.Context) error {
	select {
	case t.held <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (t *pauseLock) unlock() { <-t.held }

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
