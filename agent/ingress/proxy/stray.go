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
// straysPerMinute requests a minute.
const (
	straysPerMinute = 20
	// Errors are ignored for only one broken URL at a time. strayPathRetention is how long that URL must go without an error
	// before another one can take its place.
	strayPathRetention = 10 * time.Minute
)

// knownPaths remembers for which URL paths an app has returned a successful response. That distinguishes an outage from a
// URL that has always been broken. It is safe for concurrent use.
type knownPaths struct {
	seed maphash.Seed
	// worked is a Bloom filter of the paths that have had a successful response. On a large site it fills up, and then no
	// error is ignored. That is acceptable: with so much traffic, one broken URL hardly affects the error rate.
	worked [64]atomic.Uint64

	mu     sync.Mutex
	stray  uint64    // the hash of the broken path
	last   time.Time // time of the broken path's last failure
	minute time.Time // start of the current one-minute window for the limit on ignored errors
	strays int
}

func (k *knownPaths) bitFor(hash uint64) (word *atomic.Uint64, mask uint64) {
	return &k.worked[hash/64%uint64(len(k.worked))], 1 << (hash % 64)
}

func (k *knownPaths) recordWorkingPath(path string) {
	if word, mask := k.bitFor(maphash.String(k.seed, path)); word.Load()&mask == 0 {
		word.Or(mask)
	}
}

// isIgnorablePathFailure reports whether a 5xx response should be left out of the app's error rate. That applies to a GET or
// HEAD of a URL that has never succeeded, as when a crawler follows a bad link. Only one such URL is tolerated at a time, at
// a limited rate, and never the route's root path.
func (k *knownPaths) isIgnorablePathFailure(r *http.Request, routePath string, now time.Time) bool {
	hash := maphash.String(k.seed, r.URL.Path)
	word, mask := k.bitFor(hash)
	reads := r.Method == http.MethodGet || r.Method == http.MethodHead
	if !reads || word.Load()&mask != 0 || strings.Trim(r.URL.Path, "/") == strings.Trim(routePath, "/") {
		return false
	}

	k.mu.Lock()
	defer k.mu.Unlock()
	if hash != k.stray && now.Sub(k.last) < strayPathRetention {
		return false
	}
	if k.stray, k.last = hash, now; now.Sub(k.minute) >= time.Minute {
		k.minute, k.strays = now, 0
	}
	k.strays++
	return k.strays <= straysPerMinute
}
