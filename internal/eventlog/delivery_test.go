package eventlog

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"pgregory.net/rapid"

	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/eventlog/subjects"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

func giveReceipts(t testing.TB, s *Server, servers int) (stop func()) {
	return running(t, func(ctx context.Context) error {
		s.GiveReceipts(ctx, func() int { return servers })
		return nil
	})
}

// wire carries a route. While it is cut it drops all bytes, and closes no connection.
type wire struct {
	net.Listener
	cut   atomic.Bool
	mu    sync.Mutex
	conns []net.Conn
}

func newWire(t *testing.T, to string) *wire {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	w := &wire{Listener: l}
	t.Cleanup(func() { l.Close(); w.heal() })
	carry := func(dst, src net.Conn) {
		io.Copy(writerFunc(func(b []byte) (int, error) {
			if w.cut.Load() {
				return len(b), nil
			}
			return dst.Write(b)
		}), src)
		dst.Close()
	}
	go func() {
		for a, err := l.Accept(); err == nil; a, err = l.Accept() {
			b, err := net.Dial("tcp", to)
			if err != nil {
				a.Close()
				continue
			}
			w.mu.Lock()
			w.conns = append(w.conns, a, b)
			w.mu.Unlock()
			go carry(a, b)
			go carry(b, a)
		}
	}()
	return w
}

// heal ends a cut, and breaks the connections that have lost bytes.
func (w *wire) heal() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, c := range w.conns {
		c.Close()
	}
	w.conns = nil
	w.cut.Store(false)
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(b []byte) (int, error) { return f(b) }

// A route loses its bytes before either server notices. The subscriber at its other end gets the
// events of the cut all the same, and none from before it twice.
func TestEventsAreResentAfterAPartition(t *testing.T) {
	tiertest.Slow(t, "waits for routes")
	for _, how := range []string{"voter", "other host", "voter that restarts"} {
		t.Run(how, func(t *testing.T) {
			t.Parallel()
			ca := newTestCA(t)
			far, _ := startServer(t, serverConfig(t, ca, "h2"))
			giveReceipts(t, far, 2)
			nc, _ := client(t, far.ClientURL())
			messages := subscribe(t, nc, "ganglion.>")
			heard := collect(t, far.ClientURL())
			w := newWire(t, fmt.Sprint("127.0.0.1:", far.ClusterPort()))
			dir := t.TempDir()
			r := open(t, dir)
			running(t, r.Run)
			start := func() (p *Publisher, stop func()) {
				cfg := serverConfig(t, ca, "h1")
				cfg.Routes = []string{w.Addr().String()}
				near, stopServer := startServer(t, cfg)
				stopReceipts := giveReceipts(t, near, 2)
				p = publisherFor(t, r, func(c *PublisherConfig) {
					c.Embedded, c.Overlap, c.Local = true, -1, func() InProcess { return near }
					if how == "other host" {
						to(near.ClientURL())(c)
						_, c.TLS = ca.tls(t, "h1")
						c.Local = nil
					}
				})
				stopPublisher := running(t, p.Run)
				return p, func() { stopPublisher(); stopReceipts(); stopServer() }
			}
			p, stop := start()
			record := func(n int) {
				for range n {
					mustAppend(t, r, started(1))
				}
				waittest.Until(t, "the own server confirms", func() bool { return p.Confirmed() == r.Last() })
			}
			record(10)
			waittest.Until(t, "both servers give receipts", func() bool { return openLedger(dir, 10, r.ring.log).Floor == 10 && heard.has(10) })
			waittest.Until(t, "the first events are counted", func() bool { return len(messages) >= 10 })

			w.cut.Store(true)
			record(100)
			if how == "voter that restarts" {
				stop()
				p, _ = start()
			}
			record(10)
			if how == "voter that restarts" {
				waittest.Until(t, "events without a route count as unsent", func() bool { return p.Delivered() == 10 })
			}
			if heard.count() != 10 {
				t.Fatal("the cut lets events pass")
			}
			flushAndWait(t.Context(), nc)
			for len(messages) > 0 {
				<-messages
			}
			w.heal()
			waittest.Until(t, "all are heard", func() bool { return heard.has(120) })
			waittest.Until(t, "nothing is owed", func() bool { return openLedger(dir, 120, r.ring.log).Floor == 120 })
			for len(messages) > 0 {
				m := <-messages
				if e, _ := events.Parse(m.Data); e.Seq <= 10 || m.Header.Get(headerRepeat) == "" {
					t.Errorf("event %d came after the cut, with %v", e.Seq, m.Header)
				}
			}
		})
	}
}

