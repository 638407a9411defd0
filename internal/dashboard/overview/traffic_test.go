package overview

import (
	"maps"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

func TestTrafficRatesAreComputedPerAppAcrossCounterResets(t *testing.T) {
	host := func(name string, good, bad uint64) api.HostUsage {
		web := api.Traffic{App: "web", Codes: map[int]uint64{200: good, 500: bad}, Durations: []api.Bucket{{LE: 0.1, Count: good + bad}}, Timed: good + bad}
		return api.HostUsage{Host: name, Traffic: []api.Traffic{web, {App: "idle"}}}
	}
	before := []api.HostUsage{host("h1", 1000, 50), host("h2", 9000, 0), {Host: "h3"}}
	now := []api.HostUsage{host("h1", 1398, 52), host("h2", 100, 0), host("h3", 1e6, 1e6)} // h2 has restarted
	want := map[string]string{"web": "100/s, 0.4% 5xx, p95 95ms", "idle": "0/s"}
	if got := TrafficRates(before, now, 5*time.Second); !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
