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
// copies that borrow a volume for writing. The returned Resume ends the pause. It fails if the pause did not hold throughout:
// limit passed (workload.ErrPauseLimit), or a copy exited or was started, restarted or stopped. An attached command that
// would begin meanwhile waits for the end of the pause. A copy that does not run, or that this host does not know, can be
// paused too.
//
// Pause first waits for an earlier pause of each copy, for a start or stop in progress, and for a
// check that is repeated because of a pause. ctx bounds only the call. Resume may be called again.
func (m *Manager) Pause(ctx context.Context, ids []workload.CopyID, limit time.Duration) (p workload.Pause, err error) {
	driver, ok := m.cfg.Driver.(workload.Pauser)
	if !ok {
		return p, fmt.Errorf("pause %s: the driver of this host cannot pause copies", ids[0])
	}
	select {
	case <-m.adopted: // before that, the driver would take a running copy for a stopped one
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

	for _, w := range writers { // lock all before pausing any, so that no copy is paused during this wait; sorted, against deadlock
		lock := m.pauses.lockOf(w)
		if err := lock.lock(ctx); err != nil {
			_ = finish() // it only releases the locks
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

// copiesWritingToDirsOf is copiesWritingToDirOf for several copies.
func (m *Manager) copiesWritingToDirsOf(ids []workload.CopyID) (writers []workload.CopyID) {
	for _, id := range ids {
		writers = append(writers, m.copiesWritingToDirOf(id)...)
	}
	slices.SortFunc(writers, workload.CopyID.Compare)
	return slices.Compact(writers)
}

// pauseSlack is how long after its limit the Manager ends a pause by itself. It lets the driver's limit pass first, so that
// Resume reports that.
const pauseSlack = 10 * time.Millisecond

// pauseLocks holds a pauseLock for each copy that was ever paused.
type pauseLocks struct{ locks sync.Map }

// pauseLock is held by one pause of a copy, or by one check that no pause may overlap.
type pauseLock struct {
	held  chan struct{} // cap 1
	edges atomic.Uint64 // counts the beginnings and ends of pauses; odd during one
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

// probeUnpaused returns the result of a probe that no pause has influenced. A probe that overlaps a pause and does not pass
// is repeated, and the next pause waits for it. Frequent pauses therefore cannot hide a copy that hangs.
func (p *pauseLocks) probeUnpaused(ctx context.Context, id workload.CopyID, probe func() workload.Probed) workload.Probed {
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
