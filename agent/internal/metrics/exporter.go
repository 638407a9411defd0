// Package metrics serves a host's metrics, its health and a target list to Prometheus, over plain HTTP. It changes nothing.
// docs/metrics.md is its manual.
//
// Most values are computed at the scrape, from a Snapshot. Only Raft commits and the outcomes of reflexes are counted when
// they happen.
package metrics

import (
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"golang.org/x/net/netutil"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/lib/hostconfig"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

const (
	maxScrapes     = 4  // maximum number of concurrent scrapes; further ones get status 503
	maxConnections = 64 // maximum number of open connections; further ones wait in the kernel
	ioTimeout      = 10 * time.Second
	idleTimeout    = 90 * time.Second // longer than the usual intervals of Prometheus
)

// HostStateSource is the agent that an Exporter describes. Its methods are called from many goroutines,
// and must wait for no other host.
type HostStateSource interface {
	// InMesh reports whether the host works as a member of a mesh.
	InMesh() bool
	// Snapshot returns the present state, or nil if the host is in no mesh.
	Snapshot() *Snapshot
	// Targets returns the Prometheus target list, or nil if the host has none yet.
	Targets() []api.TargetGroup
}

// Exporter holds the registry of one agent. Its methods are safe for concurrent use.
type Exporter struct {
	host     HostStateSource
	log      *slog.Logger
	registry *prometheus.Registry
	commits  prometheus.Histogram
	reaction prometheus.Histogram
	firings  *firingCounts
}

// New returns the Exporter of an agent of the given release. It starts nothing.
func New(host HostStateSource, version string, log *slog.Logger) *Exporter {
	e := &Exporter{
		host: host, log: log, registry: prometheus.NewRegistry(), firings: &firingCounts{counts: map[Reflex]outcomeCounts{}},
		commits:  newHistogram("ganglion_raft_commit_duration_seconds", "Time from the proposal of a Raft entry to its commit, while this host leads.", 250e-6),
		reaction: newHistogram("ganglion_reflex_reaction_duration_seconds", "Time from sensing a fact to starting the action of a reflex.", 25e-6),
	}
	e.registry.MustRegister(
		newCollector(host, version, e.firings), e.commits, e.reaction,
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
	)
	return e
}

// newHistogram returns a native histogram. It also has classic buckets, from lowest upwards, for
// servers that scrape no native ones.
func newHistogram(name, help string, lowest float64) prometheus.Histogram {
	return prometheus.NewHistogram(prometheus.HistogramOpts{
		Name: name, Help: help, Buckets: prometheus.ExponentialBuckets(lowest, 2, 16),
		NativeHistogramBucketFactor: 1.1, NativeHistogramMaxBucketNumber: 160,
	})
}

// ObserveRaftCommit records the duration of one Raft commit.
func (e *Exporter) ObserveRaftCommit(took time.Duration) { e.commits.Observe(took.Seconds()) }

// ReflexEvent updates the metrics on self-healing rules when a rule has fired, been suppressed or matched in observe mode.
// It ignores all other events.
func (e *Exporter) ReflexEvent(d eventlog.Draft) {
	switch data := d.Data.(type) {
	case events.ReflexFired:
		outcome := outcomeFailed
		if data.Result == "ok" {
			outcome = outcomeOK
		}
		e.firings.add(Reflex{App: data.App, Name: data.Rule}, outcome)
		if data.SensedToActedUS > 0 {
			e.reaction.Observe(float64(data.SensedToActedUS) / 1e6)
		}
	case events.ReflexObserved:
		e.firings.add(Reflex{App: data.App, Name: data.Rule}, outcomeObserved)
	case events.ReflexSuppressed:
		e.firings.add(Reflex{App: data.App, Name: data.Rule}, outcomeSuppressed)
	}
}

// Server returns the HTTP server to run on a listener from Listen. It answers only GET and HEAD.
func (e *Exporter) Server() *http.Server {
	errorLog := slog.NewLogLogger(e.log.Handler(), slog.LevelDebug)
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", promhttp.HandlerFor(e.registry, promhttp.HandlerOpts{
		MaxRequestsInFlight: maxScrapes, ErrorLog: errorLog,
		DisableCompression: true, // a compressor needs a megabyte, ten times the size of a large answer
	}))
	mux.HandleFunc("GET /healthz", e.getHealth)
	mux.HandleFunc("GET /v1/prometheus", e.getTargets)
	return &http.Server{
		Handler: mux, ReadTimeout: ioTimeout, WriteTimeout: ioTimeout, IdleTimeout: idleTimeout,
		MaxHeaderBytes: 16 << 10, ErrorLog: errorLog,
	}
}

const noMesh = "this host is in no mesh yet"

func (e *Exporter) getHealth(w http.ResponseWriter, _ *http.Request) {
	if !e.host.InMesh() {
		http.Error(w, noMesh, http.StatusServiceUnavailable)
		return
	}
	fmt.Fprintln(w, "ok")
}

// getTargets serves the Prometheus target list. It answers 503 while there is none, so that Prometheus keeps its last list.
func (e *Exporter) getTargets(w http.ResponseWriter, _ *http.Request) {
	list := e.host.Targets()
	if list == nil {
		http.Error(w, noMesh, http.StatusServiceUnavailable)
		return
	}
	wire.WriteJSON(w, http.StatusOK, list)
}

// CheckAddr returns an error unless addr is IP:PORT or :PORT.
func CheckAddr(addr string) error {
	if _, err := hostconfig.HTTPPort(addr); err != nil {
		return fmt.Errorf("http %w", err)
	}
	return nil
}

// Listen opens an address that CheckAddr accepts.
func Listen(addr string) (net.Listener, error) {
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("open http port: %w; free the address, or set http to another", err)
	}
	return netutil.LimitListener(l, maxConnections), nil
}
