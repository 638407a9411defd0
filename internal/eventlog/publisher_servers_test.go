package eventlog

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// A voter's agent restarts, its server with it: subscribers on other hosts,
// whose connections never broke, have every event all the same, because the
// publisher lets the routes come back first.
func TestSubscribersOnOtherHostsMissNoEventWhenAVoterRestarts(t *testing.T) {
	ca := newTestCA(t)
	ports := freePorts(t, 3)
	config := func(i int) ServerConfig {
		cfg := serverConfig(t, ca, fmt.Sprintf("h%d", i+1))
		cfg.ClusterPort = ports[i]
		for _, p := range ports {
			cfg.Routes = append(cfg.Routes, fmt.Sprintf("127.0.0.1:%d", p))
		}
		return cfg
	}
	s2, _ := startServer(t, config(1))
	s3, _ := startServer(t, config(2))
	heard := collect(t, s3.ClientURL())
	dir := t.TempDir()
	for round := range 2 {
		s1, stopServer := startServer(t, config(0))
		r, err := OpenRecorder(RecorderConfig{Dir: dir, Host: "h1", MaxBytes: MinMaxBytes})
		if err != nil {
			t.Fatal(err)
		}
		p := publisherFor(t, r, func(c *PublisherConfig) {
			c.Local = func() InProcess { return s1 }
			c.Settle = 4 * time.Second
		})
		stops := []func(){running(t, p.Run), running(t, r.Run), stopServer}
		for range 20 {
			mustAppend(t, r, started(round))
		}
		last := uint64(20 * (round + 1))
		waittest.Until(t, "the round is confirmed", func() bool { return p.Confirmed() == last })
		waittest.Until(t, "the round is heard on another host", func() bool { return heard.has(last) })
		for _, stop := range stops {
			stop()
		}
		if err := r.Close(); err != nil {
			t.Fatal(err)
		}
		waittest.Until(t, "the others see it go", func() bool { return s2.Peers() == 1 && s3.Peers() == 1 })
	}
	heard.check(t, 40)
}

// An external NATS takes the place of the embedded one by URLs alone.
func TestExternalNATSCanReplaceTheEmbeddedServer(t *testing.T) {
	external, err := server.NewServer(&server.Options{Host: "127.0.0.1", Port: server.RANDOM_PORT, NoSigs: true,
		Username: "ganglion", Password: "secret", MaxPayload: 4096, NoHeaderSupport: true})
	if err != nil {
		t.Fatal(err)
	}
	external.Start()
	defer func() { external.Shutdown(); external.WaitForShutdown() }()
	if !external.ReadyForConnections(10 * time.Second) {
		t.Fatal("the external server is not ready")
	}
	url := strings.Replace(external.ClientURL(), "nats://", "nats://ganglion:secret@", 1)
	nc, _ := client(t, url)
	heard := subscribe(t, nc, "ganglion.>")
	r := open(t, t.TempDir())
	running(t, r.Run)
	var out logs
	var note atomic.Value
	p := publisherFor(t, r, func(c *PublisherConfig) {
		to(url)(c)
		c.Logger, c.Trouble = out.logger(), func(text string) { note.Store(text) }
	})
	running(t, p.Run)
	mustAppend(t, r, New(AppSubject("web", "2"), events.AppNeedsHuman{Reason: strings.Repeat("x", 8000)})) // above its limit
	want := mustAppend(t, r, started(1))
	if e, err := events.Parse(receive(t, heard).Data); err != nil || e.ID != want.ID {
		t.Errorf("heard %+v, %v", e, err)
	}
	waittest.Until(t, "the large one is a trouble", func() bool { return strings.Contains(fmt.Sprint(note.Load()), "max_payload") })
	if p.Confirmed() != 0 || !out.has("refuses an event") || out.has("secret") {
		t.Errorf("log: %s", out.b.String())
	}
}

// The one line that a failing publisher logs names the cause.
func TestPublisherErrorsNameTheCause(t *testing.T) {
	ca := newTestCA(t)
	s, _ := startServer(t, serverConfig(t, ca, "h1"))
	r := open(t, t.TempDir())
	_, stranger := newTestCA(t).tls(t, "h1")
	for want, change := range map[string]func(*PublisherConfig){
		"no NATS server is known": to(),
		"connection refused":      to("nats://127.0.0.1:1"),
		"certificate":             func(c *PublisherConfig) { to(s.ClientURL())(c); c.TLS = stranger },
		"not given as a URL":      to("nats://ganglion:s3/cret@nats.example"),
		"no such file":            func(c *PublisherConfig) { to(s.ClientURL())(c); c.Creds = "/nonexistent.creds" },
	} {
		p := publisherFor(t, r, change)
		if err := p.runSession(t.Context()); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "s3") {
			t.Errorf("%v, want %q", err, want)
		}
	}
	p := publisherFor(t, r, func(c *PublisherConfig) { to(s.ClientURL())(c); c.TLS = &tls.Config{} })
	if err := p.runSession(t.Context()); err == nil || errors.Is(err, errNoServer) {
		t.Errorf("a server of an unknown authority: %v", err)
	}
}

