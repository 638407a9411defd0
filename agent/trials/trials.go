// Package trials counts the requests that the ingress of this host passes to versions on trial.
// The leader holds the counts of all hosts against update.max_error_rate.
//
// The counts of the ingress include earlier attempts with the same version. So the count of a trial
// begins when the names table first names it, and again when the agent restarts.
package trials

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/names"
)

// Counter counts while the names table has a trial, and reads nothing otherwise. All exported fields
// are required. It is safe for concurrent use.
type Counter struct {
	// Apps returns the apps of the names table, or nil on a host without an ingress.
	Apps func() map[string]names.App
	// Changed returns a channel that is closed when the result of Apps may have changed.
	Changed func() <-chan struct{}
	Read    func(context.Context) ([]api.Traffic, error)
	Every   func() time.Duration // the pause between two readings
	Counted func()               // called when Reports has news

	mu     sync.Mutex
	trials map[string]*trial // by app
	last   []api.Traffic
}

// trial holds the requests between its first and its last reading.
type trial struct {
	names.Trial
	requests, errors uint64
	first            time.Time // zero: no reading yet
	last             time.Time // without a reading, when the trial was first seen
}

// Run counts until ctx ends.
func (c *Counter) Run(ctx context.Context) error {
	var due <-chan time.Time
	for elapsed := false; ; {
		changed := c.Changed()
		switch begun, some := c.follow(c.Apps(), time.Now()); {
		case !some:
			due = nil
		case begun || elapsed:
			at := time.Now()
			if reading, err := c.Read(ctx); err == nil { // otherwise the age of the counts grows
				c.add(reading, at)
			}
			c.Counted()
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

// follow adopts the trials of apps. It reports whether one is new, and whether there is any.
func (c *Counter) follow(apps map[string]names.App, now time.Time) (begun, some bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	before := c.trials
	c.trials = map[string]*trial{}
	for name, a := range apps {
		switch t := before[name]; {
		case a.Trial == names.Trial{}:
		case t != nil && t.Trial == a.Trial:
			c.trials[name] = t
		default:
			c.trials[name], begun = &trial{Trial: a.Trial, last: now}, true
		}
	}
	if len(c.trials) == 0 {
		c.last = nil
	}
	return begun, len(c.trials) > 0
}

func (c *Counter) add(reading []api.Traffic, at time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, more := range api.TrafficSince(c.last, reading) {
		if t := c.trials[more.App]; t != nil && t.Version == more.Version && !t.first.IsZero() {
			t.requests, t.errors = t.requests+more.Requests(), t.errors+more.Errors()
		}
	}
	c.last = reading
	for _, t := range c.trials {
		if t.last = at; t.first.IsZero() {
			t.first = at
		}
	}
}

// Reports returns the counts, by app.
func (c *Counter) Reports() (list []api.TrialReport) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, app := range slices.Sorted(maps.Keys(c.trials)) {
		t := c.trials[app]
		r := api.TrialReport{App: app, Started: t.Started, Requests: t.requests, Errors: t.errors, AgeMS: time.Since(t.last).Milliseconds()}
		if !t.first.IsZero() {
			r.CountedMS = t.last.Sub(t.first).Milliseconds()
		}
		list = append(list, r)
	}
	return list
}
