package samples

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

var (
	jobs   = intent.Read{Topic: intent.TopicMetric, App: "queue", Name: "jobs"}
	rate   = intent.Read{Topic: intent.TopicRate, App: "queue", Name: "jobs"}
	cpu    = intent.Read{Topic: intent.TopicCPU, App: "queue"}
	memory = intent.Read{Topic: intent.TopicMemory, App: "queue"}
	heat   = intent.Read{Topic: intent.TopicSense, Name: "heat"}
)

// rig is a mesh of h1, h2 and h3, with queue/0 ready on h1 and queue/1 on h2.
type rig struct {
	*testing.T
	world   *statetest.World
	obs     state.Observations
	c       *Collector
	answers map[string]peerapi.Samples
	errs    map[string]error // errHang: no answer until the time-out

	mu    sync.Mutex
	asked map[string]peerapi.SampleRequest // by the last collect
}

var errHang = errors.New("hangs")

func withRig(t *testing.T, test func(*rig)) {
	synctest.Test(t, func(t *testing.T) {
		r := &rig{T: t, world: statetest.NewWorld(t), answers: map[string]peerapi.Samples{}, errs: map[string]error{}}
		r.obs.Hosts = map[string]state.HostObs{}
		r.enrol("h1", "h2", "h3")
		scraped := statetest.Declaring(map[string]intent.Port{"http": {Scrape: "/metrics"}})
		r.world.Must(state.Command{PutIntents: &state.PutIntents{Intents: intent.Intents{
			Apps:   []intent.App{statetest.NewApp("queue", intent.MaxCopies, scraped), statetest.NewApp("plain", 1)},
			Senses: []intent.Sense{{Name: "heat", Command: []string{"/bin/heat"}}, {Name: "conf", Files: []string{"/etc/conf"}}},
		}.Normalize()}})
		r.ready("h1", 0, 100)
		r.ready("h2", 1, 101)
		r.c = NewCollector(func(ctx context.Context, host string, req peerapi.SampleRequest) (peerapi.Samples, error) {
			r.mu.Lock()
			r.asked[host] = req
			r.mu.Unlock()
			if r.errs[host] == errHang {
				<-ctx.Done()
			}
			return r.answers[host], r.errs[host]
		})
		test(r)
	})
}

func (r *rig) enrol(hosts ...string) {
	r.world.Enrol(hosts...)
	for _, h := range hosts {
		r.obs.Hosts[h] = state.HostObs{Alive: true, Reported: true, Copies: map[topology.CopyKey]state.CopyObs{}}
	}
}

func (r *rig) ready(host string, n, pid int) {
	p := state.Placement{App: "queue", N: n, Host: host, Version: r.world.App("queue").Version, Ports: map[string]int{"http": 20000 + n}}
	r.world.Must(state.Command{Place: &state.UpdatePlacements{Put: []state.Placement{p}}})
	r.obs.Hosts[host].Copies[topology.CopyKey{App: "queue", N: n}] = state.CopyObs{CopyFacts: state.CopyFacts{Ready: true, Pid: pid}}
}

func (r *rig) copy(host string, n int, c peerapi.CopySamples) {
	r.answers[host] = peerapi.Samples{Copies: map[string]peerapi.CopySamples{fmt.Sprint("queue/", n): c}}
}

func jobsAt(value float64) peerapi.CopySamples {
	return peerapi.CopySamples{Metrics: map[string][]intent.Sample{"jobs": {{Value: value}}}}
}

// collect waits, collects, and returns the first read as text.
func (r *rig) collect(after time.Duration, reads ...intent.Read) string {
	time.Sleep(after)
	r.asked = map[string]peerapi.SampleRequest{}
	values, why := r.c.Collect(r.Context(), reads, r.world.State, r.obs)
	var parts []string
	for _, s := range values[reads[0]] {
		text := fmt.Sprintf("%s=%v%s", strings.TrimPrefix(fmt.Sprint(s.Labels), "map"), s.Value, s.Text)
		if s.Rate != nil {
			text += fmt.Sprintf("@%v", *s.Rate)
		}
		parts = append(parts, text)
	}
	return strings.TrimSpace(strings.Join(parts, " ") + " " + why[reads[0]])
}

func (r *rig) want(text string, after time.Duration, reads ...intent.Read) {
	r.Helper()
	if got := r.collect(after, reads...); got != text {
		r.Errorf("%s:\n got %s\nwant %s", reads[0], got, text)
	}
}

func (r *rig) wantAsked(hosts ...string) {
	r.Helper()
	if got := slices.Sorted(maps.Keys(r.asked)); !slices.Equal(got, hosts) {
		r.Errorf("asked %v, want %v", got, hosts)
	}
}