// A server that accepts and stays silent does not delay the agent's shutdown.
func TestSilentServerDoesNotHoldUpShutdown(t *testing.T) {
	tiertest.Timed(t)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	accepted := make(chan net.Conn, 1)
	go func() {
		if c, err := l.Accept(); err == nil {
			accepted <- c
		}
	}()
	r := open(t, t.TempDir())
	p := publisherFor(t, r, to("nats://"+l.Addr().String()))
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- p.Run(ctx) }()
	c := <-accepted
	defer c.Close()
	cancel()
	began := time.Now()
	if err := <-done; err != nil || time.Since(began) > connectTimeout/2 {
		t.Errorf("Run returned %v after %s", err, time.Since(began))
	}
}

// The end of the agent does not wait for a resolver that never answers.
func TestHangingDNSLookupDoesNotDelayPublisherShutdown(t *testing.T) {
	asked, ended := make(chan struct{}, 100), make(chan struct{})
	before := net.DefaultResolver
	t.Cleanup(func() { net.DefaultResolver = before })
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
		asked <- struct{}{}
		select {
		case <-ctx.Done():
		case <-ended:
		}
		return nil, errors.New("no answer")
	}}
	r := open(t, t.TempDir())
	p := publisherFor(t, r, to("nats://nats1.example.test:4222", "nats://nats2.example.test:4222", "nats://nats3.example.test:4222"))
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- p.Run(ctx) }()
	<-asked
	cancel()
	select {
	case err := <-done:
		if err != nil {
			t.Error(err)
		}
	case <-time.After(2 * time.Second):
		t.Error("Run has not returned 2 s after it was told to end")
		close(ended)
		<-done
	}
}

// An event that a server of the mesh refuses does not block later events.
func TestEventRefusedByNATSDoesNotBlockLaterEvents(t *testing.T) {
	ca := newTestCA(t)
	cfg := serverConfig(t, ca, "h1")
	cfg.Voter = func(string, net.Addr) bool { return false }
	s, _ := startServer(t, cfg)
	giveReceipts(t, s, 1)
	heard := collect(t, s.ClientURL())
	r := open(t, t.TempDir())
	running(t, r.Run)
	var out logs
	_, clientTLS := ca.tls(t, "h1")
	p := publisherFor(t, r, func(c *PublisherConfig) {
		to(s.ClientURL())(c)
		c.TLS, c.Logger, c.Embedded = clientTLS, out.logger(), true
	})
	running(t, p.Run)
	mustAppend(t, r, New(RolloutSubject("web"), events.RolloutDone{}))
	mustAppend(t, r, started(2))
	waittest.Until(t, "the one after is heard", func() bool { return heard.has(1) && p.Confirmed() == 2 })
	waittest.Until(t, "the refusal is logged", func() bool { return out.has("ermissions") })
	if heard.id(2) == "" {
		t.Error("the wrong one was heard")
	}
}

// If events were evicted while NATS was down, publishing resumes at the ring's first event.
// Damaged records are skipped.
func TestPublisherSkipsEvictedEvents(t *testing.T) {
	dir := t.TempDir()
	r := open(t, dir)
	draft := New(AppSubject("web", "2"), events.AppNeedsHuman{Reason: strings.Repeat("x", 8000)})
	for range 200 {
		mustAppend(t, r, draft)
	}
	if err := r.Sync(); err != nil {
		t.Fatal(err)
	}
	kept := all(t, r, 0)
	if kept[0].Seq == 1 {
		t.Fatal("nothing was evicted: the test does not bite")
	}
	s, _ := startServer(t, ServerConfig{Name: "h1", Mesh: "main", InProcessOnly: true})
	heard := collect(t, "", nats.InProcessServer(s))
	var out logs
	p := publisherFor(t, r, func(c *PublisherConfig) {
		c.Local = func() InProcess { return s }
		c.Logger = out.logger()
	})
	running(t, p.Run)
	waittest.Until(t, "all that is left is confirmed", func() bool { return p.Confirmed() == 200 })
	waittest.Until(t, "all that is left is heard", func() bool { return heard.count() == len(kept) })
	if !out.has("evicted") {
		t.Error("what was lost is not logged")
	}
}
