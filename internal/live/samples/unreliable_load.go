package samples

import (
	"fmt"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// MayUnderstateLoad reports whether the collected metrics may show less load than an app really has. That happens under overload,
// when scrapes fail or copies become unready. If so, the first result explains why the app must not be scaled down.
func (c *Collector) MayUnderstateLoad(app string, state *state.State, obs state.Observations) (topology.Hold, bool) {
	hold := func(kind topology.HoldKind, format string, args ...any) (topology.Hold, bool) {
		return topology.Hold{Kind: kind, App: app, Why: fmt.Sprintf(format, args...)}, true
	}
	for _, read := range c.reads {
		if read.App != app || !read.Measured() || read.Topic == intent.TopicSense {
			continue
		}
		if missing, fails := c.findQueryFailure(read); fails {
			return missing, true
		}

		var traffic api.Traffic
		for _, from := range c.sources[read] {
			traffic = traffic.Plus(c.readings[from].traffic.sum())
		}
		if 2*(traffic.Errors()+traffic.Abandoned+traffic.Hanging) > traffic.Requests()+traffic.Hanging {
			return hold(topology.HoldLowering, "most requests to %s fail or get no answer", app)
		}
		if read.OfIngress() {
			continue
		}
		for _, p := range state.PlacementsOf(app) {
			host := obs.Hosts[p.Host]
			if o, ok := host.Copies[p.Key()]; ok && host.Alive && !o.Ready && !p.Stopped && o.Done != p.Generation {
				return hold(topology.HoldLowering, "%s is not ready, so its load is not measured", p.Key())
			}
		}
	}
	return topology.Hold{}, false
}

// FindScrapeFailure reports whether a Prometheus metric is currently missing because scraping it fails. If so, the first result
// describes the failure for the user.
func (c *Collector) FindScrapeFailure() (topology.Hold, bool) {
	for _, read := range c.reads {
		if read.Topic != intent.TopicMetric && read.Topic != intent.TopicRate {
			continue
		}
		if missing, fails := c.findQueryFailure(read); fails {
			return missing, true
		}
	}
	return topology.Hold{}, false
}

// findQueryFailure reports whether a query lacks current data because polling one of its hosts or copies fails. If so, the
// first result describes the failure for the user.
func (c *Collector) findQueryFailure(query intent.Read) (topology.Hold, bool) {
	for _, from := range c.sources[query] {
		if r := c.readings[from]; r.measuredAt.Before(c.staleBefore) && r.failure != "" {
			return topology.Hold{Kind: topology.HoldMissing, App: query.App, Why: fmt.Sprintf("the %s is missing: %s", query, r.failure)}, true
		}
	}
	return topology.Hold{}, false
}
