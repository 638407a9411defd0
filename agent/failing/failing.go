// Package failing detects app versions for which most requests fail at this host's ingress. The host sends request counts to
// the leader only for those versions. For healthy apps, it reports just the names of those that have recently served a
// request.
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
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

const (
	// readInterval is the normal time between two polls of the ingress's request counters. After a deployment changes the
	// routing, they are polled every second; eagerFor is how long that lasts. The aim is to catch a broken version while
	// "ganglion apply" is still waiting.
	readInterval = 10 * time.Second
	eagerFor     = 30 * time.Second

	// halfLife is the age at which a request has half its weight.
	halfLife = 10 * time.Second
	// minFailures is the number of failures below which nothing is reported.
	minFailures = 5
	// servedFor is how long an app is reported as working after a successful request. It spans at least two of the leader's
	// alert checks, so that they cannot miss the recovery.
	servedFor = 45 * time.Second
	// forgetAfter is how long a version must get no requests before its period of failures is forgotten. Its state is then
	// unknown: it counts neither as failing nor as working.
	forgetAfter = 10 * time.Minute
	// hangingAge is the minimum age of the requests that api.Traffic.Hanging counts.
	hangingAge = time.Minute
)

type appVersion struct{ app, version string }

// versionHistory is the recent request history of one version of an app.
type versionHistory struct {
	bad, all float64   // recent failed and total requests, weighted by their age
	seen     time.Time // time of the last reading that had new requests
	served   time.Time // when a request was last seen to succeed; zero while the version is failing

	// The remaining fields describe the current period in which most requests have failed.
	first, last time.Time // when the current streak of failures began and was last extended; zero start if none
	counts      topology.Failing
	hanging     uint64
}

// Tracker finds failing versions in a series of readings of the ingress's counts. The zero value is ready.
type Tracker struct {
	lastReading []api.Traffic
	hasBaseline bool
	tracks      map[appVersion]*versionHistory
}

// Add records a reading of the ingress's counts. The first reading only sets the baseline.
func (t *Tracker) Add(reading []api.Traffic, now time.Time) {
	tracks := map[appVersion]*versionHistory{}
	for _, more := range api.TrafficSince(t.lastReading, reading) {
		if key := (appVersion{more.App, more.Version}); t.hasBaseline && more.Version != "" { // requests without a version reached no copy
			tracks[key] = cmp.Or(t.tracks[key], &versionHistory{})
			tracks[key].add(more, now)
		}
	}
	t.lastReading, t.hasBaseline, t.tracks = reading, true, tracks
}

func (t *versionHistory) add(more api.Traffic, now time.Time) {
	stray := min(more.Stray, more.Errors())
	bad, all := more.Errors()+more.Abandoned-stray, more.Requests()-stray
	if t.hanging = more.Hanging; all+t.hanging == 0 {
		if now.Sub(t.seen) > forgetAfter || t.counts.Failed == 0 {
			*t = versionHistory{served: t.served}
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

	// The majority of the recent requests have failed, so start or extend the failing period.
	if t.served = (time.Time{}); t.first.IsZero() {
		t.first = now
	}
	if t.hanging > 0 && now.Sub(t.first) < hangingAge {
		t.first = now.Add(-hangingAge)
	}
	if bad+t.hanging > 0 {
		t.last = now
	}
	t.counts.Requests, t.counts.Failed, t.counts.Hung = t.counts.Requests+all, t.counts.Failed+bad, t.counts.Hung+more.Abandoned
}

// Reports returns the versions whose requests mostly fail, by app.
func (t *Tracker) Reports() (list []api.FailingReport) {
	for _, key := range slices.SortedFunc(maps.Keys(t.tracks), func(a, b appVersion) int {
		return cmp.Or(cmp.Compare(a.app, b.app), cmp.Compare(a.version, b.version))
	}) {
		tr := t.tracks[key]
		f := tr.counts
		f.Version, f.Seconds = key.version, int(tr.last.Sub(tr.first).Seconds())
		f.Requests, f.Failed, f.Hung = f.Requests+tr.hanging, f.Failed+tr.hanging, f.Hung+tr.hanging
		if !tr.first.IsZero() && f.Failed >= minFailures {
			list = append(list, api.FailingReport{App: key.app, Failing: f})
		}
	}
	return list
}

// Findings are the failing versions, the served apps and the outlier copies that a host's ingress has seen, for api.Report.
type Findings struct {
	Failing          []api.FailingReport
	Served, Outliers []string
}

// Findings summarises the latest request counts: which app versions are failing, which apps work, and which copies the
// ingress has ejected. Pass the time at which those counts were read.
func (t *Tracker) Findings(now time.Time) Findings {
	f := Findings{Failing: t.Reports()}
	for key, tr := range t.tracks {
		if now.Sub(tr.served) < servedFor {
			f.Served = append(f.Served, key.app)
		}
	}
	for _, traffic := range t.lastReading {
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
	Changed chan struct{} // signals that the routes or their copies have changed; capacity 1
	Read    func(context.Context) ([]api.Traffic, error)
	Found   func() // called when the number of failing versions or the set of outliers has changed

	mu       sync.Mutex
	findings Findings
}

// Run reads the ingress's counts periodically until ctx ends.
func (w *Watch) Run(ctx context.Context) error {
	var t Tracker
	var due <-chan time.Time
	var eagerUntil time.Time
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-w.Changed:
			wasEager := time.Now().Before(eagerUntil)
			if eagerUntil = time.Now().Add(eagerFor); wasEager && due != nil {
				continue
			}
		case <-due:
		}

		if !w.Routed() {
			t, due = Tracker{}, nil
			w.setFindings(Findings{})
			continue
		}

		now, wait := time.Now(), readInterval
		if reading, err := w.Read(ctx); err == nil { // an ingress that does not answer is reported elsewhere
			t.Add(reading, now)
			w.setFindings(t.Findings(now))
		}
		if now.Before(eagerUntil) {
			wait = time.Second
		}
		due = time.After(sleep.Tick(wait))
	}
}

func (w *Watch) setFindings(next Findings) {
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
