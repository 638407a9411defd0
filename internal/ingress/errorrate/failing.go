// Package errorrate detects app versions for which most requests fail at this host's ingress. The host sends request counts to
// the leader only for those versions. For healthy apps, it reports just the names of those that have recently served a
// request.
//
// During a rollout, it also counts the requests that the ingress passes to the new version. The leader compares the sum of
// all hosts with update.max_error_rate, or else with the requests of the old copies.
package errorrate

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
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

const (
	// readInterval is the normal time between two polls of the ingress's request counters. After a deployment changes the
	// routing, they are polled every second; fastPollPeriod is how long that lasts. The aim is to catch a broken version while
	// "ganglion apply" is still waiting.
	readInterval   = 10 * time.Second
	fastPollPeriod = 30 * time.Second

	// halfLife is the age at which a request has half its weight.
	halfLife = 10 * time.Second
	// minFailures is the number of failures below which nothing is reported.
	minFailures = 5
	// successValidity is how long an app is reported as working after a successful request. It spans at least two of the leader's
	// alert checks, so that they cannot miss the recovery.
	successValidity = 45 * time.Second
	// forgetAfter is how long a version must get no requests before its period of failures is forgotten. Its state is then
	// unknown: it counts neither as failing nor as working.
	forgetAfter = 10 * time.Minute
	// hangingAge is the minimum age of the requests that api.Traffic.Hanging counts.
	hangingAge = time.Minute
)

type appVersion struct{ app, version string }

// versionHistory is the recent request history of one version of an app.
type versionHistory struct {
	bad, all    float64   // recent failed and total requests, weighted by their age
	seen        time.Time // time of the last reading that had new requests
	lastSuccess time.Time // when a request was last seen to succeed; zero while the version is failing

	// The remaining fields describe the current period in which most requests have failed.
	failingSince, lastFailure time.Time // when the current streak of failures began and was last extended; zero start if none
	counts                    topology.Failing
	hanging                   uint64
}

// Tracker finds failing versions in a series of readings of the ingress's counts. The zero value is ready.
type Tracker struct {
	lastReading []api.Traffic
	hasBaseline bool
	histories   map[appVersion]*versionHistory
}

// Add records a reading of the ingress's counts. The first reading only sets the baseline.
func (t *Tracker) Add(reading []api.Traffic, now time.Time) {
	tracks := map[appVersion]*versionHistory{}
	for _, delta := range api.TrafficSince(t.lastReading, reading) {
		if key := (appVersion{delta.App, delta.Version}); t.hasBaseline && delta.Version != "" { // requests without a version reached no copy
			tracks[key] = cmp.Or(t.histories[key], &versionHistory{})
			tracks[key].add(delta, now)
		}
	}
	t.lastReading, t.hasBaseline, t.histories = reading, true, tracks
}

func (h *versionHistory) add(delta api.Traffic, now time.Time) {
	stray := min(delta.Stray, delta.Errors())
	bad, all := delta.Errors()+delta.Abandoned-stray, delta.Requests()-stray
	if h.hanging = delta.Hanging; all+h.hanging == 0 {
		if now.Sub(h.seen) > forgetAfter || h.counts.Failed == 0 {
			*h = versionHistory{lastSuccess: h.lastSuccess}
		}
		return
	}

	weight := math.Exp2(-now.Sub(h.seen).Seconds() / halfLife.Seconds())
	h.bad, h.all, h.seen = h.bad*weight+float64(bad), h.all*weight+float64(all), now
	if 2*h.bad+float64(h.hanging) <= h.all {
		h.failingSince, h.counts = time.Time{}, topology.Failing{}
		if all > bad {
			h.lastSuccess = now
		}
		return
	}

	// The majority of the recent requests have failed, so start or extend the failing period.
	if h.lastSuccess = (time.Time{}); h.failingSince.IsZero() {
		h.failingSince = now
	}
	if h.hanging > 0 && now.Sub(h.failingSince) < hangingAge {
		h.failingSince = now.Add(-hangingAge)
	}
	if bad+h.hanging > 0 {
		h.lastFailure = now
	}
	h.counts.Requests, h.counts.Failed, h.counts.Hung = h.counts.Requests+all, h.counts.Failed+bad, h.counts.Hung+delta.Abandoned
}

