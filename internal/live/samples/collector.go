package samples

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

const (
	minInterval       = 2 * time.Second
	intervalPerHost   = 10 * time.Millisecond
	minValidity       = 15 * time.Second // a reading stays valid this long, or for three polling intervals if that is longer
	askTimeout        = 1500 * time.Millisecond
	maxConcurrentAsks = 64
	// askWindow is how long one Collect keeps starting requests. The next Collect asks the remaining hosts first.
	askWindow = 500 * time.Millisecond
)

// Collector polls the hosts for the metrics that a live program, such as an autoscaler, needs and caches them.
// It runs on the leader. It is not safe for concurrent use, and starts no goroutine that outlives a call.
type Collector struct {
	ask      func(ctx context.Context, host string, req peerapi.SampleRequest) (peerapi.Samples, error)
	readings map[metricSource]*sourceHistory // only those that the last Collect needed

	// These fields remember the last call of Collect: the queries, where each was answered from, and the cutoff time for
	// stale data.
	reads       []intent.Read
	sources     map[intent.Read][]metricSource
	staleBefore time.Time
}

// NewCollector returns a Collector that reaches hosts through ask, which it calls concurrently. An error with
// api.CodeNotFound means that the host's release lacks the endpoint.
func NewCollector(ask func(ctx context.Context, host string, req peerapi.SampleRequest) (peerapi.Samples, error)) *Collector {
	return &Collector{ask: ask}
}

// Collect returns the current samples for the given metric queries. It polls the hosts that have the data, unless their
// cached answers are recent enough. It takes at most two seconds. The caller must not modify the samples.
//
// The second result explains each metric that is unavailable. A rate needs two measurements, so until the second one
// arrives, it appears in both maps. Sample.Rate is set only for metrics whose rate is queried.
func (c *Collector) Collect(
	ctx context.Context, queries []intent.Read, state *state.State, obs state.Observations,
) (values map[intent.Read][]intent.Sample, whyMissing map[intent.Read]string) {
	sources, whyMissing := findMetricSources(queries, state, obs)
	needed := map[metricSource]bool{} // the sources to read; true if a source's rates are needed too
	for read, list := range sources {
		for _, s := range list {
			needed[s] = needed[s] || read.Topic == intent.TopicRate || read.Topic == intent.TopicCPU
		}
	}

	readings, hosts := map[metricSource]*sourceHistory{}, map[string][]*sourceHistory{}
	for s, rated := range needed {
		r := cmp.Or(c.readings[s], &sourceHistory{metricSource: s})
		if rated && !r.needsRates {
			r.askedAt = time.Time{}
		}
		r.needsRates, readings[s], hosts[s.host] = rated, r, append(hosts[s.host], r)
	}
	c.readings = readings

	interval := max(minInterval, time.Duration(len(hosts))*intervalPerHost)
	validity := max(minValidity, 3*interval)
	c.pollDueHosts(ctx, hosts, interval, validity)

	values = map[intent.Read][]intent.Sample{}
	c.reads, c.sources, c.staleBefore = queries, sources, time.Now().Add(-validity)
	for read, list := range sources {
		samples, reason := combineReadings(read, list, readings, c.staleBefore)
		if len(samples) > 0 {
			values[read] = samples
		}
		if reason != "" {
			whyMissing[read] = reason
		}
	}
	return values, whyMissing
}

// pollDueHosts polls each host that has an outdated value, beginning with those polled longest ago. A single request fetches
// all the values needed from a host.
func (c *Collector) pollDueHosts(ctx context.Context, hosts map[string][]*sourceHistory, interval, validity time.Duration) {
	begun := time.Now()
	var due []*sourceHistory // for each host, the reading that has waited longest
	for _, list := range hosts {
		if r := slices.MinFunc(list, compareAskedAt); begun.Sub(r.askedAt) >= interval {
			due = append(due, r)
		}
	}
	slices.SortFunc(due, compareAskedAt)

	slots := make(chan struct{}, maxConcurrentAsks)
	var asking sync.WaitGroup
	defer asking.Wait()
	for _, first := range due {
		if slots <- struct{}{}; time.Since(begun) > askWindow {
			return
		}
		asking.Go(func() {
			defer func() { <-slots }()
			ctx, cancel := context.WithTimeout(ctx, askTimeout)
			defer cancel()
			list := hosts[first.host]
			answer, err := c.ask(ctx, first.host, sampleRequest(list, 2*validity))
			now := time.Now()
			for _, r := range list {
				r.askedAt = begun
				r.record(answer, err, now, max(rateSpan, validity))
			}
		})
	}
}

