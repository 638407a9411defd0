package pairs

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// book is the record of all writes of a history. They form a tree: the parent of a write is the last
// one that its ledger had before it.
type book struct {
	mu     sync.Mutex
	writes []write // by number; 0 stands for an empty ledger
	runs   []*run

	unsealed []unsealed
}

// unsealed is a ledger that a copy has found without its seal.
type unsealed struct {
	ledgerID
	host string
	at   time.Time
}

type write struct {
	run    *run
	parent int
	at     time.Time
	acked  bool
}

// ledgerID names the ledger of a copy in one of its volumes.
type ledgerID struct{ copy, volume string }

func (l ledgerID) String() string { return l.copy + ":" + l.volume }
func (l ledgerID) app() string    { return appOf(l.copy) }

func appOf(copy string) string { app, _, _ := strings.Cut(copy, "/"); return app }

// run is an unbroken series of writes of one process to one ledger.
type run struct {
	ledgerID
	*process
	acked []int
}

func (r *run) first() int { return r.acked[0] }
func (r *run) last() int  { return r.acked[len(r.acked)-1] }

func newBook() *book { return &book{writes: make([]write, 1)} }

// process is the ledger.Witness of one process.
type process struct {
	launch
	book  *book
	dir   string          // of the copy
	runs  map[string]*run // by volume
	hangs atomic.Bool
}

// launch is what the mesh has started a process as.
type launch struct {
	id, host   string
	generation uint64 // of the placement; a host that is cut off may run an old one late
	version    string
	release    int
}

func (b *book) witness(l launch, dataDir string) *process {
	return &process{launch: l, book: b, dir: filepath.Join(dataDir, "apps", l.id), runs: map[string]*run{}}
}

// ledger returns the ledger of the process in a volume. An app without volumes has one, whatever the number of its copy.
func (p *process) ledger(volume string) ledgerID {
	if app := appOf(p.id); !(shape{kind: kind(app)}).hasVolumes() {
		return ledgerID{app + "/0", volume}
	}
	return ledgerID{p.id, volume}
}

// loadsDump reports whether the copy has a dump to load. The mesh then sends it no clients.
func (p *process) loadsDump() bool {
	_, err := os.Lstat(filepath.Join(p.dir, ".ganglion-dump"))
	return err == nil
}

func (p *process) Begin(volume string, last int) int {
	if p.hangs.Load() || p.loadsDump() {
		return 0
	}

	b := p.book
	b.mu.Lock()
	defer b.mu.Unlock()
	r := p.runs[volume]
	if r == nil || len(r.acked) > 0 && !b.includes(last, r.last()) {
		r = &run{ledgerID: p.ledger(volume), process: p}
		p.runs[volume] = r
	}
	b.writes = append(b.writes, write{run: r, parent: last, at: time.Now()})
	return len(b.writes) - 1
}

func (p *process) Acknowledge(n int) {
	b := p.book
	b.mu.Lock()
	defer b.mu.Unlock()
	r := b.writes[n].run
	if b.writes[n].acked, r.acked = true, append(r.acked, n); len(r.acked) == 1 {
		b.runs = append(b.runs, r)
	}
}

func (p *process) Unsealed(volume string) {
	p.book.mu.Lock()
	defer p.book.mu.Unlock()
	p.book.unsealed = append(p.book.unsealed, unsealed{p.ledger(volume), p.host, time.Now()})
}

// includes reports whether a ledger that ends with last has write n. The caller holds mu.
func (b *book) includes(last, n int) bool {
	for last > n {
		last = b.writes[last].parent
	}
	return last == n
}

// count returns the number that the next write gets.
func (b *book) count() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.writes)
}

// since returns the runs with an acknowledged write of number n or higher.
func (b *book) since(n int) []*run {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(b.runs), func(r *run) bool { return r.last() < n })
}

// ledgers returns the runs of each ledger, in the order in which the mesh placed them. The caller holds mu.
func (b *book) ledgers() map[ledgerID][]*run {
	all := map[ledgerID][]*run{}
	for _, r := range slices.SortedStableFunc(slices.Values(b.runs), func(x, y *run) int { return cmp.Compare(x.generation, y.generation) }) {
		all[r.ledgerID] = append(all[r.ledgerID], r)
	}
	return all
}

// timeOfPresentWrite returns the time of a write, and reports whether the last run of a ledger has gone on from it.
func (b *book) timeOfPresentWrite(l ledgerID, n int) (at time.Time, ok bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	runs := b.ledgers()[l]
	return b.writes[n].at, n > 0 && len(runs) > 0 && b.includes(runs[len(runs)-1].last(), n)
}
