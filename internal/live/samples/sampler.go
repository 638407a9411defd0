// Package samples supplies metrics to live programs, such as autoscalers. It covers an app's Prometheus
// metrics, CPU, memory and HTTP traffic, and the readings of user-defined senses. Each host has a Sampler, which measures
// on request. On the leader, a Collector polls the hosts and caches their answers.
package samples

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/copies"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

// Sampler measures metrics on this host when the leader asks for them, for example for an autoscaler. It is safe for
// concurrent use.
type Sampler struct {
	HostAddr    func() string
	Assignments func() state.HostAssignments
	Reports     func() []copies.CopyReport
	Measure     func([]copies.CopyReport) []api.CopyUsage
	Traffic     func(context.Context) ([]api.Traffic, error) // returns the request counters of this host's ingress
	// Senses returns the readings of the named user-defined senses, and keeps those senses running for the given duration.
	Senses  func(names []string, keep time.Duration) map[string]peerapi.SenseSample
	Scrapes *Scrapes
}

// Sample measures what req names. It returns within about sampleTimeout.
func (s Sampler) Sample(ctx context.Context, req peerapi.SampleRequest) peerapi.Samples {
	var senses []string
	metrics, metered, routed := map[string][]string{}, map[string]bool{}, map[string]bool{} // by app
	for _, r := range req.Reads {
		switch r.Topic {
		case intent.TopicSense:
			senses = append(senses, r.Name)
		case intent.TopicCPU, intent.TopicMemory:
			metered[r.App] = true
		case intent.TopicMetric:
			metrics[r.App] = append(metrics[r.App], r.Name)
		case intent.TopicRequests:
			routed[r.App] = true
		default:
		}
	}

	out := peerapi.Samples{Copies: map[string]peerapi.CopySamples{}}
	if len(senses) > 0 {
		out.Senses = s.Senses(senses, time.Duration(req.KeepMS)*time.Millisecond)
	}

	ctx, cancel := context.WithTimeout(ctx, sampleTimeout)
	defer cancel()
	reports, usage := s.Reports(), map[string]*api.CopyUsage{}
	if len(metered) > 0 {
		for _, u := range s.Measure(reports) { // all copies, because the meter forgets those that it is not given
			usage[u.ID] = &u
		}
	}

	// Take the scrape paths from the assignments. A path can change without a new version of the app, and the copy's report
	// would not show that.
	declared := map[topology.CopyKey]map[string]intent.Port{}
	for _, a := range s.Assignments().Assignments {
		declared[a.Placement.Key()] = a.Spec.Ports
	}
	addrs := slices.Compact([]string{s.HostAddr(), "127.0.0.1", "::1"}) // the same addresses, in the same order, that health checks try

	var mu sync.Mutex
	var scraping sync.WaitGroup
	if len(routed) > 0 {
		scraping.Go(func() {
			all, err := s.Traffic(ctx)
			if out.Traffic = slices.DeleteFunc(all, func(t api.Traffic) bool { return !routed[t.App] }); err != nil {
				out.TrafficFailed = err.Error()
			}
		})
	}
	for _, r := range reports {
		app := r.ID.App
		if !r.Ready || !metered[app] && metrics[app] == nil {
			continue
		}
		scraping.Go(func() {
			c := peerapi.CopySamples{Since: r.Since}
			if metered[app] {
				c.Usage = usage[r.ID.String()]
			}
			if metrics[app] != nil {
				addrs := addrs
				if r.Addr.IsValid() { // the copy has its own address; the same port on the host would be another program's
					addrs = []string{r.Addr.String()}
				}
				c.Metrics, c.Failed = s.scrape(ctx, r, addrs, declared[topology.CopyKey(r.ID)], metrics[app])
			}
			mu.Lock()
			defer mu.Unlock()
			out.Copies[r.ID.String()] = c
		})
	}
	scraping.Wait()
	return out
}

// scrape returns the named metrics of a copy, and the reason for each one that it lacks.
func (s Sampler) scrape(
	ctx context.Context, r copies.CopyReport, addrs []string, declared map[string]intent.Port, names []string,
) (map[string][]intent.Sample, map[string]string) {
	result, ended := s.Scrapes.await(ctx, newScrapeKey(r.ID.String(), r.Pid, names), func(ctx context.Context) (result scrapeResult) {
		result.found, result.failed = scrapeCopy(ctx, addrs, r.Ports, declared, names)
		return result
	})
	if ended {
		return result.found, result.failed
	}

	failed := map[string]string{}
	for _, name := range names {
		failed[name] = "no complete answer within " + sampleTimeout.String()
	}
	return map[string][]intent.Sample{}, failed
}
