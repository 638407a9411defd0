package agent

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

func TestHostServesMetricSamplesOfItsCopies(t *testing.T) {
	h := startHost(t, "h1", func(c *Config) { c.AllowRun = true })
	h.init(t)
	m := memberOf(h.agent)
	queue := sleeper("queue", 1)
	queue.Ports = map[string]intent.Port{"http": {}}
	h.apply(t, queue)
	h.awaitReady(t, "queue", 1)
	// The test serves the copy's port, on loopback only.
	l, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", m.copies.Reports()[0].Ports["http"]))
	if err != nil {
		t.Fatal(err)
	}
	page := &httptest.Server{Listener: l, Config: &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/stats" {
			io.WriteString(w, "jobs_waiting 912\nother 1\n")
		}
	})}}
	page.Start()
	defer page.Close()
	queue.Ports["http"] = intent.Port{Scrape: "/stats"} // this restarts nothing
	in := intent.Intents{Apps: []intent.App{queue}, Senses: []intent.Sense{
		{Name: "heat", Command: []string{"/bin/echo", "21.5"}}, {Name: "mood", Command: []string{"/bin/echo", "calm"}},
		{Name: "broken", Command: []string{"/bin/false"}}, {Name: "unread", Command: []string{"/bin/echo", "1"}},
	}}
	if err := h.Post(t.Context(), "/v1/apply", nil, api.ApplyRequest{Intents: in}, nil); err != nil {
		t.Fatal(err)
	}

	req := peerapi.SampleRequest{KeepMS: 1000, Reads: []intent.Read{
		{Topic: intent.TopicMetric, App: "queue", Name: "jobs_waiting"}, {Topic: intent.TopicCPU, App: "queue"}, {Topic: intent.TopicMemory, App: "queue"},
		{Topic: intent.TopicSense, Name: "heat"}, {Topic: intent.TopicSense, Name: "mood"}, {Topic: intent.TopicSense, Name: "broken"},
	}}
	waittest.For(t, "all samples", func() error {
		var got peerapi.Samples
		if err := m.connections.Client(h.addr()).Post(t.Context(), "/v1/local/samples", nil, req, &got); err != nil {
			return err
		}
		c := got.Copies["queue/0"]
		if jobs := c.Metrics["jobs_waiting"]; got.Host != "h1" || len(c.Metrics) != 1 || len(jobs) != 1 || jobs[0].Value != 912 ||
			c.Usage == nil || c.Usage.Memory <= 0 || len(got.Senses) != 3 ||
			got.Senses["heat"].Value != 21.5 || got.Senses["mood"].Text != "calm" || got.Senses["broken"].Failed != "its command failed or timed out" {
			return fmt.Errorf("%+v", got)
		}
		return nil
	})
}
