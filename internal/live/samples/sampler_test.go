package samples

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/iotest"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/copies"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

const hostAddr = "127.0.0.2"

// serve returns the port of a server on one address.
func serve(t *testing.T, addr string, h http.HandlerFunc) int {
	l, err := net.Listen("tcp", addr+":0")
	if err != nil {
		t.Fatal(err)
	}
	s := &httptest.Server{Listener: l, Config: &http.Server{Handler: h}}
	s.Start()
	t.Cleanup(s.Close)
	return l.Addr().(*net.TCPAddr).Port
}

func page(text string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, text) }
}

// sample asks a host for metrics of queue, and returns each as text. The ready queue/0, the unready
// queue/1 and the ready other/0 all have the ports.
func sample(t *testing.T, ports []int, names ...string) (texts []string) {
	var reports []copies.CopyReport
	var assigned state.HostAssignments
	for _, id := range []workload.CopyID{{App: "other"}, {App: "queue"}, {App: "queue", N: 1}} {
		r := copies.CopyReport{ID: id, CopyObs: state.CopyObs{CopyFacts: state.CopyFacts{Ready: id.N == 0}}, Ports: map[string]int{"unscraped": 0}}
		spec := intent.App{Ports: map[string]intent.Port{"unscraped": {}}}
		for i, port := range ports {
			r.Ports[fmt.Sprint("p", i)], spec.Ports[fmt.Sprint("p", i)] = port, intent.Port{Scrape: "/metrics"}
		}
		reports = append(reports, r)
		assigned.Assignments = append(assigned.Assignments, state.Assignment{Placement: state.Placement{App: id.App, N: id.N}, Spec: spec})
	}
	var req peerapi.SampleRequest
	for _, name := range names {
		req.Reads = append(req.Reads, intent.Read{Topic: intent.TopicMetric, App: "queue", Name: name})
	}
	got := Sampler{
		Scrapes:     &Scrapes{},
		HostAddr:    func() string { return hostAddr },
		Assignments: func() state.HostAssignments { return assigned },
		Reports:     func() []copies.CopyReport { return reports },
	}.Sample(t.Context(), req)
	c := got.Copies["queue/0"]
	if len(got.Copies) != 1 || len(c.Metrics) > len(names) {
		t.Errorf("more than was asked for: %+v", got)
	}
	for _, name := range names {
		text := c.Failed[name]
		for _, s := range c.Metrics[name] {
			text += fmt.Sprintf("%s=%v;", strings.TrimPrefix(fmt.Sprint(s.Labels), "map"), s.Value)
		}
		texts = append(texts, text)
	}
	return texts
}

func TestScraperReadsMetricsOfThePrometheusClientLibrary(t *testing.T) {
	registry := prometheus.NewRegistry()
	waiting := prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: "jobs"}, []string{"q"})
	took := prometheus.NewHistogram(prometheus.HistogramOpts{Name: "took", Buckets: []float64{1}})
	registry.MustRegister(waiting, took)
	waiting.WithLabelValues("a \"b\"\n{").Set(912)
	took.Observe(2.5)
	var scrapes atomic.Int32
	handler := promhttp.HandlerFor(registry, promhttp.HandlerOpts{EnableOpenMetrics: true})
	onLoopback := serve(t, "127.0.0.1", func(w http.ResponseWriter, r *http.Request) {
		scrapes.Add(1)
		handler.ServeHTTP(w, r)
	})
	onHost := serve(t, hostAddr, page("jobs 7\n"))
	got := strings.Join(sample(t, []int{onLoopback, onHost}, "jobs", "took_sum", "took_count", "took_bucket", "took"), " | ")
	if want := "[q:a \"b\"\n{]=912;[]=7; | []=2.5; | []=1; | [le:1]=0;[le:+Inf]=1; | "; got != want || scrapes.Load() != 1 {
		t.Errorf("%d scrapes gave\n%s\nwant one with\n%s", scrapes.Load(), got, want)
	}
}