// Whatever breaks, and in whichever order receipts arrive, the ledger never credits a server with
// an event that it lacks.
func TestDeliveryIsConfirmedOnlyForReceivedEvents(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s := &deliveryTracker{ledger: &deliveryLedger{Taken: map[string]uint64{}}, connectedServer: "own"}
		var (
			sent     uint64
			route    uint64        = 1
			up, seen               = true, true // the route; whether the own server lists it
			has                    = map[uint64]bool{}
			own, far []deliveryAck // under way
			filling  map[string]*serverDeliveryState
		)
		state := func(a deliveryAckRequest) deliveryAck {
			r := deliveryAck{Ask: a, Server: "own", Servers: 2, Routes: map[string]uint64{}}
			if seen {
				r.Routes["far"] = route
			}
			return r
		}
		deliver := func(queue *[]deliveryAck) func(*rapid.T) {
			return func(*rapid.T) {
				if len(*queue) > 0 {
					s.applyAck((*queue)[0], sent, time.Time{})
					*queue = (*queue)[1:]
				}
			}
		}
		t.Repeat(map[string]func(*rapid.T){
			"send":      func(*rapid.T) { sent++; has[sent] = up },
			"break":     func(*rapid.T) { up = false },
			"reconnect": func(*rapid.T) { route++; up, seen = true, false },
			"mature":    func(*rapid.T) { seen = true; own = append(own, state(deliveryAckRequest{})) },
			"ask": func(*rapid.T) {
				a := s.nextAckRequest(sent)
				if own = append(own, state(a)); up {
					far = append(far, deliveryAck{Ask: a, Server: "far"})
				}
			},
			"own receipt": deliver(&own),
			"far receipt": deliver(&far),
			"repeat": func(*rapid.T) {
				if filling != nil {
					s.markMissedEventsResent(filling)
					filling = nil
					return
				}
				filling = s.serversMissingEvents()
				for name, p := range filling {
					for seq := s.ledger.receivedUpTo(name) + 1; seq <= p.gapEnd; seq++ {
						has[seq] = has[seq] || up
					}
				}
			},
			"": func(t *rapid.T) {
				for seq := uint64(1); seq <= max(s.ledger.receivedUpTo("far"), s.ledger.Floor); seq++ {
					if !has[seq] {
						t.Fatalf("event %d has not arrived: %+v", seq, s.ledger)
					}
				}
			},
		})
	})
}

// A repeat is bounded by its count, and by the start of the server that lacks the events.
func TestResendingIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := open(t, t.TempDir())
		for range 60 {
			mustAppend(t, r, started(1))
			time.Sleep(time.Minute)
		}
		for _, tc := range []struct {
			started   time.Time
			end, want uint64
		}{
			{time.Now().Add(-2 * time.Hour), 60, 1},
			{time.Now(), 60, 51},
			{time.Time{}, 3 * repeatMax, 2*repeatMax + 1},
		} {
			s := &eventSender{Publisher: publisherFor(t, r, to("x")), next: tc.end + 1}
			s.repeater.tracker = &deliveryTracker{servers: map[string]*serverDeliveryState{"h2": {gapEnd: tc.end, started: tc.started}}}
			if s.beginResend(); s.repeater.next != tc.want || s.repeater.last != tc.end {
				t.Errorf("%+v: repeats %d to %d", tc, s.repeater.next, s.repeater.last)
			}
		}
	})
}

