//go:build linux

package install

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/waittest"
)

const (
	streamEvery   = 500 * time.Millisecond
	streamTimeout = 3 * time.Second // allows for one lost SYN
)

// entrance is the way by which requests enter the mesh.
type entrance string

const (
	byService   entrance = "service address" // from a program of the host
	byPublished entrance = "published port"  // from the switch
	byIngress   entrance = "ingress"         // from the switch
)

// stream is a steady series of requests to an app through one entrance of one host.
type stream struct {
	app  string
	by   entrance
	at   *host
	from string // a network namespace
	addr string

	mu        sync.Mutex
	failed    time.Time // when the last failed request began
	cause     error
	succeeded int // since then
}

func (s *stream) String() string { return fmt.Sprintf("%s by the %s of %s", s.app, s.by, s.at.Name) }

// startStreams returns when each stream succeeds.
func (w *ward) startStreams() {
	service := func(app string) string {
		st, err := w.admin.status(app)
		if err != nil {
			w.Fatal(err)
		}
		return st.Service.Addr + ":80"
	}
	web, lone := service("web"), service("lone")
	for _, h := range w.hosts {
		w.streams = append(w.streams,
			&stream{app: "web", by: byService, at: h, from: h.Netns, addr: web},
			&stream{app: "lone", by: byService, at: h, from: h.Netns, addr: lone},
			&stream{app: "web", by: byPublished, at: h, from: w.lan, addr: h.addr + ":8080"},
			&stream{app: "web", by: byIngress, at: h, from: w.lan, addr: h.addr + ":80"},
			&stream{app: "bare", by: byIngress, at: h, from: w.lan, addr: h.addr + ":80"},
		)
	}

	var running sync.WaitGroup
	w.Cleanup(running.Wait) // the test's context ends before
	for _, s := range w.streams {
		running.Go(func() { s.run(w.Context()) })
	}
	for _, s := range w.streams {
		waittest.For(w.T, s.String(), func() error {
			s.mu.Lock()
			defer s.mu.Unlock()
			return errorIf(s.succeeded < 6, fmt.Sprint("the last failure: ", s.cause))
		})
	}
}

// run sends at a fixed rate, also while earlier requests hang.
func (s *stream) run(ctx context.Context) {
	client := &http.Client{Timeout: streamTimeout, Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			ctx, cancel := context.WithTimeout(ctx, streamTimeout)
			defer cancel()
			return rig.DialIn(ctx, "/run/netns/"+s.from, network, s.addr)
		},
	}}

	var open sync.WaitGroup
	defer open.Wait()
	for tick := time.Tick(streamEvery); ctx.Err() == nil; <-tick {
		open.Go(func() { s.send(client) })
	}
}

func (s *stream) send(client *http.Client) {
	begun := time.Now()
	resp, err := client.Get("http://" + s.app + ".example.org/")
	if err == nil {
		if resp.Body.Close(); resp.StatusCode != http.StatusOK {
			err = errors.New(resp.Status)
		}
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case err == nil:
		s.succeeded++
	case begun.After(s.failed):
		s.failed, s.cause, s.succeeded = begun, err, 0
	}
}

func (s *stream) lastFailure() (begun time.Time, cause error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.failed, s.cause
}
