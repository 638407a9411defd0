package samples

import (
	"context"
	"strings"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
)

// Scrapes holds the scrapes of metrics that have outlasted their request, so that a later request can use them. An
// overloaded copy answers late, and that is when its metrics matter. Scrapes is safe for concurrent use, and the zero value
// is ready to use.
type Scrapes struct {
	mu      sync.Mutex
	pending map[scrapeKey]*pendingScrape
}

// scrapeKey identifies the metrics of one process.
type scrapeKey struct {
	copy  string
	pid   int
	names string
}

func newScrapeKey(id string, pid int, names []string) scrapeKey {
	return scrapeKey{id, pid, strings.Join(names, " ")}
}

type scrapeResult struct {
	found  map[string][]intent.Sample
	failed map[string]string
}

type pendingScrape struct {
	begun  time.Time
	done   chan struct{}
	result scrapeResult
}

// await returns the result of the running scrape for key, and starts one if there is none. It reports false if ctx ends
// first: the scrape then continues, for at most scrapeTimeout.
func (s *Scrapes) await(ctx context.Context, key scrapeKey, scrape func(context.Context) scrapeResult) (scrapeResult, bool) {
	s.mu.Lock()
	for key, p := range s.pending {
		if time.Since(p.begun) > scrapeTimeout+2*minInterval { // drop a finished scrape whose result nobody has collected
			delete(s.pending, key)
		}
	}
	p := s.pending[key]
	if p == nil {
		if s.pending == nil {
			s.pending = map[scrapeKey]*pendingScrape{}
		}
		p = &pendingScrape{begun: time.Now(), done: make(chan struct{})}
		s.pending[key] = p
		go func() {
			defer close(p.done)
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), scrapeTimeout)
			defer cancel()
			p.result = scrape(ctx)
		}()
	}
	s.mu.Unlock()

	select {
	case <-ctx.Done():
		return scrapeResult{}, false
	case <-p.done:
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	if s.pending[key] == p {
		delete(s.pending, key)
	}
	return p.result, true
}