// The events that a server of the user refuses stay unsent over a restart, and are named. Others
// pass. Once they are allowed, all of them arrive, and no other comes again.
func TestEventsRefusedByNATSSurviveARestartAndAreSentOnceAllowed(t *testing.T) {
	options := func(port int, deny ...string) *server.Options {
		return &server.Options{Host: "127.0.0.1", Port: port, NoSigs: true, NoLog: true, Users: []*server.User{
			{Username: "agent", Password: "pw", Permissions: &server.Permissions{Publish: &server.SubjectPermission{Allow: []string{">"}, Deny: deny}}},
			{Username: "reader", Password: "pw"},
		}}
	}
	port := freePorts(t, 1)[0]
	external, err := server.NewServer(options(port, "ganglion.main.rollout.>"))
	if err != nil {
		t.Fatal(err)
	}
	external.Start()
	defer func() { external.Shutdown(); external.WaitForShutdown() }()
	waittest.Until(t, "the server is ready", func() bool { return external.ReadyForConnections(time.Second) })
	nc, _ := client(t, external.ClientURL(), nats.UserInfo("reader", "pw"))
	messages := subscribe(t, nc, "ganglion.>")
	r := open(t, t.TempDir())
	running(t, r.Run)
	var note atomic.Value
	start := func(password string) (*Publisher, func()) {
		note.Store("")
		p := publisherFor(t, r, func(c *PublisherConfig) {
			to(strings.Replace(external.ClientURL(), "//", "//agent:"+password+"@", 1))(c)
			c.Overlap, c.Trouble = -1, func(text string) { note.Store(text) }
		})
		return p, running(t, p.Run)
	}
	noted := func(text string) func() bool {
		return func() bool { return strings.Contains(note.Load().(string), text) }
	}
	expect := func(want []uint64) {
		t.Helper()
		for _, seq := range want {
			if e, _ := events.Parse(receive(t, messages).Data); e.Seq != seq {
				t.Fatalf("event %d came in place of %d", e.Seq, seq)
			}
		}
	}
	_, stop := start("wrong")
	waittest.Until(t, "the password is a trouble", noted("credentials"))
	stop()

	p, stop := start("pw")
	var allowed, refused []uint64
	for i := range 50 {
		allowed = append(allowed, mustAppend(t, r, started(i)).Seq)
		refused = append(refused, mustAppend(t, r, New(RolloutSubject([]string{"web", "db"}[i%2]), events.RolloutDone{})).Seq)
	}
	allowed = append(allowed, mustAppend(t, r, started(0)).Seq)
	expect(allowed)
	waittest.Until(t, "the refusal is a trouble", noted("rollout.done, which stay unsent: allow the agent's NATS user to publish on ganglion.main.>"))
	waittest.Until(t, "the cursor is saved", func() bool { return readPublishCursor(r.dir) == r.Last() })
	if p.Confirmed() != 1 || noted("web")() {
		t.Errorf("confirmed %d, with the note %q", p.Confirmed(), note.Load())
	}
	stop()

	p, _ = start("pw")
	waittest.Until(t, "the refusal is a trouble after a restart", noted("rollout.done"))
	if err := external.ReloadOptions(options(port)); err != nil {
		t.Fatal(err)
	}
	waittest.Until(t, "all are confirmed", func() bool { return p.Confirmed() == r.Last() && note.Load() == "" })
	got := map[uint64]bool{}
	for len(got) < len(refused) {
		e, _ := events.Parse(receive(t, messages).Data)
		if !slices.Contains(refused, e.Seq) {
			t.Fatalf("event %d came again", e.Seq)
		}
		got[e.Seq] = true
	}
}

// A server of an earlier release allows no subject of receipts. It gets the events all the same.
func TestServerWithoutDeliveryReceiptsStillGetsEvents(t *testing.T) {
	earlier, err := server.NewServer(&server.Options{Host: "127.0.0.1", Port: server.RANDOM_PORT, NoSigs: true, NoLog: true, NoAuthUser: "host",
		Users: []*server.User{{Username: "host", Permissions: eventPermissions(publishRights("main", "h1", false))}}})
	if err != nil {
		t.Fatal(err)
	}
	earlier.Start()
	defer func() { earlier.Shutdown(); earlier.WaitForShutdown() }()
	waittest.Until(t, "the server is ready", func() bool { return earlier.ReadyForConnections(time.Second) })
	heard := collect(t, earlier.ClientURL())
	r := open(t, t.TempDir())
	running(t, r.Run)
	var out logs
	p := publisherFor(t, r, func(c *PublisherConfig) { to(earlier.ClientURL())(c); c.Embedded, c.Logger = true, out.logger() })
	running(t, p.Run)
	mustAppend(t, r, started(1))
	waittest.Until(t, "the event is heard", func() bool { return heard.has(1) && p.Confirmed() == 1 })
	if out.has("refuses") {
		t.Errorf("log: %s", out.b.String())
	}
}

