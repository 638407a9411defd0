package samples

import (
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

func TestTrafficOfAllIngressHosts(t *testing.T) {
	requests, latency := intent.Read{Topic: intent.TopicRequests, App: "web"}, intent.Read{Topic: intent.TopicLatency, App: "web"}
	withRig(t, func(r *rig) {
		r.world.Put(statetest.NewApp("web", 0, statetest.Declaring(map[string]intent.Port{"http": {}}), func(a *intent.App) {
			a.Routes = []intent.Route{{Name: "app.example.com", Port: "http", TLS: intent.TLSOff}}
		}))
		served := func(host string, fast, slow uint64) { // the slow ones have failed
			r.obs.Hosts[host] = state.HostObs{Alive: true, Ingress: true}
			r.answers[host] = peerapi.Samples{Traffic: []api.Traffic{
				{App: "web", Codes: map[int]uint64{200: fast, 503: slow}, Durations: []api.Bucket{{LE: 0.1, Count: fast}, {LE: 1, Count: fast + slow}}, Timed: fast + slow},
				{App: "other", Codes: map[int]uint64{404: fast}},
			}}
		}
		r.want("app plain has no route", 0, intent.Read{Topic: intent.TopicRequests, App: "plain"})
		r.want("no host has a working ingress", 0, requests)
		served("h1", 1000, 1000)
		served("h2", 50, 0)
		r.want("the ingress on h1 needs a second reading", 0, requests, latency)
		r.wantAsked("h1", "h2")
		r.want("[code:1xx]=0 [code:2xx]=0 [code:3xx]=0 [code:4xx]=0 [code:5xx]=0", 2*time.Second, requests, latency)
		r.want("app web has had no request lately", 0, latency, requests)
		served("h1", 1040, 1020)
		served("h2", 40, 0) // it has restarted
		r.want("[code:1xx]=0 [code:2xx]=20 [code:3xx]=0 [code:4xx]=0 [code:5xx]=5", 2*time.Second, requests, latency)
		r.want("[percentile:50]=0.0625 [percentile:90]=0.55 [percentile:95]=0.775 [percentile:99]=0.955", 0, latency, requests)
		r.wantUnderstated("web", "")
		served("h1", 1040, 1220)
		r.answers["h1"].Traffic[0].Open = 3
		r.collect(2*time.Second, requests)
		r.want("[code:1xx]=0 [code:2xx]=10 [code:3xx]=0 [code:4xx]=0 [code:5xx]=27.5 [code:open]=0.1", 2*time.Second, requests)
		r.wantUnderstated("web", "most requests to web fail or get no answer")
		r.answers["h2"] = peerapi.Samples{TrafficFailed: "it does not answer"}
		r.want("the ingress on h2: it does not answer", 20*time.Second, requests)
	})
}
