package proxy

import (
	"hash/maphash"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// A crawler at one broken URL is no outage. Its failures are stray: reads of a single path that has never
// worked, and at most straysPerMinute of them.
const (
	straysPerMinute = 20
	strayPathLasts  = 10 * time.Minute // after its last failure, another path may take its place
)

// knownPaths remembers which paths of an app have worked. It is safe for concurrent use.
type knownPaths struct {
	seed maphash.Seed
	// worked has a bit for the hash of each such path. A large site sets all, and has enough other requests.
	worked [64]atomic.Uint64

	mu     sync.Mutex
	stray  uint64    // the hash of the broken path
	last   time.Time // of its last failure
	minute time.Time // since when strays counts
	strays int
}

func (k *knownPaths) bit(hash uint64) (word *atomic.Uint64, mask uint64) {
	return &k.worked[hash/64%uint64(len(k.worked))], 1 << (hash % 64)
}

func (k *knownPaths) noteWorks(path string) {
	if word, mask := k.bit(maphash.String(k.seed, path)); word.Load()&mask == 0 {
		word.Or(mask)
	}
}

// isStray reports whether a request that a copy has answered with 5xx is stray. The route's own path never is.
func (k *knownPaths) isStray(r *http.Request, routePath string, now time.Time) bool {
	hash := maphash.String(k.seed, r.URL.Path)
	word, mask := k.bit(hash)
	reads := r.Method == http.MethodGet || r.Method == http.MethodHead
	if !reads || word.Load()&mask != 0 || strings.Trim(r.URL.Path, "/") == strings.Trim(routePath, "/") {
		return false
	}

	k.mu.Lock()
	defer k.mu.Unlock()
	if hash != k.stray && now.Sub(k.last) < strayPathLasts {
		return false
	}
	if k.stray, k.last = hash, now; now.Sub(k.minute) >= time.Minute {
		k.minute, k.strays = now, 0
	}
	k.strays++
	return k.strays <= straysPerMinute
}
