package samples

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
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

// Collector polls the hosts for the metrics that a user's controller program needs, such as an autoscaler, and caches them.
// It runs on the leader. It is not safe for concurrent use, and starts no goroutine that outlives a call.
type Collector struct {
	ask      func(ctx context.Context, host string, req api.SampleRequest) (api.Samples, error)
	readings map[source]*reading // only those that the last Collect needed

	// These fields remember the last call of Collect: the queries, where each was answered from, and the cutoff time for
	// stale data.
	reads   []intent.Read
	sources map[intent.Read][]source
	oldest  time.Time
}

// NewCollector returns a Collector that reaches hosts through ask, which it calls concurrently. An error with
// api.CodeNotFound means that the host's release lacks the endpoint.
func NewCollector(ask func(ctx context.Context, host string, req api.SampleRequest) (api.Samples, error)) *Collector {
	return &Collector{ask: ask}
}

// Collect returns the current samples for the given metric queries. It polls the hosts that have the data, unless their
// cached answers are recent enough. It takes at most two seconds. The caller must not modify the samples.
//
// The second result explains each metric that is unavailable. A rate needs two measurements, so until the second one
// arrives, it appears in both maps. Sample.Rate is set only for metrics whose rate is queried.
func (c *Collector) Collect(ctx context.Context, reads []intent.Read, state *topology.State, obs topology.Observations) (values map[intent.Read][]intent.Sample, why map[intent.Read]string) {
	sources, why := findSources(reads, state, obs)
	needed := map[source]bool{} // the sources to read; true if a source's rates are needed too
	for read, list := range sources {
		for _, s := range list {
			needed[s] = needed[s] || read.Topic == intent.TopicRate || read.Topic == intent.TopicCPU
		}
	}

	readings, hosts := map[source]*reading{}, map[string][]*reading{}
	for s, rated := range needed {
		r := cmp.Or(c.readings[s], &reading{source: s})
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
	c.reads, c.sources, c.oldest = reads, sources, time.Now().Add(-validity)
	for read, list := range sources {
		samples, reason := combineReadings(read, list, readings, c.oldest)
		if len(samples) > 0 {
			values[read] = samples
		}
		if reason != "" {
			why[read] = reason
		}
	}
	return values, why
}

// pollDueHosts polls each host that has an outdated value, beginning with those polled longest ago. A single request fetches
// all the values needed from a host.
func (c *Collector) pollDueHosts(ctx context.Context, hosts map[string][]*reading, interval, validity time.Duration) {
	begun := time.Now()
	var due []*reading // for each host, the reading that has waited longest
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

func compareAskedAt(a, b *reading) int {
	return cmp.Or(a.askedAt.Compare(b.askedAt), cmp.Compare(a.host, b.host))
}

func sampleRequest(list []*reading, keep time.Duration) api.SampleRequest {
	var reads []intent.Read
	for _, r := range list {
		reads = append(reads, r.read)
	}
	slices.SortFunc(reads, func(a, b intent.Read) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.App, b.App), cmp.Compare(a.Name, b.Name))
	})
	return api.SampleRequest{Reads: slices.Compact(reads), KeepMS: keep.Milliseconds()}
}

// findSources determines which hosts or copies must be polled for each metric query, in a fixed order. If a query has no
// source, the second map says why.
func findSources(reads []intent.Read, state *topology.State, obs topology.Observations) (sources map[intent.Read][]source, why map[intent.Read]string) {
	sources, why = map[intent.Read][]source{}, map[intent.Read]string{}
	ready := sync.OnceValue(func() map[string][]source { return readyCopies(state, obs) })
	for _, read := range reads {
		var list []source
		var reason string
		switch {
		case !read.Measured():
			continue
		case read.Topic == intent.TopicSense:
			list, reason = senseSources(read, state, obs)
		case read.OfIngress():
			list, reason = trafficSources(read, state, obs)
		default:
			list, reason = appSources(read, state, ready()[read.App])
		}
		if reason != "" {
			why[read] = reason
		} else {
			sources[read] = list
		}
	}
	return sources, why
}

// readyCopies returns the ready copies on hosts that report, by app. It leaves out copies that are no longer placed on their
// host: a host that was cut off returns with copies that run elsewhere by now, and they would count twice.
func readyCopies(state *topology.State, obs topology.Observations) map[string][]source {
	ready := map[string][]source{}
	for name, host := range obs.Hosts {
		for key := range host.Copies {
			c, _ := host.Runs(key)
			if p, _ := state.Placement(key); c.Ready && p.Host == name {
				ready[key.App] = append(ready[key.App], source{host: name, n: key.N, pid: c.Pid})
			}
		}
	}
	return ready
}

func appSources(read intent.Read, state *topology.State, ready []source) (list []source, why string) {
	asked := intent.Read{Topic: read.Topic, App: read.App, Name: read.Name}
	if read.Topic == intent.TopicRate {
		asked.Topic = intent.TopicMetric
	}
	app, ok := state.App(read.App)
	scraped := false
	for _, port := range app.Spec.Ports {
		scraped = scraped || port.Scrape != ""
	}

	switch {
	case !ok:
		return nil, "there is no app " + read.App
	case asked.Topic == intent.TopicMetric && !scraped:
		return nil, fmt.Sprintf("app %s has no port with scrape", read.App)
	case len(ready) == 0:
		return nil, fmt.Sprintf("no copy of %s is ready", read.App)
	}

	for _, s := range ready {
		s.read = asked
		list = append(list, s)
	}
	slices.SortFunc(list, func(a, b source) int { return cmp.Or(cmp.Compare(a.n, b.n), cmp.Compare(a.host, b.host)) })
	return list, ""
}

func senseSources(read intent.Read, state *topology.State, obs topology.Observations) (list []source, why string) {
	asked := intent.Read{Topic: intent.TopicSense, Name: read.Name}
	sense, declared := state.Sense(read.Name)
	_, enrolled := state.Host(read.Host)
	switch {
	case !declared:
		return nil, fmt.Sprintf("no sense %s is declared", read.Name)
	case len(sense.Spec.Command) == 0:
		return nil, fmt.Sprintf("sense %s watches files or events; only a sense with a command has a value", read.Name)
	case read.Host != "" && !enrolled:
		return nil, "there is no host " + read.Host
	case read.Host != "" && !obs.Hosts[read.Host].Alive:
		return nil, fmt.Sprintf("host %s is not alive", read.Host)
	case read.Host != "":
		return []source{{read: asked, host: read.Host}}, ""
	}

	for host := range state.EachHost() {
		if obs.Hosts[host.Name].Alive {
			list = append(list, source{read: asked, host: host.Name})
		}
	}
	if len(list) == 0 {
		return nil, "no host is alive"
	}
	return list, ""
}