func TestUnassignedCopyIsNotSampled(t *testing.T) {
	withRig(t, func(r *rig) {
		r.ready("h3", 0, 102) // h1 still reports queue/0
		r.copy("h1", 0, jobsAt(5))
		r.copy("h2", 1, jobsAt(1))
		r.copy("h3", 0, jobsAt(5))
		r.want("[copy:0 host:h3]=5 [copy:1 host:h2]=1", 0, jobs)
	})
}

func TestMetricsCollectorPollsOnlyNeededHostsAndOnlyWhenDue(t *testing.T) {
	withRig(t, func(r *rig) {
		r.want("", 0, intent.Read{Topic: intent.TopicReady, App: "queue"})
		r.wantAsked()
		r.collect(0, jobs)
		r.wantAsked("h1", "h2")
		r.collect(time.Second, jobs)
		r.wantAsked()
		r.collect(time.Second, jobs)
		r.wantAsked("h1", "h2")
		r.ready("h3", 2, 102)
		r.collect(0, jobs)
		r.wantAsked("h3")
		r.collect(0, jobs, rate)
		r.wantAsked("h1", "h2", "h3")
		r.collect(0, jobs, rate, memory, intent.Read{Topic: intent.TopicSense, Name: "heat", Host: "h2"})
		if h1, h2 := r.asked["h1"].Reads, r.asked["h2"].Reads; !slices.Equal(h1, []intent.Read{memory, jobs}) ||
			!slices.Equal(h2, []intent.Read{memory, jobs, heat}) {
			r.Errorf("asked h1 for %v and h2 for %v", h1, h2)
		}
		r.collect(time.Minute, intent.Read{Topic: intent.TopicHosts})
		if r.wantAsked(); len(r.c.readings) > 0 {
			r.Errorf("kept %d readings that nobody reads", len(r.c.readings))
		}
	})
}

func TestMetricCountsAsMissingIfACopyCannotBeSampled(t *testing.T) {
	withRig(t, func(r *rig) {
		const both = "[copy:0 host:h1]=900 [copy:1 host:h2]=12"
		r.copy("h1", 0, jobsAt(900))
		r.errs["h2"] = errHang
		r.want("host h2 does not answer", 0, jobs)
		r.errs["h2"] = api.Errorf(api.CodeNotFound, "agent answered 404")
		r.want("host h2 does not answer", 2*time.Second, jobs)
		r.errs["h2"] = nil
		r.want("queue/1 on h2 is not ready", 2*time.Second, jobs)
		r.answers["h2"] = peerapi.Samples{Host: "h3", Copies: map[string]peerapi.CopySamples{"queue/1": jobsAt(1)}}
		r.want("host h2 does not answer", 2*time.Second, jobs)
		r.copy("h2", 1, jobsAt(12))
		r.want(both, 2*time.Second, jobs)

		r.copy("h2", 1, peerapi.CopySamples{Failed: map[string]string{"jobs": "GET /metrics: status 500"}})
		for range 15 {
			r.want(both, time.Second, jobs)
		}
		r.want("queue/1 on h2: GET /metrics: status 500", time.Second, jobs)
		r.copy("h2", 1, peerapi.CopySamples{})
		r.want("[copy:0 host:h1]=900", 2*time.Second, jobs)
		r.obs.Hosts["h1"] = state.HostObs{Copies: r.obs.Hosts["h1"].Copies}
		r.want("queue/1 on h2 has no series jobs", 0, jobs)
		clear(r.obs.Hosts["h2"].Copies)
		r.want("no copy of queue is ready", 0, jobs)
	})
}

func TestUnavailableMetricsAreExplainedWithoutARequest(t *testing.T) {
	withRig(t, func(r *rig) {
		r.obs.Hosts["h3"] = state.HostObs{}
		for read, why := range map[intent.Read]string{
			{Topic: intent.TopicCPU, App: "none"}:                "there is no app none",
			{Topic: intent.TopicRate, App: "plain", Name: "x"}:   "app plain has no port with scrape",
			{Topic: intent.TopicMemory, App: "plain"}:            "no copy of plain is ready",
			{Topic: intent.TopicSense, Name: "none"}:             "no sense none is declared",
			{Topic: intent.TopicSense, Name: "heat", Host: "h9"}: "there is no host h9",
			{Topic: intent.TopicSense, Name: "heat", Host: "h3"}: "host h3 is not alive",
			{Topic: intent.TopicSense, Name: "conf"}:             "sense conf watches files or events; only a sense with a command has a value",
		} {
			r.want(why, 0, read)
			r.wantAsked()
		}
	})
}

func TestSeriesAreSortedAndKeepTheirOwnRates(t *testing.T) {
	withRig(t, func(r *rig) {
		clear(r.obs.Hosts["h2"].Copies)
		of := func(host string, value float64) intent.Sample {
			return intent.Sample{Labels: map[string]string{"host": host, "copy": "x", "q": "mail"}, Value: value}
		}
		r.copy("h1", 0, peerapi.CopySamples{Metrics: map[string][]intent.Sample{"jobs": {of("b", 100), of("a", 1), of("a", 50)}}})
		r.collect(0, rate)
		r.copy("h1", 0, peerapi.CopySamples{Metrics: map[string][]intent.Sample{"jobs": {of("a", 3), of("c", 7), of("a", 54), of("b", 120)}}})
		r.want(strings.ReplaceAll("L=3@1 L=54@2 L=120@10 L=7", "L", "[copy:0 host:h1 q:mail]"), 2*time.Second, rate)
	})
}

