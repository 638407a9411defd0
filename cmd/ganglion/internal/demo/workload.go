//go:build linux

package demo

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/signal"
	"sync/atomic"
	"syscall"

	"github.com/ganglion-mesh/ganglion/cmd/ganglion/internal/demo/infra"
	"github.com/ganglion-mesh/ganglion/intent"
)

// workloadCommand is the hidden argument that makes this binary run as a copy of the demo's app.
const workloadCommand = "demo-copy"

// copyReply is the answer by which a copy of the demo's app identifies itself.
type copyReply struct {
	Copy string `json:"copy"`
	Host string `json:"host"`
	Pid  int    `json:"pid"`
}

// storePath is the HTTP path at which the "web" app calls its backend, the "store" app, and relays the answer.
const storePath = "/store"

// RunCopy lets this binary act as the demo's sample app or as its autoscaler. If the command line selects one of these
// roles, RunCopy runs it and never returns. Otherwise it returns at once.
func RunCopy() {
	if len(os.Args) == 1 && os.Args[0] == liveName {
		intent.Live(infra.Declare)
		os.Exit(0)
	}
	if len(os.Args) == 2 && os.Args[1] == workloadCommand {
		fmt.Fprintln(os.Stderr, runWorkload())
		os.Exit(1)
	}
}

// runWorkload serves /healthz and the paths of the demo on the port that the copy was given, until it
// gets SIGTERM or SIGINT.
func runWorkload() error {
	if why := os.Getenv(breakVariable); why != "" {
		return errors.New(why)
	}

	reply, err := json.Marshal(copyReply{os.Getenv("GANGLION_COPY"), os.Getenv("GANGLION_HOST"), os.Getpid()})
	if err != nil {
		return err
	}
	port := os.Getenv("PORT_HTTP")
	l, err := net.Listen("tcp", net.JoinHostPort("127.0.0.1", port))
	if err != nil {
		return fmt.Errorf("listen on PORT_HTTP=%s: %w", port, err)
	}

	end := make(chan os.Signal, 1)
	signal.Notify(end, syscall.SIGTERM, syscall.SIGINT)
	go func() {
		<-end
		os.Exit(0)
	}()

	var jobs atomic.Int64
	var jammed atomic.Bool
	return http.Serve(l, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == jamPath {
			jammed.Store(true)
		}
		if jammed.Load() && r.URL.Path != "/healthz" {
			fmt.Fprintln(os.Stderr, "accept:", jamLine)
			http.Error(w, jamLine, http.StatusInternalServerError)
			return
		}

		switch r.URL.Path {
		case storePath:
			proxyToBackendApp(w, r)
			return
		case metricsPath:
			fmt.Fprintln(w, "jobs_waiting", jobs.Load())
			return
		case enqueuePath:
			jobs.Add(jobsPerBatch)
		}
		w.Header().Set("Content-Type", "application/json")
		w.Write(reply) //nolint:errcheck // the caller has gone
	}))
}

func proxyToBackendApp(w http.ResponseWriter, r *http.Request) {
	reply, err := fetchReply(r.Context(), "http://"+os.Getenv(storeVariable)+"/healthz")
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}
	json.NewEncoder(w).Encode(reply) //nolint:errcheck // the caller has gone
}