func compareAskedAt(a, b *sourceHistory) int {
	return cmp.Or(a.askedAt.Compare(b.askedAt), cmp.Compare(a.host, b.host))
}

func sampleRequest(list []*sourceHistory, keep time.Duration) peerapi.SampleRequest {
	var reads []intent.Read
	for _, r := range list {
		reads = append(reads, r.read)
	}
	slices.SortFunc(reads, func(a, b intent.Read) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.App, b.App), cmp.Compare(a.Name, b.Name))
	})
	return peerapi.SampleRequest{Reads: slices.Compact(reads), KeepMS: keep.Milliseconds()}
}

// findMetricSources determines which hosts or copies must be polled for each metric query, in a fixed order. If a query has no
// source, the second map says why.
func findMetricSources(
	queries []intent.Read, state *state.State, obs state.Observations,
) (sources map[intent.Read][]metricSource, whyMissing map[intent.Read]string) {
	sources, whyMissing = map[intent.Read][]metricSource{}, map[intent.Read]string{}
	ready := sync.OnceValue(func() map[string][]metricSource { return readyCopies(state, obs) })
	for _, read := range queries {
		var list []metricSource
		var reason string
		switch {
		case !read.Measured():
			continue
		case read.Topic == intent.TopicSense:
			list, reason = hostsToPollForSense(read, state, obs)
		case read.OfIngress():
			list, reason = trafficSources(read, state, obs)
		default:
			list, reason = copiesToPoll(read, state, ready()[read.App])
		}
		if reason != "" {
			whyMissing[read] = reason
		} else {
			sources[read] = list
		}
	}
	return sources, whyMissing
}

// readyCopies returns the ready copies on hosts that report, by app. It leaves out copies that are no longer placed on their
// host: a host that was cut off returns with copies that run elsewhere by now, and they would count twice.
func readyCopies(state *state.State, obs state.Observations) map[string][]metricSource {
	ready := map[string][]metricSource{}
	for name, host := range obs.Hosts {
		for key := range host.Copies {
			c, _ := host.Runs(key)
			if p, _ := state.Placement(key); c.Ready && p.Host == name {
				ready[key.App] = append(ready[key.App], metricSource{host: name, n: key.N, pid: c.Pid})
			}
		}
	}
	return ready
}

func copiesToPoll(query intent.Read, state *state.State, ready []metricSource) (list []metricSource, whyNone string) {
	asked := intent.Read{Topic: query.Topic, App: query.App, Name: query.Name}
	if query.Topic == intent.TopicRate {
		asked.Topic = intent.TopicMetric
	}
	app, ok := state.App(query.App)
	scraped := false
	for _, port := range app.Spec.Ports {
		scraped = scraped || port.Scrape != ""
	}

	switch {
	case !ok:
		return nil, "there is no app " + query.App
	case asked.Topic == intent.TopicMetric && !scraped:
		return nil, fmt.Sprintf("app %s has no port with scrape", query.App)
	case len(ready) == 0:
		return nil, fmt.Sprintf("no copy of %s is ready", query.App)
	}

	for _, s := range ready {
		s.read = asked
		list = append(list, s)
	}
	slices.SortFunc(list, func(a, b metricSource) int { return cmp.Or(cmp.Compare(a.n, b.n), cmp.Compare(a.host, b.host)) })
	return list, ""
}

func hostsToPollForSense(query intent.Read, state *state.State, obs state.Observations) (list []metricSource, whyNone string) {
	asked := intent.Read{Topic: intent.TopicSense, Name: query.Name}
	sense, declared := state.Sense(query.Name)
	_, enrolled := state.Host(query.Host)
	switch {
	case !declared:
		return nil, fmt.Sprintf("no sense %s is declared", query.Name)
	case len(sense.Spec.Command) == 0:
		return nil, fmt.Sprintf("sense %s watches files or events; only a sense with a command has a value", query.Name)
	case query.Host != "" && !enrolled:
		return nil, "there is no host " + query.Host
	case query.Host != "" && !obs.Hosts[query.Host].Alive:
		return nil, fmt.Sprintf("host %s is not alive", query.Host)
	case query.Host != "":
		return []metricSource{{read: asked, host: query.Host}}, ""
	}

	for host := range state.EachHost() {
		if obs.Hosts[host.Name].Alive {
			list = append(list, metricSource{read: asked, host: host.Name})
		}
	}
	if len(list) == 0 {
		return nil, "no host is alive"
	}
	return list, ""
}