func TestCounterRatesAreComputedFromTwoReadings(t *testing.T) {
	withRig(t, func(r *rig) {
		clear(r.obs.Hosts["h2"].Copies)
		const anew = " the rate jobs of app queue needs a second reading"
		step := func(after time.Duration, c peerapi.CopySamples, want string) {
			r.Helper()
			r.copy("h1", 0, c)
			r.want("[copy:0 host:h1]="+want, after, rate)
		}
		step(0, jobsAt(0), "0"+anew)
		step(3*time.Second, jobsAt(100), "100@33.33")
		for i := range 9 {
			step(3*time.Second, jobsAt(100), fmt.Sprintf("100@%.4g", 100/float64(6+3*i)))
		}
		step(3*time.Second, jobsAt(100), "100@0") // the rise is more than 30 s old
		step(2*time.Second, jobsAt(4), "4"+anew)
		step(2*time.Second, jobsAt(10), "10@3")
		restarted := jobsAt(500)
		restarted.Since = time.Now()
		step(2*time.Second, restarted, "500"+anew)
		step(2*time.Second, restarted, "500@0")
		r.ready("h1", 0, 200)
		step(0, restarted, "500"+anew)
		step(time.Minute, restarted, "500"+anew)
	})
}

func TestCPUAndMemoryUsageOfCopiesIsCollected(t *testing.T) {
	withRig(t, func(r *rig) {
		use := func(host string, n int, seconds float64, bytes int64) {
			r.copy(host, n, peerapi.CopySamples{Usage: &api.CopyUsage{CPUSeconds: seconds, Memory: bytes}})
		}
		use("h1", 0, 10, 0)
		use("h2", 1, 20, 0)
		r.want("the cpu of app queue needs a second reading", 0, cpu, memory)
		use("h1", 0, 10.667, 300)
		use("h2", 1, 20, 0)
		r.ready("h3", 2, 102)
		use("h3", 2, 5, 0)
		r.want("[copy:0 host:h1]=0.33 [copy:1 host:h2]=0", 2*time.Second, cpu, memory)
		clear(r.obs.Hosts["h2"].Copies)
		use("h3", 2, 5, 3<<20+1234)
		r.want(fmt.Sprintf("[copy:0 host:h1]=%v [copy:2 host:h3]=%v", float64(1<<20), float64(3<<20)), 2*time.Second, memory)
		r.copy("h3", 2, peerapi.CopySamples{})
		r.want("queue/2 on h3: its host cannot measure its processes", 16*time.Second, memory)
	})
}

func TestSampleCollectorReturnsSenseValuesByHostOrWhyItHasNone(t *testing.T) {
	withRig(t, func(r *rig) {
		sense := func(host string, s peerapi.SenseSample) {
			r.answers[host] = peerapi.Samples{Senses: map[string]peerapi.SenseSample{"heat": s}}
		}
		failed := peerapi.SenseSample{Failed: "its command failed"}
		sense("h1", peerapi.SenseSample{Value: 21.5})
		sense("h2", peerapi.SenseSample{Text: "hot"})
		r.want("sense heat on h3 has no reading yet", 0, heat)
		r.want("[host:h1]=21.5", 0, intent.Read{Topic: intent.TopicSense, Name: "heat", Host: "h1"}, heat)
		sense("h3", failed)
		r.want("[host:h1]=21.5 [host:h2]=0hot", 2*time.Second, heat)
		sense("h1", failed)
		sense("h2", failed)
		r.want("sense heat on h1: its command failed", 2*time.Second, heat)
	})
}

func TestLargeMeshIsPolledLessOftenWithoutBlocking(t *testing.T) {
	withRig(t, func(r *rig) {
		for i := range 597 {
			host := fmt.Sprintf("a%03d", i)
			if r.enrol(host); i < 2*maxConcurrentAsks {
				r.errs[host] = errHang
			}
		}
		asks, began := map[string]int{}, time.Now()
		for time.Since(began) < 6*time.Second { // the interval of 600 hosts
			before := time.Now()
			r.collect(0, heat)
			if took := time.Since(before); took > 2*time.Second {
				r.Errorf("Collect took %s", took)
			}
			for host := range r.asked {
				asks[host]++
			}
			time.Sleep(time.Second)
		}
		if most := slices.Max(slices.Collect(maps.Values(asks))); len(asks) != 600 || most != 1 {
			r.Errorf("asked %d of 600 hosts, some %d times", len(asks), most)
		}
	})
}
