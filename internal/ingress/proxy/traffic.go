package proxy

import (
	"cmp"
	"hash/maphash"
	"maps"
	"math/bits"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// StatusClientLeft is the code under which a request counts if its client left before the
// answer began. It is the number that nginx uses.
const StatusClientLeft = 499

// countRetention is how long the request counts of an app or version are kept after it has left the routing table.
const countRetention = 10 * time.Minute

// Traffic counts the requests to one version of an app since the Server first knew that version.
type Traffic struct {
	App       string         `json:"app"`
	Version   string         `json:"version,omitempty"` // the app's version; empty for requests that were sent to no copy
	Codes     map[int]uint64 `json:"codes"`
	Durations Histogram      `json:"durations"` // time from each request until its response header

	Abandoned uint64 `json:"abandoned,omitempty"` // requests whose client left after waiting at least a second
	Hanging   uint64 `json:"hanging,omitempty"`   // requests without a body that have been waiting for longer than hangTimeout
	Open      uint64 `json:"open,omitempty"`      // requests in progress, not yet in Codes; set only in the entry without a Version

	Stray uint64 `json:"stray,omitempty"` // 5xx responses left out of the error rate because the URL has always been broken

	// FailedByClient counts the 5xx responses and abandoned requests for each of 64 groups of clients; see clientSet. The
	// method Add ignores them.
	FailedByClient map[uint8]uint64 `json:"failed_by_client,omitempty"`

	Copies map[int]CopyTraffic `json:"copies,omitempty"` // request counts by copy number; the method Add ignores them
}

// CopyTraffic counts the requests to one copy.
type CopyTraffic struct {
	Requests uint64 `json:"requests"`
	Failed   uint64 `json:"failed"` // 5xx responses, abandoned requests, and requests rerouted while it was ejected
	Outlier  bool   `json:"outlier,omitempty"`

	Ejections uint64 `json:"ejections,omitempty"`
	Hung      bool   `json:"hung,omitempty"` // the last ejection was for missing answers, and not for errors
}

const (
	abandonedAfter = time.Second
	// hangTimeout is how long a request must wait to count as hanging. To allow for long polls, the limit rises to twice the
	// version's slowest successful response, if that is longer.
	hangTimeout = time.Minute
)

// Add adds the counts of other to t.
func (t *Traffic) Add(other Traffic) {
	if t.Codes == nil {
		t.Codes = make(map[int]uint64, len(other.Codes))
	}
	for code, n := range other.Codes {
		t.Codes[code] += n
	}
	for i, n := range other.Durations.Counts {
		t.Durations.Counts[i] += n
	}
	t.Abandoned, t.Hanging, t.Open = t.Abandoned+other.Abandoned, t.Hanging+other.Hanging, t.Open+other.Open
	t.Durations.Sum += other.Durations.Sum
	t.Stray += other.Stray
}

// Bounds are the inclusive upper bounds of the buckets of a Histogram.
var Bounds = [...]time.Duration{
	time.Millisecond, 5 * time.Millisecond, 10 * time.Millisecond, 25 * time.Millisecond, 50 * time.Millisecond,
	100 * time.Millisecond, 250 * time.Millisecond, 500 * time.Millisecond,
	time.Second, 2500 * time.Millisecond, 5 * time.Second, 10 * time.Second,
}

// Histogram counts each duration in one bucket. The last bucket has those above all Bounds.
type Histogram struct {
	Counts [len(Bounds) + 1]uint64 `json:"counts"`
	Sum    float64                 `json:"sum"` // sum of all durations, in seconds
}

// Traffic returns the counts by app and version, without versions that had no request. The counts
// of a version only grow, and are dropped ten minutes after its last copy left the table.
func (s *Server) Traffic() []Traffic {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.counters.expire()
	now, outliers := time.Now(), map[*requestCounter][]int{}
	for _, p := range s.routing.Load().pools {
		for _, b := range p.backends {
			if evidence, isOutlier := p.verdictOn(&b, now); isOutlier && now.Sub(evidence.last) < evidenceLifetime {
				outliers[b.counter] = append(outliers[b.counter], b.copy)
				b.counter.countEjection(&b, evidence)
			}
		}
	}

	var all []Traffic
	for key, c := range s.counters {
		c.mu.Lock()
		c.counts.Hanging, c.counts.Open = c.countHanging(), uint64(c.open.Load())
		if len(c.counts.Codes) > 0 || c.counts.Hanging+c.counts.Open > 0 {
			t := Traffic{App: key.app, Version: key.version, Copies: maps.Clone(c.counts.Copies), FailedByClient: maps.Clone(c.counts.FailedByClient)}
			t.Add(c.counts)
			for _, n := range outliers[c] {
				counts := t.Copies[n]
				counts.Outlier = true
				t.Copies[n] = counts
			}
			all = append(all, t)
		}
		c.mu.Unlock()
	}
	slices.SortFunc(all, func(a, b Traffic) int {
		return cmp.Or(cmp.Compare(a.App, b.App), cmp.Compare(a.Version, b.Version))
	})
	return all
}

type requestCounter struct {
	version     string
	unusedSince time.Time // when this app version was removed from the routing table; guarded by Server.mu
	open        atomic.Int64
	queued      atomic.Int64 // the requests in the queue of the app; only the app-wide counter has them
	// paths tracks the URL paths that have succeeded. It covers all versions of the app, so only the app-wide counter has
	// it: the one whose version is "".
	paths *brokenURLDetector

	mu      sync.Mutex
	counts  Traffic
	slowest time.Duration // longest time to a status below 400, of a request without a body
	waiting map[*exchange]struct{}
}

// setAwaitingResponse records whether a request is waiting for the header of its response.
func (c *requestCounter) setAwaitingResponse(x *exchange, awaiting bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if awaiting {
		c.waiting[x] = struct{}{}
	} else {
		delete(c.waiting, x)
	}
}

func (c *requestCounter) countHanging() (n uint64) {
	for x := range c.waiting {
		if time.Since(x.begun) > max(hangTimeout, 2*c.slowest) {
			n++
		}
	}
	return n
}

// countDivertedRequest charges an ejected copy with a failure for a request that went to another copy instead. Otherwise the
// ejection would hide the fault from self-healing rules that watch the copy's error rate.
func (c *requestCounter) countDivertedRequest(outlier *backend, evidence suspicion) {
	c.countEjection(outlier, evidence)
	c.countFailureOf(outlier)
}

// countEjection counts the present ejection of a copy, unless it is counted already.
func (c *requestCounter) countEjection(outlier *backend, evidence suspicion) {
	if !outlier.health.markEjected() {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	counts := c.counts.Copies[outlier.copy]
	counts.Ejections, counts.Hung = counts.Ejections+1, evidence.hangs
	c.counts.Copies[outlier.copy] = counts
}

// countFailureOf counts a failed request against a copy, but not against its version.
func (c *requestCounter) countFailureOf(b *backend) {
	c.mu.Lock()
	defer c.mu.Unlock()
	counts := c.counts.Copies[b.copy]
	counts.Requests, counts.Failed = counts.Requests+1, counts.Failed+1
	c.counts.Copies[b.copy] = counts
}

func (c *requestCounter) countIgnorableError() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.counts.Stray++
}

// recordRequest records a finished request. The backend is nil if the request reached none.
func (c *requestCounter) recordRequest(statusCode int, took time.Duration, hadBody bool, servedBy *backend, from clientSet) {
	bucket, _ := slices.BinarySearch(Bounds[:], took)
	c.mu.Lock()
	defer c.mu.Unlock()
	abandoned := statusCode == StatusClientLeft && took >= abandonedAfter
	if statusCode < http.StatusBadRequest && !hadBody { // the client decides how long its upload takes
		c.slowest = max(c.slowest, took)
	} else if abandoned {
		c.counts.Abandoned++
	}
	c.counts.Codes[statusCode]++
	c.counts.Durations.Counts[bucket]++
	c.counts.Durations.Sum += took.Seconds()

	if servedBy != nil {
		counts := c.counts.Copies[servedBy.copy]
		if counts.Requests++; abandoned || statusCode/100 == 5 {
			counts.Failed++
			c.counts.FailedByClient[uint8(bits.TrailingZeros64(uint64(from)))]++
		}
		c.counts.Copies[servedBy.copy] = counts
	}
}

type appVersion struct{ app, version string }

type counters map[appVersion]*requestCounter

// markAllUnused starts the expiry of all counters before a new routing table is built. Building the table calls counterFor,
// which cancels the expiry for each version that is still routed.
func (cs counters) markAllUnused() {
	cs.expire()
	now := time.Now()
	for _, c := range cs {
		if c.unusedSince.IsZero() {
			c.unusedSince = now
		}
	}
}

func (cs counters) counterFor(app, version string) *requestCounter {
	key := appVersion{app, version}
	if cs[key] == nil {
		cs[key] = &requestCounter{
			version: version,
			waiting: map[*exchange]struct{}{},
			counts:  Traffic{Codes: map[int]uint64{}, Copies: map[int]CopyTraffic{}, FailedByClient: map[uint8]uint64{}},
		}
		if version == "" {
			cs[key].paths = &brokenURLDetector{seed: maphash.MakeSeed()}
		}
	}
	cs[key].unusedSince = time.Time{}
	return cs[key]
}

func (cs counters) expire() {
	for key, c := range cs {
		if !c.unusedSince.IsZero() && time.Since(c.unusedSince) > countRetention {
			delete(cs, key)
		}
	}
}
