package proxy

import (
	"context"
	"math/bits"
	"net/http"
	"slices"
	"sync"
	"time"
)

// A copy is an outlier if it fails while a sibling of its version works. The pool then leaves it out,
// and tries it again later. The figures are the defaults of Envoy's outlier detection.
const (
	outlierStreak   = 5                // requests in a row that fail, or get no answer
	firstEjection   = 30 * time.Second // it grows by as much with each further one
	longestEjection = 5 * time.Minute
	ejectionsEnd    = 10 * time.Minute // in service for so long, a copy begins anew

	// siblingFailures is how many of its last 32 requests a sibling that works may have failed.
	siblingFailures = 3
	// unansweredAfter is the least time without any answer after which a copy hangs.
	unansweredAfter = 5 * time.Second

	// A trial is a request to an outlier. One that can be repeated is preferred for trialPreference, waits
	// at least trialTimeout, and goes to a sibling if it fails. So no client pays for it.
	trialTimeout    = time.Second
	trialPreference = 10 * time.Second
	trialGap        = 5 * time.Second // between the starts of two trials
)

// record holds the recent outcomes of one copy. It is safe for concurrent use.
type record struct {
	mu        sync.Mutex
	recent    uint32    // a bit for each of the last outcomes; set: it failed
	succeeded time.Time // the last success

	failures   int       // in a row
	unanswered int       // requests that were sent since the last outcome
	failing    time.Time // when the first of the failures ended
	waiting    time.Time // when the first of the unanswered was sent

	ejected   time.Time // zero: the copy is in service
	trialAt   time.Time
	hangs     bool // it was ejected for giving no answers
	ejections int
	returned  time.Time
}

// sent records a request without a body. It returns since when the copy has left outlierStreak requests
// without an answer, if that is longer than limit.
func (r *record) sent(now time.Time, limit time.Duration) (since time.Time, hangs bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.unanswered++; r.unanswered == 1 {
		r.waiting = now
	}
	return r.waiting, r.unanswered > outlierStreak && now.Sub(r.waiting) >= limit && r.ejected.IsZero()
}

// forgetWaiting notes that the copy does not hang: it has begun an answer, or takes no connection.
func (r *record) forgetWaiting() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.unanswered = 0
}

// succeed records the success of a request that began at begun. An answer to an earlier request does
// not return an outlier that fails, because it may fail most requests and not all.
func (r *record) succeed(begun, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.recent, r.succeeded, r.failures, r.unanswered = r.recent<<1, now, 0, 0
	if !r.ejected.IsZero() && (r.hangs || begun.After(r.ejected)) {
		r.ejected, r.returned = time.Time{}, now
	}
}

// fail records a failure. It returns since when the copy has failed, if that makes it a candidate for ejection.
func (r *record) fail(now time.Time, answered bool) (since time.Time, candidate bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.failures++; r.failures == 1 {
		r.failing = now
	}
	if r.recent = r.recent<<1 | 1; answered {
		r.unanswered = 0
	}
	return r.failing, r.failures >= outlierStreak && r.ejected.IsZero()
}

// worksSince reports whether the copy is in service, has succeeded since a time, and seldom fails.
func (r *record) worksSince(since time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.ejected.IsZero() && !r.succeeded.Before(since) && r.failures == 0 && bits.OnesCount32(r.recent) <= siblingFailures
}

// eject leaves the copy out, for longer than the last time.
func (r *record) eject(now time.Time, hangs bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ejected.IsZero() && now.Sub(r.returned) >= ejectionsEnd {
		r.ejections = 0
	}
	r.ejections++
	r.ejected, r.hangs = now, hangs
	r.trialAt = now.Add(min(firstEjection*time.Duration(r.ejections), longestEjection))
}

func (r *record) isOutlier() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return !r.ejected.IsZero()
}

// admit reports whether the copy may get a request. An outlier admits one as a trial when its time is over.
func (r *record) admit(repeatable bool) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ejected.IsZero() {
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

// ejectIfAlone makes b an outlier if a sibling has worked since b began to fail. A sibling has the same
// version: a new one that fails everywhere must show that to the rollout.
func (p *pool) ejectIfAlone(b *backend, since time.Time, hangs bool) {
	if p != nil && slices.ContainsFunc(p.backends, func(o backend) bool {
		return o.endpoint != b.endpoint && o.counter == b.counter && o.record.worksSince(since)
	}) {
		b.record.eject(time.Now(), hangs)
	}
}

// hasOther reports whether a copy besides b is in service and was not tried.
func (p *pool) hasOther(b *backend, tried []*endpoint) bool {
	return slices.ContainsFunc(p.backends, func(o backend) bool {
		return o.endpoint != b.endpoint && !slices.Contains(tried, o.endpoint) && !o.record.isOutlier()
	})
}

// judge records the outcome of a request to x.asked.
func (x *exchange) judge(code int) {
	b, now := x.asked, time.Now()
	abandoned := code == StatusClientLeft && x.took >= abandonedAfter
	switch {
	case code/100 == 5 || abandoned:
		since, candidate := b.record.fail(now, !abandoned)
		if x.trial {
			b.record.eject(now, abandoned)
		} else if candidate {
			x.server.routing.Load().pools[x.target].ejectIfAlone(b, since, abandoned)
		}
	case code != StatusClientLeft:
		b.record.succeed(x.begun, now)
	}
}

// tryOutlier sends a request that can be repeated to an outlier. It returns nil if the request has to go elsewhere.
func (x *exchange) tryOutlier(r *http.Request, b *backend) *http.Response {
	ctx, cancel := context.WithCancel(r.Context()) // it ends with the request, if the answer is passed on
	begun := time.Now()
	late := time.AfterFunc(b.counter.slowAfter(trialTimeout), cancel)
	resp, err := b.send(r.WithContext(ctx), attempt{repeatable: true})
	if late.Stop() && err == nil && resp.StatusCode/100 != 5 {
		return resp
	}

	if cancel(); err == nil {
		resp.Body.Close()
	}
	x.inTrials += time.Since(begun)
	if r.Context().Err() == nil || time.Since(begun) >= abandonedAfter {
		b.record.eject(time.Now(), err != nil)
		b.counter.divert(b)
	}
	return nil
}
