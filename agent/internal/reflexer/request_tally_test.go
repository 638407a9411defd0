package reflexer

import (
	"fmt"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

func TestRequestsOfACopyAreSummedOverIngresses(t *testing.T) {
	ingress := func(requests, failed uint64) []api.Traffic {
		return []api.Traffic{{App: "web", Copies: map[int]api.CopyTraffic{1: {Requests: requests, Failed: failed}, 2: {Requests: 900, Failed: 900}}}}
	}
	type readings = map[string][]api.Traffic
	var tally requestTally
	for _, step := range []struct {
		what     string
		second   time.Duration
		pid      int
		readings readings
		want     string
	}{
		{"no ingress has the app", 100, 7, readings{"h1": nil}, ""},
		{"the first reading is the base", 105, 7, readings{"h1": ingress(50, 50), "h2": ingress(0, 0)}, "0 0"},
		{"two hosts", 110, 7, readings{"h1": ingress(60, 55), "h2": ingress(10, 0)}, "5 0.25"},
		{"one has restarted, one is silent", 115, 7, readings{"h1": ingress(3, 3)}, "5 0.25"},
		{"a minute has passed", 170, 7, readings{"h1": ingress(13, 4)}, "1 0.1"},
		{"a new process", 175, 8, readings{"h1": ingress(23, 14)}, "0 0"},
	} {
		got := ""
		if facts := tally.add(map[workload.CopyID]int{{App: "web", N: 1}: step.pid}, step.readings, step.second*time.Second); facts != nil {
			got = fmt.Sprint(facts[0].Value.AsInt(), facts[1].Value.AsFloat())
		}
		if got != step.want {
			t.Errorf("%s: %q, want %q", step.what, got, step.want)
		}
	}
	if facts := tally.add(nil, nil, time.Hour); len(facts) != 2 || facts[0].Value.Known() || facts[0].Target != reflexes.CopyTarget("web/1") {
		t.Errorf("after the copy has gone: %+v", facts)
	}
}
