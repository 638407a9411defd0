// The app of the comparison. It runs as web, and as the relay before web on each host.
//
//	/     its version and the time of its start, in one line
//	/one  the answer of one copy of web, without a retry
//	/all  the answers of all copies of web
//
// From SIGUSR1 to SIGUSR2, / answers 500. "app probe" is a health check of the local copy.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/signal"
	"sync/atomic"
	"syscall"
	"time"
)

func main() {
	if os.Args[1] == "probe" {
		if fetch(context.Background(), "127.0.0.1:8080", time.Minute) == nil {
			os.Exit(1)
		}
		return
	}

	var broken atomic.Bool
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGUSR1, syscall.SIGUSR2)
	go func() {
		for s := range signals {
			broken.Store(s == syscall.SIGUSR1)
		}
	}()

	identity := fmt.Sprintln(os.Args[1], time.Now().UnixNano())
	http.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) {
		if broken.Load() {
			w.WriteHeader(http.StatusInternalServerError)
		}
		io.WriteString(w, identity)
	})
	http.HandleFunc("/one", relayToOne)
	http.HandleFunc("/all", relayToAll)
	stopped, cancel := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer cancel()
	listener, err := net.Listen("tcp", ":8080")
	if err != nil {
		log.Fatal(err)
	}
	var server http.Server
	go server.Serve(listener)
	<-stopped.Done()
	server.Shutdown(context.Background())
}

func relayToOne(w http.ResponseWriter, r *http.Request) {
	if addrs := discover(r.Context(), "web"); len(addrs) > 0 {
		w.Write(fetch(r.Context(), addrs[rand.N(len(addrs))], 2*time.Second))
	}
}

func relayToAll(w http.ResponseWriter, r *http.Request) {
	addrs, answers := discover(r.Context(), os.Getenv("ALL_COPIES")), make(chan []byte)
	for _, addr := range addrs {
		go func() { answers <- fetch(r.Context(), addr, 400*time.Millisecond) }()
	}
	for range addrs {
		w.Write(<-answers)
	}
}

// discover resolves a name. Nomad has no DNS, so there it reads the catalog of services.
func discover(ctx context.Context, name string) (addrs []string) {
	if catalog := os.Getenv("CATALOG"); catalog != "" {
		var services []struct {
			Address string
			Port    json.Number
		}
		json.Unmarshal(fetch(ctx, catalog, 2*time.Second), &services)
		for _, s := range services {
			addrs = append(addrs, net.JoinHostPort(s.Address, s.Port.String()))
		}
		return addrs
	}
	ips, _ := net.DefaultResolver.LookupIP(ctx, "ip4", name)
	for _, ip := range ips {
		addrs = append(addrs, net.JoinHostPort(ip.String(), "8080"))
	}
	return addrs
}

// fetch uses a new connection, and returns nil after an error.
func fetch(ctx context.Context, target string, limit time.Duration) []byte {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+target, nil)
	if err != nil {
		return nil
	}
	req.Close = true
	resp, err := (&http.Client{Timeout: limit}).Do(req)
	if err != nil {
		return nil
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK {
		return nil
	}
	return body
}
