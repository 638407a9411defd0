//go:build linux

package mirrors

// This file has the home's side of a group round, which captures the data of several copies at the same instant for
// their mirrors. Each mirror is fetched by its own HTTP request. The handlers of those requests synchronize at barriers, so
// that all copies can be paused together while their files are scanned.

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// groupSnapshotKey identifies, on the home, one round of a group of mirrors.
type groupSnapshotKey struct {
	holder string
	groupRoundHeader
}

// groupSnapshot coordinates the HTTP requests that snapshot several copies at the same instant, one request for each mirror.
// Manager.mu guards it.
type groupSnapshot struct {
	requests int // number of requests that are being served
	next     *barrier
	sent     map[workload.CopyID]time.Time // start time of each request that has sent all its data, by copy
}

// barrier makes the HTTP requests of a group snapshot wait for each other. A failed request does not block the rest for
// ever: the client either repeats it or cancels them all.
type barrier struct {
	arrived    int
	allArrived chan struct{} // closed when all requests of the group have reached this barrier

	// pauses groups the copies that must be paused for the snapshot by their time limit. Running copies share one short
	// pause. Stopped copies have a much longer limit and form their own group, so that their slow scan does not keep the
	// running copies paused.
	pauses map[time.Duration]*multiCopyPause
}

func newBarrier() *barrier {
	return &barrier{allArrived: make(chan struct{}), pauses: map[time.Duration]*multiCopyPause{}}
}

// groupSnapshotMember is one HTTP request's handle on a snapshot that covers several copies at once. Its methods must not be
// called concurrently.
type groupSnapshotMember struct {
	manager *Manager
	key     groupSnapshotKey
	group   *groupSnapshot
	copy    workload.CopyID
	limit   time.Duration

	shared  *multiCopyPause // the group pause that includes this request's copy; nil if it needs no pause
	release func() bool     // calls shared.release, at most once
}

// joinGroupSnapshot registers the request for one copy's data with a snapshot that covers several copies. When the request ends,
// the caller must call the leave method of the result.
func (mgr *Manager) joinGroupSnapshot(key groupSnapshotKey, id workload.CopyID, maxPause time.Duration) *groupSnapshotMember {
	mgr.mu.Lock()
	defer mgr.mu.Unlock()
	if mgr.groupSnapshots[key] == nil {
		mgr.groupSnapshots[key] = &groupSnapshot{next: newBarrier(), sent: map[workload.CopyID]time.Time{}}
	}
	mgr.groupSnapshots[key].requests++
	return &groupSnapshotMember{manager: mgr, key: key, group: mgr.groupSnapshots[key], copy: id, limit: maxPause}
}

// leave removes this request from its group snapshot. If it was the last one that needed the copies to stay paused, they are
// resumed.
func (m *groupSnapshotMember) leave() {
	if m.shared != nil {
		m.release()
	}

	m.manager.mu.Lock()
	defer m.manager.mu.Unlock()
	if m.group.requests--; m.group.requests == 0 {
		delete(m.manager.groupSnapshots, m.key)
	}
}

// markDataSent records that this copy's data has been sent. Once that is true of all copies in the group, it marks them as
// mirrored. The receiving host commits none of them before then.
func (m *groupSnapshotMember) markDataSent(begun time.Time) {
	m.manager.mu.Lock()
	m.group.sent[m.copy] = begun
	sent := maps.Clone(m.group.sent)
	m.manager.mu.Unlock()

	if len(sent) == m.key.members {
		for id, begun := range sent {
			m.manager.markSentToMirror(topology.CopyKey(id), begun)
		}
	}
}

// awaitOtherMembers implements transfer.SnapshotOptions.AwaitOthers.
func (m *groupSnapshotMember) awaitOtherMembers(ctx context.Context, wantsPause bool) (anyWantsPause bool, err error) {
	b := m.arriveAtBarrier(wantsPause)
	select {
	case <-b.allArrived:
		return len(b.pauses) > 0, nil
	case <-ctx.Done():
		return false, context.Cause(ctx)
	}
}

func (m *groupSnapshotMember) arriveAtBarrier(wantsPause bool) *barrier {
	m.manager.mu.Lock()
	defer m.manager.mu.Unlock()
	b := m.group.next
	m.shared = nil
	if wantsPause {
		if b.pauses[m.limit] == nil {
			b.pauses[m.limit] = &multiCopyPause{begun: make(chan struct{}), succeeded: make(chan struct{})}
		}
		m.shared = b.pauses[m.limit]
		m.shared.copies = append(m.shared.copies, m.copy)
		m.shared.scanning.Add(1)
		m.release = sync.OnceValue(m.shared.release)
	}
	if b.arrived++; b.arrived == m.key.members {
		close(b.allArrived)
		m.group.next = newBarrier()
	}
	return b
}

// pauseCopies implements transfer.SnapshotOptions.Pause. The first request begins the pause, and the last one to finish its scan ends it.
func (m *groupSnapshotMember) pauseCopies(ctx context.Context, limit time.Duration) (workload.Pause, error) {
	shared := m.shared
	if err := shared.begin(ctx, m.manager.cfg.Pause, limit); err != nil {
		return workload.Pause{}, err
	}

	pause := shared.pause
	pause.Resume = func() error {
		if isLast := m.release(); isLast {
			return shared.resumeErr
		}
		// Other copies of the group are still being scanned, so wait until the pause has ended successfully. If it fails,
		// the request that ends it returns the error, and the client then cancels this one.
		select {
		case <-shared.succeeded:
			return nil
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return pause, nil
}

// multiCopyPause suspends several copies together, so that their files can be scanned in a mutually consistent state.
type multiCopyPause struct {
	copies   []workload.CopyID // the copies to suspend; the list no longer changes once the pause begins
	scanning atomic.Int64      // number of unfinished file scans; the copies are resumed when it reaches 0

	claimed  atomic.Bool   // set by the first caller of begin, which is the one that suspends the copies
	begun    chan struct{} // closed when the next two fields are set
	pause    workload.Pause
	pauseErr error

	succeeded chan struct{} // closed when the pause has ended successfully; never closed if it was cut short
	resumeErr error         // result of resuming the copies; read only by the goroutine that resumed them
}

// begin returns once the copies are paused. The first caller pauses them, and the others wait for its result.
func (p *multiCopyPause) begin(ctx context.Context, pause pauseFunc, limit time.Duration) error {
	if p.claimed.CompareAndSwap(false, true) {
		p.pause, p.pauseErr = pause(ctx, slices.SortedFunc(slices.Values(p.copies), workload.CopyID.Compare), limit)
		close(p.begun)
	}
	select {
	case <-p.begun:
		return p.pauseErr
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// release records that one copy's file scan is finished. After the last scan, it resumes all the paused copies and returns
// true.
func (p *multiCopyPause) release() (isLast bool) {
	if p.scanning.Add(-1) > 0 {
		return false
	}
	if p.claimed.Load() && p.pauseErr == nil {
		if p.resumeErr = p.pause.Resume(); p.resumeErr == nil {
			close(p.succeeded)
		}
	}
	return true
}
