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
	straysPerMinute    = 20
	strayPathRetention = 10 * time.Minute // time after a broken path's last failure until another path may count as stray
)

// knownPaths remembers which paths of an app have worked. It is safe for concurrent use.
type knownPaths struct {
	seed maphash.Seed
	// worked is a bitmap of the hashes of the paths that have worked. A large site sets all bits, but it has enough other
	// requests to outweigh a crawler.
	worked [64]atomic.Uint64

	mu     sync.Mutex
	stray  uint64    // the hash of the broken path
	last   time.Time // time of the broken path's last failure
	minute time.Time // start of the minute in which the field strays is counted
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

// isIgnorablePathFailure reports whether a 5xx response to r should not count against the app: r reads the one broken path that has never
// worked. The route's own path never counts as stray.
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
