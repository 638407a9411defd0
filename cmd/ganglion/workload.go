//go:build linux

package main

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"
)

// workloadCommand makes this binary a copy of the demo's app. It is not a
// command that users see.
const workloadCommand = "demo-copy"

// copyReply is the answer by which a copy of the demo's app identifies itself.
type copyReply struct {
	Copy string `json:"copy"`
	Host string `json:"host"`
	Pid  int    `json:"pid"`
}

// storePath makes a copy of web pass on the answer of the app store.
const storePath = "/store"

// runWorkload serves /healthz and storePath on the port that the copy was given, until it
// gets SIGTERM or SIGINT.
func runWorkload(errs io.Writer) int {
	if why := os.Getenv(breakVariable); why != "" {
		fmt.Fprintln(errs, why)
		return exitFailed
	}
	reply, err := json.Marshal(copyReply{os.Getenv("GANGLION_COPY"), os.Getenv("GANGLION_HOST"), os.Getpid()})
	if err != nil {
		fmt.Fprintln(errs, err)
		return exitFailed
	}
	port := os.Getenv("PORT_HTTP")
	l, err := net.Listen("tcp", net.JoinHostPort("127.0.0.1", port))
	if err != nil {
		fmt.Fprintf(errs, "listen on PORT_HTTP=%s: %v\n", port, err)
		return exitFailed
	}
	end := make(chan os.Signal, 1)
	signal.Notify(end, syscall.SIGTERM, syscall.SIGINT)
	go func() {
		<-end
		os.Exit(0)
	}()
	err = http.Serve(l, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == storePath {
			relayStore(w, r)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		w.Write(reply) //nolint:errcheck // the caller has gone
	}))
	fmt.Fprintln(errs, err)
	return exitFailed
}

func relayStore(w http.ResponseWriter, r *http.Request) {
	reply, err := askURL(r.Context(), "http://"+os.Getenv(storeVariable)+"/healthz")
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}
	json.NewEncoder(w).Encode(reply) //nolint:errcheck // the caller has gone
}
