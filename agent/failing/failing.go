// Package failing finds the versions of apps whose requests mostly fail at the ingress of this host.
// A host reports the counts of only those. Of the other apps it names the ones that have just served.
package failing

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/pause"
)

const (
	// The ingress is read at this interval, and each second for a while after its copies have changed:
	// apply ends soon after that.
	every    = 10 * time.Second
	eagerFor = 30 * time.Second

	// halfLife is the age at which a request counts half.
	halfLife = 10 * time.Second
	// fewest is the number of failures below which nothing is reported.
	fewest = 5
	// servedFor is how long a success is evidence that an app works. It outlasts two looks of the notifier.
	servedFor = 45 * time.Second
	// forgetAfter ends a spell without requests. The app is then unknown, and not served.
	forgetAfter = 10 * time.Minute
	// hangs is for how long the requests of api.Traffic.Hanging have waited.
	hangs = time.Minute
)

type version struct{ app, version string }

// track is the recent past of one version.
type track struct {
	bad, all float64   // recent requests, weighted by their age
	seen     time.Time // the last reading with requests
	served   time.Time // the last one with a success outside of a spell

	// The rest describes a spell in which most requests have failed.
	first, last time.Time // zero: there is none
	counts      topology.Failing
	hanging     uint64
}

// Tracker judges a series of readings. The zero value is ready.
type Tracker struct {
	before []api.Traffic
	begun  bool
	tracks map[version]*track
}

// Add takes a reading of the ingress. The first one only sets the base.
func (t *Tracker) Add(reading []api.Traffic, now time.Time) {
	tracks := map[version]*track{}
	for _, more := range api.TrafficSince(t.before, reading) {
		if key := (version{more.App, more.Version}); t.begun && more.Version != "" { // without a version, no copy was ready
			tracks[key] = cmp.Or(t.tracks[key], &track{})
			tracks[key].add(more, now)
		}
	}
	t.before, t.begun, t.tracks = reading, true, tracks
}

func (t *track) add(more api.Traffic, now time.Time) {
	stray := min(more.Stray, more.Errors())
	bad, all := more.Errors()+more.Abandoned-stray, more.Requests()-stray
	if t.hanging = more.Hanging; all+t.hanging == 0 {
		if now.Sub(t.seen) > forgetAfter || t.counts.Failed == 0 {
			*t = track{served: t.served}
		}
		return
	}
	weight := math.Exp2(-now.Sub(t.seen).Seconds() / halfLife.Seconds())
	t.bad, t.all, t.seen = t.bad*weight+float64(bad), t.all*weight+float64(all), now
	if 2*t.bad+float64(t.hanging) <= t.all {
		t.first, t.counts = time.Time{}, topology.Failing{}
		if all > bad {
			t.served = now
		}
		return
	}
	if t.served = (time.Time{}); t.first.IsZero() {
		t.first = now
	}
	if t.hanging > 0 && now.Sub(t.first) < hangs {
		t.first = now.Add(-hangs)
	}
	if bad+t.hanging > 0 {
		t.last = now
	}
	t.counts.Requests, t.counts.Failed, t.counts.Hung = t.counts.Requests+all, t.counts.Failed+bad, t.counts.Hung+more.Abandoned
}

// Reports returns the versions whose requests mostly fail, by app.
func (t *Tracker) Reports() (list []api.FailingReport) {
	for _, key := range slices.SortedFunc(maps.Keys(t.tracks), func(a, b version) int {
		return cmp.Or(cmp.Compare(a.app, b.app), cmp.Compare(a.version, b.version))
	}) {
		tr := t.tracks[key]
		f := tr.counts
		f.Version, f.Seconds = key.version, int(tr.last.Sub(tr.first).Seconds())
		f.Requests, f.Failed, f.Hung = f.Requests+tr.hanging, f.Failed+tr.hanging, f.Hung+tr.hanging
		if !tr.first.IsZero() && f.Failed >= fewest {
			list = append(list, api.FailingReport{App: key.app, Failing: f})
		}
	}
	return list
}

// Findings are what the ingress of a host has seen, as api.Report has it.
type Findings struct {
	Failing          []api.FailingReport
	Served, Outliers []string
}

// Findings returns the findings of the last reading, which was taken at now.
func (t *Tracker) Findings(now time.Time) Findings {
	f := Findings{Failing: t.Reports()}
	for key, tr := range t.tracks {
		if now.Sub(tr.served) < servedFor {
			f.Served = append(f.Served, key.app)
		}
	}
	for _, traffic := range t.before {
		for n, counts := range traffic.Copies {
			if counts.Outlier {
				f.Outliers = append(f.Outliers, topology.CopyKey{App: traffic.App, N: n}.String())
			}
		}
	}

	slices.Sort(f.Served)
	slices.Sort(f.Outliers)
	f.Served = slices.Compact(f.Served)
	return f
}

// Watch runs a Tracker while this host has an ingress with routes. All exported fields are required.
// It is safe for concurrent use.
type Watch struct {
	Routed  func() bool
	Changed chan struct{} // cap 1: the routes or their copies have changed
	Read    func(context.Context) ([]api.Traffic, error)
	Found   func() // called when other versions or copies fail

	mu       sync.Mutex
	findings Findings
}

// Run reads until ctx ends.
func (w *Watch) Run(ctx context.Context) error {
	var t Tracker
	var due <-chan time.Time
	var eager time.Time
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-w.Changed:
			was := time.Now().Before(eager)
			if eager = time.Now().Add(eagerFor); was && due != nil {
				continue
			}
		case <-due:
		}
		if !w.Routed() {
			t, due = Tracker{}, nil
			w.set(Findings{})
			continue
		}
		now, wait := time.Now(), every
		if reading, err := w.Read(ctx); err == nil { // an ingress that does not answer is a trouble of its own
			t.Add(reading, now)
			w.set(t.Findings(now))
		}
		if now.Before(eager) {
			wait = time.Second
		}
		due = time.After(pause.Tick(wait))
	}
}

func (w *Watch) set(next Findings) {
	w.mu.Lock()
	changed := len(next.Failing) != len(w.findings.Failing) || !slices.Equal(next.Outliers, w.findings.Outliers)
	w.findings = next
	w.mu.Unlock()
	if changed {
		w.Found()
	}
}

// Findings returns the last result of Tracker.Findings. The caller must not change it.
func (w *Watch) Findings() Findings {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.findings
}
