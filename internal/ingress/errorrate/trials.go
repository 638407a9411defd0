package errorrate

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

// RolloutRequestCounter counts the HTTP requests and errors of app versions that are being rolled out. It polls the ingress only while a
// rollout needs these counts. All exported fields are required. It is safe for concurrent use.
type RolloutRequestCounter struct {
	// Apps returns the service discovery entries of all apps, which say what versions to measure. It returns nil on a host
	// without an ingress.
	Apps func() map[string]names.App
	// Changed returns a channel that is closed when the result of Apps may have changed.
	Changed func() <-chan struct{}
	Read    func(context.Context) ([]api.Traffic, error)
	Every   func() time.Duration // returns the pause between two readings of the ingress's counters
	Counted func()               // called when the leader should get the result of Reports at once

	mu          sync.Mutex
	rollouts    map[string]*rolloutRequestCounts // counts for the version being rolled out, by app name
	lastReading []api.Traffic
}

// rolloutRequestCounts holds the requests and errors counted so far for the new version in one rollout.
type rolloutRequestCounts struct {
	names.MonitoredRollout
	requests, errors uint64
	comparer         versionComparer // used only if Compares is set
	first            time.Time       // time of the first reading of the ingress's counters; zero before it
	last             time.Time       // time of the last reading; until then, when the rollout was first seen
}

// Run counts until ctx ends.
func (c *RolloutRequestCounter) Run(ctx context.Context) error {
	var due <-chan time.Time
	for elapsed := false; ; {
		changed := c.Changed()
		switch hasNew, hasTrials := c.syncTrackedRollouts(c.Apps(), time.Now()); {
		case !hasTrials:
			due = nil
		case hasNew || elapsed:
			at := time.Now()
			if reading, err := c.Read(ctx); err == nil { // after an error, the reported age of the counts grows
				c.addReading(reading, at)
			}
			if c.hasUrgentCounts() {
				c.Counted()
			}
			due = time.After(c.Every())
		}

		select {
		case <-ctx.Done():
			return nil
		case <-changed:
			elapsed = false
		case <-due:
			elapsed = true
		}
	}
}

// syncTrackedRollouts starts counting for new rollouts and forgets finished ones. It reports whether a rollout was added, and whether
// any is being measured.
func (c *RolloutRequestCounter) syncTrackedRollouts(apps map[string]names.App, now time.Time) (hasNew, hasAny bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	before := c.rollouts
	c.rollouts = map[string]*rolloutRequestCounts{}
	for name, a := range apps {
		switch t := before[name]; {
		case a.Trial == names.MonitoredRollout{}:
		case t != nil && t.MonitoredRollout == a.Trial:
			c.rollouts[name] = t
		default:
			c.rollouts[name], hasNew = &rolloutRequestCounts{MonitoredRollout: a.Trial, last: now}, true
		}
	}
	if len(c.rollouts) == 0 {
		c.lastReading = nil
	}
	return hasNew, len(c.rollouts) > 0
}

func (c *RolloutRequestCounter) addReading(reading []api.Traffic, readAt time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	requests := api.TrafficSince(c.lastReading, reading)
	for _, more := range requests {
		if t := c.rollouts[more.App]; t != nil && t.Version == more.Version && !t.first.IsZero() {
			t.requests, t.errors = t.requests+more.Requests(), t.errors+more.Errors()
		}
	}
	c.lastReading = reading
	for app, t := range c.rollouts {
		if t.Compares && !t.first.IsZero() {
			t.comparer.add(requests, app, t.Version)
		}
		if t.last = readAt; t.first.IsZero() {
			t.first = readAt
		}
	}
}

// hasUrgentCounts reports whether a rollout waits for the counts, or may fail by them. Other counts wait for the next heartbeat.
func (c *RolloutRequestCounter) hasUrgentCounts() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, t := range c.rollouts {
		if !t.Compares || t.comparer.ended.BadPeriods > 0 {
			return true
		}
	}
	return false
}

// Reports returns the request and error counts of each version being rolled out, sorted by app.
func (c *RolloutRequestCounter) Reports() (list []peerapi.TrialReport) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, app := range slices.Sorted(maps.Keys(c.rollouts)) {
		t := c.rollouts[app]
		r := peerapi.TrialReport{
			App: app, Started: t.Started, Requests: t.requests, Errors: t.errors, OldRequests: t.comparer.oldRequests,
			AgeMS: time.Since(t.last).Milliseconds(),
		}
		if !t.first.IsZero() {
			r.CountedMS = t.last.Sub(t.first).Milliseconds()
		}
		if t.comparer.ended.Requests > 0 {
			r.Compared = new(t.comparer.ended)
		}
		list = append(list, r)
	}
	return list
}
