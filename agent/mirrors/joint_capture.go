//go:build linux

package mirrors

// This file has the source host's side of a joint round, which updates several mirrors to the same instant. Each mirror is
// fetched by its own HTTP request. The requests wait for each other twice, as transfer.Capture.AwaitOthers describes, and
// then share one pause of the copies.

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

// captureKey identifies a joint round (an update of several mirrors at once) on the source host.
type captureKey struct {
	holder string
	jointHeader
}

// jointCapture is the state that the requests of one joint round share. Keeper.mu guards it.
type jointCapture struct {
	requests int // number of requests that are being served
	next     *barrier
	sent     map[workload.CopyID]time.Time // start time of each request that has sent all its data, by copy
}

// barrier is a point at which each request of a joint round waits for all others. If one request fails, the mirrors' host
// repeats it or cancels the rest.
type barrier struct {
	arrived int
	over    chan struct{} // closed when all have arrived

	// pauses groups the requests that need their copy paused, by the longest pause allowed. Only a stopped copy has a
	// different limit: its scan may take minutes, and must not keep the running copies paused.
	pauses map[time.Duration]*sharedPause
}

func newBarrier() *barrier {
	return &barrier{over: make(chan struct{}), pauses: map[time.Duration]*sharedPause{}}
}

// jointCaptureRequest is the part of one request in a jointCapture. Its methods must not be called concurrently.
type jointCaptureRequest struct {
	k     *Keeper
	key   captureKey
	joint *jointCapture
	copy  workload.CopyID
	limit time.Duration

	shared  *sharedPause // the pause that this request asked for at the last barrier; nil if it needs none
	release func() bool  // calls shared.release, at most once
}

// joinCapture adds the request for a copy to its joint round. The caller must call leave.
func (k *Keeper) joinCapture(key captureKey, id workload.CopyID, limit time.Duration) *jointCaptureRequest {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.captures[key] == nil {
		k.captures[key] = &jointCapture{next: newBarrier(), sent: map[workload.CopyID]time.Time{}}
	}
	k.captures[key].requests++
	return &jointCaptureRequest{k: k, key: key, joint: k.captures[key], copy: id, limit: limit}
}

// leave removes this request from its joint round, and releases its share of the pause.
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

// noteSent records that this request has sent all its data. The copies count as mirrored only once every request has done
// so, because the mirrors' host commits nothing before that.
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
		// If the copies did not stay paused throughout, only the last request to finish reports the error. The mirrors' host
		// then cancels the other requests.
		select {
		case <-shared.held:
			return nil
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return pause, nil
}

// sharedPause is one pause for the scans of several copies.
type sharedPause struct {
	copies   []workload.CopyID // the copies to pause; complete once all requests have reached the barrier
	scanning atomic.Int64      // number of requests that still need the pause

	claimed  atomic.Bool   // set by the first request, which starts the pause
	begun    chan struct{} // closed when the next two fields are set
	pause    workload.Pause
	pauseErr error

	held      chan struct{} // closed after the copies are resumed, but only if they stayed paused throughout
	resumeErr error         // result of resuming the copies; only the last request reads it
}

// begin pauses the copies, or waits for the request that does.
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

// release records that one request needs the pause no longer. The last one resumes the copies.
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