// forgetFailures makes the count of the apps' failed requests begin anew.
func (t *Tracker) forgetFailures(apps []string) {
	for key, h := range t.histories {
		if slices.Contains(apps, key.app) {
			*h = versionHistory{lastSuccess: h.lastSuccess}
		}
	}
}

// Reports returns the versions whose requests mostly fail, by app.
func (t *Tracker) Reports() (list []peerapi.FailingReport) {
	for _, key := range slices.SortedFunc(maps.Keys(t.histories), func(a, b appVersion) int {
		return cmp.Or(cmp.Compare(a.app, b.app), cmp.Compare(a.version, b.version))
	}) {
		tr := t.histories[key]
		f := tr.counts
		f.Version, f.Seconds = key.version, int(tr.lastFailure.Sub(tr.failingSince).Seconds())
		f.Requests, f.Failed, f.Hung = f.Requests+tr.hanging, f.Failed+tr.hanging, f.Hung+tr.hanging
		if !tr.failingSince.IsZero() && f.Failed >= minFailures {
			list = append(list, peerapi.FailingReport{App: key.app, Failing: f})
		}
	}
	return list
}

// TrafficHealth are the failing versions, the served apps and the outlier copies that a host's ingress has seen, for peerapi.Report.
type TrafficHealth struct {
	Failing          []peerapi.FailingReport
	Served, Outliers []string
}

// TrafficHealth summarises the latest request counts: which app versions are failing, which apps work, and which copies the
// ingress has ejected. Pass the time at which those counts were read.
func (t *Tracker) TrafficHealth(now time.Time) TrafficHealth {
	f := TrafficHealth{Failing: t.Reports()}
	for key, tr := range t.histories {
		if now.Sub(tr.lastSuccess) < successValidity {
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

// Monitor runs a ErrorRateTracker while this host has an ingress with routes. All exported fields are required.
// It is safe for concurrent use.
type Monitor struct {
	Routed  func() bool
	Changed chan struct{} // signals that the routes or their copies have changed; capacity 1
	Read    func(context.Context) ([]api.Traffic, error)
	Found   func() // called when the number of failing versions or the set of outliers has changed

	// WithoutCopy returns the apps that have no ready copy. Their failed requests say nothing about their next copy.
	WithoutCopy func() []string
	Record      func(eventlog.Draft) events.Event // records the events of ejections

	mu     sync.Mutex
	health TrafficHealth
}

// Run reads the ingress's counts periodically until ctx ends.
func (m *Monitor) Run(ctx context.Context) error {
	var t Tracker
	var due <-chan time.Time
	var eagerUntil time.Time
	var hadNoCopy []string // at the last reading
	ejections := ejectionLog{record: m.Record}
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-m.Changed:
			wasEager := time.Now().Before(eagerUntil)
			if eagerUntil = time.Now().Add(fastPollPeriod); wasEager && due != nil {
				continue
			}
		case <-due:
		}

		if !m.Routed() {
			t, due = Tracker{}, nil
			m.setTrafficHealth(TrafficHealth{})
			continue
		}

		now, wait := time.Now(), readInterval
		if reading, err := m.Read(ctx); err == nil { // an ingress that does not answer is reported elsewhere
			haveNoCopy := m.WithoutCopy()
			t.Add(reading, now)
			t.forgetFailures(append(hadNoCopy, haveNoCopy...))
			hadNoCopy = haveNoCopy
			ejections.recordChanges(reading)
			m.setTrafficHealth(t.TrafficHealth(now))
		}
		if now.Before(eagerUntil) {
			wait = time.Second
		}
		due = time.After(sleep.UntilNextTick(wait))
	}
}

func (m *Monitor) setTrafficHealth(next TrafficHealth) {
	m.mu.Lock()
	changed := len(next.Failing) != len(m.health.Failing) || !slices.Equal(next.Outliers, m.health.Outliers)
	m.health = next
	m.mu.Unlock()
	if changed {
		m.Found()
	}
}

// TrafficHealth returns the last result of ErrorRateTracker.TrafficHealth. The caller must not change it.
func (m *Monitor) TrafficHealth() TrafficHealth {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.health
}