// A listener skips the repeat of an event from before its start, and takes any other.
func TestListenerSkipsEventsResentFromBeforeItsStart(t *testing.T) {
	s, _ := startServer(t, ServerConfig{Name: "h1", Mesh: "main", InProcessOnly: true})
	l, err := NewListener(ListenerConfig{Upstream: Upstream{Local: func() InProcess { return s }}, Mesh: "main", Host: "h1"})
	if err != nil {
		t.Fatal(err)
	}
	ready, heard := make(chan struct{}), make(chan uint64, 3)
	running(t, func(ctx context.Context) error {
		return l.Listen(ctx, []subjects.Filter{{}}, func() { close(ready) }, func(h Heard) { heard <- h.Event.Seq })
	})
	<-ready
	nc, _ := client(t, "", nats.InProcessServer(s))
	r := open(t, t.TempDir())
	for _, header := range []nats.Header{
		{headerAge: {"59000"}, headerRepeat: {"true"}},
		{headerAge: {"59000"}},
		{headerAge: {"0"}, headerRepeat: {"true"}},
	} {
		e := mustAppend(t, r, started(1))
		r.ring.read(e.Seq, func(rec ringRecord) bool {
			return nc.PublishMsg(&nats.Msg{Subject: subjects.NATSSubject("main", e), Header: header, Data: rec.payload}) == nil
		})
	}
	if first, second := <-heard, <-heard; first != 2 || second != 3 {
		t.Errorf("heard events %d and %d, want 2 and 3", first, second)
	}
}

// An operator subscribes within the scope alone, and publishes nothing.
func TestOperatorSubscribesOnlyInScopeAndCannotPublish(t *testing.T) {
	ca := newTestCA(t)
	cfg := serverConfig(t, ca, "h1")
	cfg.Authorize = func(tls.ConnectionState) (string, bool) { return "", false }
	scopes := map[string]Scope{"whole": {Whole: true}, "web": {Apps: []string{"set/shop", "web"}}, "empty": {Apps: []string{"set/shop"}}}
	cfg.Operator = func(cs tls.ConnectionState) (Scope, bool) {
		name, _ := commonName(cs)
		scope, ok := scopes[name]
		return scope, ok
	}
	s, _ := startServer(t, cfg)
	if nc, err := nats.Connect(s.ClientURL(), secure(t, ca, "revoked")); err == nil {
		nc.Close()
		t.Error("an operator without a scope is admitted")
	}
	own := scopes["web"].Patterns("main")
	others := []string{"ganglion.main.>", "ganglion.main.app.*.>", "ganglion.main.app.db.>", "ganglion.main.app.web2.0.*", "ganglion.main.host.web.*"}
	for name, allowed := range map[string][]string{"whole": slices.Concat(own, others), "web": own, "empty": nil} {
		nc, _ := client(t, s.ClientURL(), secure(t, ca, name))
		try := func(do func() error) (refused bool) {
			before := nc.LastError()
			if err := do(); err != nil || flushAndWait(t.Context(), nc) != nil {
				t.Fatal(name, err)
			}
			return nc.LastError() != before
		}
		subjects := slices.Concat(own, others, []string{">", receiptRoot + ">"})
		if name != "whole" {
			subjects = append(subjects, "_INBOX.>")
		}
		for _, subject := range subjects {
			if refused := try(func() error { _, err := nc.SubscribeSync(subject); return err }); refused == slices.Contains(allowed, subject) {
				t.Errorf("%s subscribes to %s: refused is %v", name, subject, refused)
			}
		}
		for _, subject := range []string{"ganglion.main.app.web.0.exited", subjectReceiptRequest + name, subjectReceipt + "h1"} {
			if !try(func() error { return nc.Publish(subject, nil) }) {
				t.Errorf("%s publishes on %s", name, subject)
			}
		}
	}
}