func TestScrapeParsesMetricsPages(t *testing.T) {
	long := `{a="` + strings.Repeat("x", maxLine-5) + `x 5"} 1` + "\n"
	for name, c := range map[string]struct {
		serve http.HandlerFunc
		x, y  string
	}{
		"CRLF, no last newline": {page("# TYPE x gauge\r\n x 1 \r\ny\t2 1700000000000"), "[]=1;", "[]=2;"},
		"OpenMetrics":           {page("# UNIT x seconds\n# TYPE y unknown\nx 1\ny 2\n# EOF\n"), "[]=1;", "[]=2;"},
		"faults of others":      {page("xx{ 1\n\x00\n# TYPE x nonsense\nz" + long + "x 1\n"), "[]=1;", ""},
		"a fault of one":        {page("x 1\nx{a=\"b\"} many\ny 2\n"), `metric x: expected float as value, got "many"`, "[]=2;"},
		"not finite":            {page("x NaN\ny{a=\"1\"} +Inf\ny{a=\"2\"} -3\n"), "", "[a:2]=-3;"},
		"long line":             {page("x" + long + "y 2\n"), "metric x: a line is longer than 4 KiB", "[]=2;"},
		"many series":           {page(strings.Repeat("x 1\n", maxSeries+1) + "y 2\n"), "metric x: more than 500 series", "[]=2;"},
	} {
		if got := sample(t, []int{serve(t, "127.0.0.1", c.serve)}, "x", "y"); got[0] != c.x || got[1] != c.y {
			t.Errorf("%s: got %q, want %q and %q", name, got, c.x, c.y)
		}
	}
}

func TestFailedScrapeNamesItsCause(t *testing.T) {
	good := serve(t, "127.0.0.1", page("x 1\n"))
	for want, h := range map[string]http.HandlerFunc{
		"status 500": func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "x 1", 500) },
		"status 302": func(w http.ResponseWriter, r *http.Request) {
			http.Redirect(w, r, fmt.Sprintf("http://127.0.0.1:%d/metrics", good), http.StatusFound)
		},
		"unexpected EOF": func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Length", "6")
			io.WriteString(w, "x 9")
		},
	} {
		if got := sample(t, []int{good, serve(t, "127.0.0.1", h)}, "x"); got[0] != "GET /metrics: "+want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	unfinished := serve(t, "127.0.0.1", func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, "x 1\n")
		w.(http.Flusher).Flush()
		<-t.Context().Done()
	})
	if got := sample(t, []int{good, unfinished}, "x"); got[0] != "no complete answer within 1s" {
		t.Errorf("with a page that does not end: %q", got)
	}
	if got := sample(t, nil, "x"); got[0] != "its version has no port with scrape" {
		t.Errorf("without a port: %q", got)
	}
}

func TestScrapeOfAnEndlessPageIsBounded(t *testing.T) {
	port := serve(t, "127.0.0.1", func(w http.ResponseWriter, _ *http.Request) {
		for chunk, err := bytes.Repeat([]byte("z"), 1<<16), error(nil); err == nil; {
			_, err = w.Write(chunk)
		}
	})
	if err := scrapePort(t.Context(), []string{"127.0.0.1"}, port, "/", wantedMetrics{}); fmt.Sprint(err) != "the answer is larger than 16 MiB" {
		t.Error(err)
	}
}

// Whatever else a page has, the wanted series is found, and each result can be sent as JSON.
func FuzzSelection(f *testing.F) {
	for _, seed := range []string{"", "x 1\r\nx{a=\"b\\n\"} NaN 5", "x{\"y\"} 1", "x\n# EOF", "x{" + strings.Repeat("a", maxLine)} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		s := wantedMetrics{"x": {}, "wanted": {}}
		if err := s.readPage(iotest.HalfReader(strings.NewReader(text + "\nwanted 912"))); err != nil {
			t.Fatal(err)
		}
		list, _ := s["x"].parse("x")
		if _, err := json.Marshal(list); err != nil || len(list) > maxSeries {
			t.Errorf("%d series, %v", len(list), err)
		}
		if list, err := s["wanted"].parse("wanted"); !strings.Contains(text, "wanted") && (len(list) != 1 || list[0].Value != 912) {
			t.Errorf("wanted is %v, %v", list, err)
		}
	})
}
