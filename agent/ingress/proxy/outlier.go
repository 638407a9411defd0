package proxy

import (
	"context"
	"math/bits"
	"net/http"
	"slices"
	"sync"
	"time"
)

// A copy is an outlier if it fails while another copy of its version works. The pool then ejects it, and tries it again
// later. The figures are the defaults of Envoy's outlier detection.
const (
	outlierStreak      = 5                // failed or unanswered requests in a row after which a copy may be ejected
	firstEjection      = 30 * time.Second // length of the first ejection; each further one is longer by as much
	longestEjection    = 5 * time.Minute
	ejectionResetAfter = 10 * time.Minute // after so long in service, a copy's count of ejections is reset

	// A failing copy is ejected only if another copy of the same version is healthy. siblingFailures is how many of its last
	// 32 requests a healthy copy may have failed.
	siblingFailures = 3
	// minHangTime is the minimum time without any response after which a copy counts as hanging.
	minHangTime = 5 * time.Second

	// An ejected copy is retested with a real request, called a trial. The preferred trial is a duplicate of a GET or HEAD,
	// because another copy can answer the client meanwhile. trialTimeout is the minimum time allowed for that duplicate.
	// trialPreference is how long to wait for such a request before any request will do.
	trialTimeout    = time.Second
	trialPreference = 10 * time.Second
	trialGap        = 5 * time.Second // minimum time between the starts of two trial requests
)

// copyHealth holds the recent request outcomes of one copy, for outlier detection. It is safe for concurrent use.
type copyHealth struct {
	mu          sync.Mutex
	recent      uint32    // one bit for each of the last 32 requests, set if it failed
	lastSuccess time.Time // time of the last successful request

	failures     int       // consecutive failures
	unanswered   int       // requests sent since the copy last responded or a dial failed
	failingSince time.Time // when the current streak of failures began
	waitingSince time.Time // when the first unanswered request was sent

	ejectedAt  time.Time // when the copy was ejected; zero while it is in service
	trialAt    time.Time
	hangs      bool // it was ejected for giving no answers
	ejections  int
	returnedAt time.Time
}

// recordSentAndDetectHang counts a bodyless request as awaiting a response, and checks whether the copy is hung. It is hung if more than
// outlierStreak requests are unanswered, and the first was sent at least hangThreshold ago. The returned time is when that
// first request was sent.
func (h *copyHealth) recordSentAndDetectHang(now time.Time, hangThreshold time.Duration) (unansweredSince time.Time, isHung bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.unanswered++; h.unanswered == 1 {
		h.waitingSince = now
	}
	return h.waitingSince, h.unanswered > outlierStreak && now.Sub(h.waitingSince) >= hangThreshold && h.ejectedAt.IsZero()
}

// resetUnanswered restarts hang detection. Call it when a response begins. Also call it when a dial fails, because that
// request never reached the copy and must not count as unanswered.
func (h *copyHealth) resetUnanswered() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.unanswered = 0
}

// recordSuccess records a successful request, and returns an ejected copy to service. Any success ends an ejection for
// hanging. An ejection for errors ends only if the request was sent after it, since an older request says nothing about a
// recovery.
func (h *copyHealth) recordSuccess(begun, now time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.recent, h.lastSuccess, h.failures, h.unanswered = h.recent<<1, now, 0, 0
	if !h.ejectedAt.IsZero() && (h.hangs || begun.After(h.ejectedAt)) {
		h.ejectedAt, h.returnedAt = time.Time{}, now
	}
}

// recordFailure records a failed request. It returns when the current streak of failures began, and whether the streak makes
// the copy a candidate for ejection.
func (h *copyHealth) recordFailure(now time.Time, answered bool) (since time.Time, candidate bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.failures++; h.failures == 1 {
		h.failingSince = now
	}
	if h.recent = h.recent<<1 | 1; answered {
		h.unanswered = 0
	}
	return h.failingSince, h.failures >= outlierStreak && h.ejectedAt.IsZero()
}

// worksSince reports whether the copy is in service, has succeeded since a time, and seldom fails.
func (h *copyHealth) worksSince(since time.Time) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.ejectedAt.IsZero() && !h.lastSuccess.Before(since) && h.failures == 0 && bits.OnesCount32(h.recent) <= siblingFailures
}

// eject takes the copy out of service, each time for longer, up to longestEjection.
func (h *copyHealth) eject(now time.Time, hangs bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.ejectedAt.IsZero() && now.Sub(h.returnedAt) >= ejectionResetAfter {
		h.ejections = 0
	}
	h.ejections++
	h.ejectedAt, h.hangs = now, hangs
	h.trialAt = now.Add(min(firstEjection*time.Duration(h.ejections), longestEjection))
}

func (h *copyHealth) isOutlier() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return !h.ejectedAt.IsZero()
}

// allowRequest reports whether the copy may get a request. An ejected copy admits one request as a trial when its ejection has run
// out.
func (h *copyHealth) allowRequest(repeatable bool) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.ejectedAt.IsZero() {
		return true
	}
	now, due := time.Now(), h.trialAt
	if !repeatable {
		due = due.Add(trialPreference)
	}
	if now.Before(due) {
		return false
	}
	h.trialAt = now.Add(trialGap)
	return true
}

// ejectIfSiblingWorks ejects b if another copy of the same version has worked since b began to fail. Other versions do not
// count, so that a rollout can see a new version that fails everywhere.
func (p *pool) ejectIfSiblingWorks(b *backend, since time.Time, hangs bool) {
	if p != nil && slices.ContainsFunc(p.backends, func(o backend) bool {
		return o.endpoint != b.endpoint && o.counter == b.counter && o.health.worksSince(since)
	}) {
		b.health.eject(time.Now(), hangs)
	}
}

// hasOtherUntriedBackend reports whether a copy besides b is in service and was not tried.
func (p *pool) hasOtherUntriedBackend(b *backend, tried []*endpoint) bool {
	return slices.ContainsFunc(p.backends, func(o backend) bool {
		return o.endpoint != b.endpoint && !slices.Contains(tried, o.endpoint) && !o.health.isOutlier()
	})
}

// recordOutcome updates the health of the copy that got the request, and ejects the copy if it has become an outlier.
func (e *exchange) recordOutcome(code int) {
	b, now := e.chosen, time.Now()
	abandoned := code == StatusClientLeft && e.took >= abandonedAfter
	switch {
	case code/100 == 5 || abandoned:
		since, candidate := b.health.recordFailure(now, !abandoned)
		if e.testsEjectedBackend {
			b.health.eject(now, abandoned)
		} else if candidate {
			e.server.routing.Load().pools[e.target].ejectIfSiblingWorks(b, since, abandoned)
		}
	case code != StatusClientLeft:
		b.health.recordSuccess(e.begun, now)
	}
}

// probeEjectedBackend sends an ejected copy a duplicate of a repeatable request, in the background. No client waits for the response.
func probeEjectedBackend(r *http.Request, b *backend) {
	ctx, cancel := context.WithTimeout(context.Background(), b.counter.slowResponseThreshold(trialTimeout))
	duplicate := r.Clone(ctx)
	go func() {
		defer cancel()
		begun := time.Now()
		resp, err := b.send(duplicate, attemptOptions{repeatable: true})
		if err == nil {
			resp.Body.Close()
		}

		if err == nil && resp.StatusCode/100 != 5 {
			b.health.recordSuccess(begun, time.Now())
			return
		}
		b.health.eject(time.Now(), err != nil)
		b.counter.countFailureForEjectedBackend(b)
	}()
}
