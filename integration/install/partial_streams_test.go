//go:build linux

package install

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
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

	control *control

	mu        sync.Mutex
	failures  []failure
	succeeded int // since the last one
}

type failure struct {
	begun time.Time
	cause error
}

// control does the work of a request without the mesh: it writes a file on the leader's disk. While that
// is slow, the test machine stands still, and a timeout says nothing about the mesh.
type control struct {
	mu        sync.Mutex
	lastWrite time.Time
	ended     []stall
}

type stall struct{ begun, ended time.Time }

func (c *control) run(ctx context.Context, file string) {
	for tick := time.Tick(streamEvery); ctx.Err() == nil; <-tick {
		os.WriteFile(file, make([]byte, 8<<10), 0o600)
		os.Remove(file)
		c.wrote(time.Now())
	}
}

func (c *control) wrote(now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ended, c.lastWrite = append(c.ended, c.current(now)...), now
}

// stalls includes a stall that has not ended: requests time out before the write returns.
func (c *control) stalls(now time.Time) []stall {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Concat(c.ended, c.current(now))
}

// current returns the stall since the last write, if there is one.
func (c *control) current(now time.Time) []stall {
	if c.lastWrite.IsZero() || now.Sub(c.lastWrite) <= streamTimeout/2 {
		return nil
	}
	return []stall{{c.lastWrite, now}}
}

func (c *control) excuses(f failure, now time.Time) bool {
	return os.IsTimeout(f.cause) && slices.ContainsFunc(c.stalls(now), func(s stall) bool {
		return f.begun.Before(s.ended) && f.begun.Add(streamTimeout).After(s.begun)
	})
}

func TestOnlyTimeoutsDuringAStallOfTheMachineAreExcused(t *testing.T) {
	start := time.Now()
	at := func(second int) time.Time { return start.Add(time.Duration(second) * time.Second) }
	timeout := func(second int) failure { return failure{at(second), os.ErrDeadlineExceeded} }
	var c control
	for second := range 11 {
		c.wrote(at(second))
	}

	if c.excuses(timeout(7), at(11)) {
		t.Error("a timeout without a stall is excused")
	}
	if !c.excuses(timeout(11), at(14)) {
		t.Error("a timeout is not excused while the stall lasts")
	}
	c.wrote(at(15))
	if !c.excuses(timeout(11), at(15)) {
		t.Error("a timeout is not excused after the stall has ended")
	}
	if c.excuses(timeout(5), at(15)) || c.excuses(failure{at(11), errors.New("502 Bad Gateway")}, at(15)) {
		t.Error("a stall excuses an earlier timeout, or a wrong answer")
	}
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
	running.Go(func() { w.control.run(w.Context(), w.leader.DiskPath()+"/control") })
	for _, s := range w.streams {
		s.control = &w.control
		running.Go(func() { s.run(w.Context()) })
	}
	for _, s := range w.streams {
		waittest.For(w.T, s.String(), func() error {
			s.mu.Lock()
			defer s.mu.Unlock()
			return errorIf(s.succeeded < 6, fmt.Sprint("the last failure: ", s.failures[max(0, len(s.failures)-1):]))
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
	if s.succeeded++; err != nil {
		s.failures, s.succeeded = append(s.failures, failure{begun, err}), 0
	}
}

func (s *stream) lastFailure() (begun time.Time, cause error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, f := range s.failures {
		if f.begun.After(begun) && !s.control.excuses(f, time.Now()) {
			begun, cause = f.begun, f.cause
		}
	}
	return begun, cause
}
