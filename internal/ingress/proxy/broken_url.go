package proxy

import (
	"hash/maphash"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// A crawler that requests one broken URL must not look like an outage. A failed GET or HEAD of a path that has never worked
// is therefore "stray", and does not count against the app. This applies to only one path at a time, and to at most
// maxIgnoredErrorsPerMinute requests a minute.
const (
	maxIgnoredErrorsPerMinute = 20
	// Errors are ignored for only one broken URL at a time. brokenPathRetention is how long that URL must go without an error
	// before another one can take its place.
	brokenPathRetention = 10 * time.Minute
)

// brokenURLDetector remembers for which URL paths an app has returned a successful response. That distinguishes an outage from a
// URL that has always been broken. It is safe for concurrent use.
type brokenURLDetector struct {
	seed maphash.Seed
	// worked is a Bloom filter of the paths that have had a successful response. On a large site it fills up, and then no
	// error is ignored. That is acceptable: with so much traffic, one broken URL hardly affects the error rate.
	worked [64]atomic.Uint64

	mu              sync.Mutex
	brokenPathHash  uint64    // the hash of the broken path
	last            time.Time // time of the broken path's last failure
	windowStart     time.Time // start of the current one-minute window for the limit on ignored errors
	ignoredInWindow int
}

func (d *brokenURLDetector) bitFor(hash uint64) (word *atomic.Uint64, mask uint64) {
	return &d.worked[hash/64%uint64(len(d.worked))], 1 << (hash % 64)
}

func (d *brokenURLDetector) recordWorkingPath(path string) {
	if word, mask := d.bitFor(maphash.String(d.seed, path)); word.Load()&mask == 0 {
		word.Or(mask)
	}
}

// isIgnorablePathFailure reports whether a 5xx response should be left out of the app's error rate. That applies to a GET or
// HEAD of a URL that has never succeeded, as when a crawler follows a bad link. Only one such URL is tolerated at a time, at
// a limited rate, and never the route's root path.
func (d *brokenURLDetector) isIgnorablePathFailure(r *http.Request, routePath string, now time.Time) bool {
	hash := maphash.String(d.seed, r.URL.Path)
	word, mask := d.bitFor(hash)
	reads := r.Method == http.MethodGet || r.Method == http.MethodHead
	if !reads || word.Load()&mask != 0 || strings.Trim(r.URL.Path, "/") == strings.Trim(routePath, "/") {
		return false
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	if hash != d.brokenPathHash && now.Sub(d.last) < brokenPathRetention {
		return false
	}
	if d.brokenPathHash, d.last = hash, now; now.Sub(d.windowStart) >= time.Minute {
		d.windowStart, d.ignoredInWindow = now, 0
	}
	d.ignoredInWindow++
	return d.ignoredInWindow <= maxIgnoredErrorsPerMinute
}
