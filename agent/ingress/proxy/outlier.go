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

// recordSent counts a bodyless request as awaiting a response, and checks whether the copy is hung. It is hung if more than
// outlierStreak requests are unanswered, and the first was sent at least hangThreshold ago. The returned time is when that
// first request was sent.
func (r *copyHealth) recordSent(now time.Time, limit time.Duration) (since time.Time, hangs bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.unanswered++; r.unanswered == 1 {
		r.waitingSince = now
	}
	return r.waitingSince, r.unanswered > outlierStreak && now.Sub(r.waitingSince) >= limit && r.ejectedAt.IsZero()
}

// resetUnanswered restarts hang detection. Call it when a response begins. Also call it when a dial fails, because that
// request never reached the copy and must not count as unanswered.
func (r *copyHealth) resetUnanswered() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.unanswered = 0
}

// recordSuccess records a successful request, and returns an ejected copy to service. Any success ends an ejection for
// hanging. An ejection for errors ends only if the request was sent after it, since an older request says nothing about a
// recovery.
func (r *copyHealth) recordSuccess(begun, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.recent, r.lastSuccess, r.failures, r.unanswered = r.recent<<1, now, 0, 0
	if !r.ejectedAt.IsZero() && (r.hangs || begun.After(r.ejectedAt)) {
		r.ejectedAt, r.returnedAt = time.Time{}, now
	}
}

// recordFailure records a failed request. It returns when the current streak of failures began, and whether the streak makes
// the copy a candidate for ejection.
func (r *copyHealth) recordFailure(now time.Time, answered bool) (since time.Time, candidate bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.failures++; r.failures == 1 {
		r.failingSince = now
	}
	if r.recent = r.recent<<1 | 1; answered {
		r.unanswered = 0
	}
	return r.failingSince, r.failures >= outlierStreak && r.ejectedAt.IsZero()
}

// worksSince reports whether the copy is in service, has succeeded since a time, and seldom fails.
func (r *copyHealth) worksSince(since time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.ejectedAt.IsZero() && !r.lastSuccess.Before(since) && r.failures == 0 && bits.OnesCount32(r.recent) <= siblingFailures
}

// eject takes the copy out of service, each time for longer, up to longestEjection.
func (r *copyHealth) eject(now time.Time, hangs bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ejectedAt.IsZero() && now.Sub(r.returnedAt) >= ejectionResetAfter {
		r.ejections = 0
	}
	r.ejections++
	r.ejectedAt, r.hangs = now, hangs
	r.trialAt = now.Add(min(firstEjection*time.Duration(r.ejections), longestEjection))
}

func (r *copyHealth) isOutlier() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return !r.ejectedAt.IsZero()
}

// admit reports whether the copy may get a request. An ejected copy admits one request as a trial when its ejection has run
// out.
func (r *copyHealth) admit(repeatable bool) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ejectedAt.IsZero() {
		return true
	}
	now, due := time.Now(), r.trialAt
	if !repeatable {
		due = due.Add(trialPreference)
	}
	if now.Before(due) {
		return false
	}
	r.trialAt = now.Add(trialGap)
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
func (x *exchange) recordOutcome(code int) {
	b, now := x.chosen, time.Now()
	abandoned := code == StatusClientLeft && x.took >= abandonedAfter
	switch {
	case code/100 == 5 || abandoned:
		since, candidate := b.health.recordFailure(now, !abandoned)
		if x.trial {
			b.health.eject(now, abandoned)
		} else if candidate {
			x.server.routing.Load().pools[x.target].ejectIfSiblingWorks(b, since, abandoned)
		}
	case code != StatusClientLeft:
		b.health.recordSuccess(x.begun, now)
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
		b.counter.countBypassAsFailure(b)
	}()
}
