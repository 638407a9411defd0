//go:build linux

package mirrors

// This file has the source host's side of a group update, which captures the data of several copies at the same instant for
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
	"github.com/ganglion-mesh/ganglion/workload"
)

// captureKey identifies, on the source host, one update of a group of mirrors.
type captureKey struct {
	holder string
	jointHeader
}

// jointCapture coordinates the HTTP requests that snapshot several copies at the same instant, one request for each mirror.
// Keeper.mu guards it.
type jointCapture struct {
	requests int // number of requests that are being served
	next     *barrier
	sent     map[workload.CopyID]time.Time // start time of each request that has sent all its data, by copy
}

// barrier makes the HTTP requests of a group snapshot wait for each other. A failed request does not block the rest for
// ever: the client either repeats it or cancels them all.
type barrier struct {
	arrived int
	over    chan struct{} // closed when all requests of the group have reached this barrier

	// pauses groups the copies that must be paused for the snapshot by their time limit. Running copies share one short
	// pause. Stopped copies have a much longer limit and form their own group, so that their slow scan does not keep the
	// running copies paused.
	pauses map[time.Duration]*sharedPause
}

func newBarrier() *barrier {
	return &barrier{over: make(chan struct{}), pauses: map[time.Duration]*sharedPause{}}
}

// jointCaptureRequest is one HTTP request's handle on a snapshot that covers several copies at once. Its methods must not be
// called concurrently.
type jointCaptureRequest struct {
	k     *Keeper
	key   captureKey
	joint *jointCapture
	copy  workload.CopyID
	limit time.Duration

	shared  *sharedPause // the group pause that includes this request's copy; nil if it needs no pause
	release func() bool  // calls shared.release, at most once
}

// joinCapture registers the request for one copy's data with a snapshot that covers several copies. When the request ends,
// the caller must call the leave method of the result.
func (k *Keeper) joinCapture(key captureKey, id workload.CopyID, limit time.Duration) *jointCaptureRequest {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.captures[key] == nil {
		k.captures[key] = &jointCapture{next: newBarrier(), sent: map[workload.CopyID]time.Time{}}
	}
	k.captures[key].requests++
	return &jointCaptureRequest{k: k, key: key, joint: k.captures[key], copy: id, limit: limit}
}

// leave removes this request from its group snapshot. If it was the last one that needed the copies to stay paused, they are
// resumed.
func (p *jointCaptureRequest) leave() {
	if p.shared != nil {
		p.release()
	}

	p.k.mu.Lock()
	defer p.k.mu.Unlock()
	if p.joint.requests--; p.joint.requests == 0 {
		delete(p.k.captures, p.key)
	}
}

// noteSent records that this copy's data has been sent. Once that is true of all copies in the group, it marks them as
// mirrored. The receiving host commits none of them before then.
func (p *jointCaptureRequest) noteSent(begun time.Time) {
	p.k.mu.Lock()
	p.joint.sent[p.copy] = begun
	sent := maps.Clone(p.joint.sent)
	p.k.mu.Unlock()

	if len(sent) == p.key.members {
		for id, begun := range sent {
			p.k.markSentToMirror(topology.CopyKey(id), begun)
		}
	}
}

// awaitOthers implements transfer.Capture.AwaitOthers.
func (p *jointCaptureRequest) awaitOthers(ctx context.Context, wantsPause bool) (anyWantsPause bool, err error) {
	b := p.arrive(wantsPause)
	select {
	case <-b.over:
		return len(b.pauses) > 0, nil
	case <-ctx.Done():
		return false, context.Cause(ctx)
	}
}

func (p *jointCaptureRequest) arrive(wantsPause bool) *barrier {
	p.k.mu.Lock()
	defer p.k.mu.Unlock()
	b := p.joint.next
	p.shared = nil
	if wantsPause {
		if b.pauses[p.limit] == nil {
			b.pauses[p.limit] = &sharedPause{begun: make(chan struct{}), held: make(chan struct{})}
		}
		p.shared = b.pauses[p.limit]
		p.shared.copies = append(p.shared.copies, p.copy)
		p.shared.scanning.Add(1)
		p.release = sync.OnceValue(p.shared.release)
	}
	if b.arrived++; b.arrived == p.key.members {
		close(b.over)
		p.joint.next = newBarrier()
	}
	return b
}

// pause implements transfer.Capture.Pause. The first request begins the pause, and the last one to finish its scan ends it.
func (p *jointCaptureRequest) pause(ctx context.Context, limit time.Duration) (workload.Pause, error) {
	shared := p.shared
	if err := shared.begin(ctx, p.k.cfg.Pause, limit); err != nil {
		return workload.Pause{}, err
	}

	pause := shared.pause
	pause.Resume = func() error {
		if isLast := p.release(); isLast {
			return shared.resumeErr
		}
		// Other copies of the group are still being scanned, so wait until the pause has ended successfully. If it fails,
		// the request that ends it returns the error, and the client then cancels this one.
		select {
		case <-shared.held:
			return nil
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return pause, nil
}

// sharedPause suspends several copies together, so that their files can be scanned in a mutually consistent state.
type sharedPause struct {
	copies   []workload.CopyID // the copies to suspend; the list no longer changes once the pause begins
	scanning atomic.Int64      // number of unfinished file scans; the copies are resumed when it reaches 0

	claimed  atomic.Bool   // set by the first caller of begin, which is the one that suspends the copies
	begun    chan struct{} // closed when the next two fields are set
	pause    workload.Pause
	pauseErr error

	held      chan struct{} // closed when the pause has ended successfully; never closed if it was cut short
	resumeErr error         // result of resuming the copies; read only by the goroutine that resumed them
}

// begin returns once the copies are paused. The first caller pauses them, and the others wait for its result.
func (s *sharedPause) begin(ctx context.Context, pause pauseFunc, limit time.Duration) error {
	if s.claimed.CompareAndSwap(false, true) {
		s.pause, s.pauseErr = pause(ctx, slices.SortedFunc(slices.Values(s.copies), workload.CopyID.Compare), limit)
		close(s.begun)
	}
	select {
	case <-s.begun:
		return s.pauseErr
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// release records that one copy's file scan is finished. After the last scan, it resumes all the paused copies and returns
// true.
func (s *sharedPause) release() (isLast bool) {
	if s.scanning.Add(-1) > 0 {
		return false
	}
	if s.claimed.Load() && s.pauseErr == nil {
		if s.resumeErr = s.pause.Resume(); s.resumeErr == nil {
			close(s.held)
		}
	}
	return true
}
