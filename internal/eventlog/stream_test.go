package eventlog

import (
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/eventlog/subjects"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// streamMesh is a set of voters with replicas, each with a directory and ports of its own.
type streamMesh struct {
	t      *testing.T
	ca     *testCA
	dir    string
	bounds events.StreamBounds
	ports  map[string][]int

	mu      sync.Mutex
	voters  []string
	servers map[string]*Server
	stops   map[string]func()
}

func newStreamMesh(t *testing.T, voters ...string) *streamMesh {
	m := &streamMesh{t: t, ca: newTestCA(t), dir: t.TempDir(), ports: map[string][]int{}, servers: map[string]*Server{}, stops: map[string]func(){}}
	ports := freePorts(t, 12)
	for i := range 6 {
		m.ports["h"+strconv.Itoa(i+1)] = ports[2*i:]
	}
	m.elect(voters...)
	m.await()
	return m
}

// elect stops all servers, and starts those of the new voters.
func (m *streamMesh) elect(voters ...string) {
	for host := range m.ports {
		m.stop(host)
	}
	m.mu.Lock()
	m.voters = voters
	m.mu.Unlock()
	for _, host := range voters {
		m.start(host)
	}
}

func (m *streamMesh) start(host string) {
	cfg := withRoles(serverConfig(m.t, m.ca, host))
	cfg.Port, cfg.ClusterPort = m.ports[host][0], 0
	cfg.Voter = func(host string, _ net.Addr) bool {
		m.mu.Lock()
		defer m.mu.Unlock()
		return slices.Contains(m.voters, host)
	}
	cfg.Replica = &ReplicaConfig{Dir: filepath.Join(m.dir, host), Epoch: strings.Join(m.voters, ""), Voters: len(m.voters), Bounds: m.bounds}
	for _, other := range m.voters {
		if other != host {
			cfg.ClusterPort, cfg.Routes = m.ports[host][1], append(cfg.Routes, "127.0.0.1:"+strconv.Itoa(m.ports[other][1]))
		}
	}
	cfg.Logger = slog.New(slog.NewTextHandler(m.t.Output(), nil)).With("host", host)
	s, stop := startServer(m.t, cfg)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.servers[host], m.stops[host] = s, stop
}

func (m *streamMesh) stop(host string) {
	m.mu.Lock()
	stop := m.stops[host]
	delete(m.servers, host)
	delete(m.stops, host)
	m.mu.Unlock()
	if stop != nil {
		stop()
	}
}

// await waits until every running voter has the whole stream.
func (m *streamMesh) await() {
	m.t.Helper()
	took := waittest.For(m.t, "the stream", func() error {
		for host, s := range m.servers {
			if err := s.StreamErr(); err != nil || !s.replica.report.Load().Whole {
				return fmt.Errorf("%s: %v", host, err)
			}
		}
		return nil
	})
	m.t.Logf("voters %v have the stream after %s", m.voters, took)
}

func (m *streamMesh) urls() (urls []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, s := range m.servers {
		urls = append(urls, s.ClientURL())
	}
	return urls
}

func (m *streamMesh) upstream(host string) Upstream {
	_, client := m.ca.tls(m.t, host)
	return Upstream{Servers: m.urls, TLS: client}
}

// reader connects as a program on a voter does.
func (m *streamMesh) reader() (*nats.Conn, jetstream.JetStream) {
	nc, _ := client(m.t, m.urls()[0], nats.NoReconnect())
	js, _ := jetstream.New(nc)
	return nc, js
}

// fedHost is a host that feeds the stream.
type fedHost struct {
	*Stream
	rec  *Recorder
	stop func()
}

func startFeeding(t *testing.T, host string, cfg StreamConfig) *fedHost {
	t.Helper()
	if cfg.Recorder == nil {
		rec, err := OpenRecorder(RecorderConfig{Dir: t.TempDir(), Host: host})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { rec.Close() })
		running(t, rec.Run)
		cfg.Recorder = rec
	}
	cfg.Mesh, cfg.Look = "main", 200*time.Millisecond
	s, err := NewStream(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return &fedHost{s, cfg.Recorder, running(t, s.Run)}
}

func (h *fedHost) emit(t *testing.T, n int) (ids []string) {
	t.Helper()
	for i := range n {
		e, err := h.rec.Append(Draft{Subject: AppSubject("web", strconv.Itoa(i%3)), Data: &events.AppStarted{}})
		if err != nil {
			t.Fatal(err)
		}
		ids = append(ids, e.ID)
	}
	return ids
}

// awaitFed waits until the stream has acknowledged all events of the host.
func (h *fedHost) awaitFed(t *testing.T) {
	t.Helper()
	waittest.For(t, "the feeder", func() error {
		if seq := readUploadCursor(h.rec.dir).seq; seq != h.rec.Last() || h.Err() != nil {
			return fmt.Errorf("%s has fed %d of %d: %v", h.rec.host, seq, h.rec.Last(), h.Err())
		}
		return nil
	})
}

// durableConsumer creates the consumer as a user's program does at each start.
func durableConsumer(t *testing.T, js jetstream.JetStream) (c jetstream.Consumer) {
	t.Helper()
	waittest.For(t, "the consumer", func() (err error) {
		c, err = js.CreateOrUpdateConsumer(t.Context(), "ganglion-main", jetstream.ConsumerConfig{
			Durable: "audit", FilterSubject: "ganglion.main.app.>", DeliverPolicy: jetstream.DeliverNewPolicy,
		})
		return err
	})
	return c
}

// consume takes and confirms events until it has all of want. It returns how many others came.
func consume(t *testing.T, js jetstream.JetStream, want []string) (others int) {
	t.Helper()
	c, want := durableConsumer(t, js), slices.Clone(want)
	waittest.For(t, "the events", func() error {
		batch, err := c.Fetch(len(want), jetstream.FetchMaxWait(time.Second))
		if err != nil {
			return err
		}
		for m := range batch.Messages() {
			e, err := events.Parse(m.Data())
			if err != nil || m.Subject() != subjects.NATSSubject("main", e) {
				t.Errorf("message %s on %s: %v", m.Data(), m.Subject(), err)
			}
			if i := slices.Index(want, e.ID); i >= 0 {
				want = slices.Delete(want, i, i+1)
			} else {
				others++
			}
			m.DoubleAck(t.Context())
		}
		if len(want) > 0 {
			return fmt.Errorf("%d are missing: %v", len(want), batch.Error())
		}
		return nil
	})
	return others
}

// A consumer that is away while the voters change gets what it missed, also from a host that is
// gone by then, and does not start over.
func TestStreamSurvivesVoterChanges(t *testing.T) {
	tiertest.Slow(t, "clusters of JetStream elect leaders in real time")
	t.Parallel()
	m := newStreamMesh(t, "h1")
	_, js := m.reader()
	durableConsumer(t, js)
	if _, err := js.CreateConsumer(t.Context(),
		"ganglion-main", jetstream.ConsumerConfig{Durable: "unused", DeliverPolicy: jetstream.DeliverNewPolicy}); err != nil {
		t.Fatal(err)
	}
	stays := startFeeding(t, "n0", StreamConfig{Upstream: m.upstream("n0")})
	consume(t, js, stays.emit(t, 100))
	for i, voters := range [][]string{{"h1", "h2", "h3", "h4", "h5"}, {"h2", "h3", "h6"}, {"h3"}} {
		name := "n" + strconv.Itoa(i+1)
		dies := startFeeding(t, name, StreamConfig{Upstream: m.upstream(name)})
		missed := dies.emit(t, 20)
		dies.awaitFed(t)
		dies.stop()
		waittest.For(t, "the replicas", func() error {
			for host, s := range m.servers {
				if local := s.replica.localReplicaInfo(); local == nil || local.State.LastSeq < readUploadCursor(dies.rec.dir).position.Seq {
					return errors.New(host + " lags")
				}
			}
			return nil
		})
		m.elect(voters...)
		missed = append(missed, stays.emit(t, 5)...)
		m.await()
		_, js := m.reader()
		if again := consume(t, js, missed); again >= 100 {
			t.Errorf("voters %v: the consumer got %d events again", voters, again)
		}
		for host := range m.servers {
			if pathExists(replicaDir(filepath.Join(m.dir, host)).previousStreamPath("main")) {
				t.Errorf("%s keeps its old replica", host)
			}
		}
	}
	_, js = m.reader()
	s, err := js.Stream(t.Context(), "ganglion-main")
	if err != nil || s.CachedInfo().State.Msgs != 175 {
		t.Errorf("the stream does not have each of 175 events once: %+v, %v", s.CachedInfo().State, err)
	}
	if c, err := js.Consumer(t.Context(), "ganglion-main", "unused"); err != nil || c.CachedInfo().NumPending != 175 {
		t.Errorf("a consumer that has taken nothing yet: %+v, %v", c, err)
	}
}

// The stream works without one voter, takes back one that has lost its replica, and outlives
// reloads of the servers. A lone survivor that lagged is filled up from the recorders.
func TestEventStreamSurvivesLostVotersAndServerReloads(t *testing.T) {
	tiertest.Slow(t, "clusters of JetStream elect leaders in real time")
	t.Parallel()
	m := newStreamMesh(t, "h1", "h2", "h3")
	h := startFeeding(t, "n1", StreamConfig{Upstream: m.upstream("n1")})
	_, js := m.reader()
	durableConsumer(t, js)
	for _, s := range m.servers {
		if err := s.Recheck(); err != nil {
			t.Fatal(err)
		}
	}
	consume(t, js, h.emit(t, 10))
	if _, err := js.CreateConsumer(t.Context(),
		"ganglion-main", jetstream.ConsumerConfig{Durable: "unused", DeliverPolicy: jetstream.DeliverNewPolicy}); err != nil {
		t.Fatal(err)
	}

	m.stop("h3")
	os.RemoveAll(filepath.Join(m.dir, "h3"))
	missed := h.emit(t, 10)
	h.awaitFed(t)
	m.start("h3")
	m.await()
	waittest.Until(t, "h3 has caught up", func() bool {
		k := m.servers["h3"].replica
		account, err := k.nats.JszAccount(&server.JSzOptions{Account: k.cfg.Replica.account(), Streams: true, Consumer: true})
		if err != nil || len(account.Streams) == 0 {
			return false
		}
		// The position of each consumer has a Raft log of its own, which may come after the messages.
		behind := func(c *server.ConsumerInfo) bool { return c.Delivered.Stream != 10 }
		local := account.Streams[0]
		return local.State.Msgs == 20 && len(local.Consumer) == 2 && !slices.ContainsFunc(local.Consumer, behind)
	})

	m.stop("h3")
	missed = append(missed, h.emit(t, 10)...)
	h.awaitFed(t)
	m.elect("h3")
	m.await()
	_, js = m.reader()
	consume(t, js, missed)
	if c, err := js.Consumer(t.Context(), "ganglion-main", "unused"); err != nil || c.CachedInfo().NumPending < 20 {
		t.Errorf("a consumer that has taken nothing yet: %+v, %v", c, err)
	}
}

func TestJetStreamOnASingleVoterStoresAndServesEvents(t *testing.T) {
	t.Parallel()
	m := newStreamMesh(t, "h1")
	nc, js := m.reader()
	plain := subscribe(t, nc, "ganglion.>")
	h := startFeeding(t, "n1", StreamConfig{Upstream: m.upstream("n1")})
	durableConsumer(t, js)
	ids := h.emit(t, 30)
	consume(t, js, ids)
	stored := func() uint64 {
		s, err := js.Stream(t.Context(), "ganglion-main")
		if err != nil {
			t.Fatal(err)
		}
		return s.CachedInfo().State.Msgs
	}

	t.Run("a host that lost its cursor adds no duplicates", func(t *testing.T) {
		h.stop()
		os.Remove(filepath.Join(h.rec.dir, uploadCursorFileName))
		again := startFeeding(t, "n1", StreamConfig{Recorder: h.rec, Upstream: m.upstream("n1")})
		again.awaitFed(t)
		if n := stored(); n != 30 {
			t.Errorf("the stream has %d messages", n)
		}
	})
	t.Run("other hosts read it", func(t *testing.T) {
		var got []string
		filter, _ := subjects.CompileFilter("app.web.1.>")
		err := h.Read(t.Context(), filter, time.Now().Add(-time.Hour),
			func(string) bool { return false }, func(e events.Event) bool { got = append(got, e.ID); return true })
		if err != nil || len(got) != 10 || got[0] != ids[1] {
			t.Errorf("read %v, %v", got, err)
		}
		q := NewInquiry("app/web/2")
		q.Ask(ids[0])
		if err := h.Inquire(t.Context(), q, []string{"app/web/2"}, ids[:1], func(string) bool { return false }); err != nil || len(q.Heard()) != 2 {
			t.Errorf("heard %v, %v", q.Heard(), err)
		}
		if err := h.Read(t.Context(), subjects.Filter{}, time.Time{}, func(host string) bool { return host == "n1" },
			func(events.Event) bool { t.Error("not skipped"); return false }); err != nil {
			t.Error(err)
		}
	})
	t.Run("push and ordered consumers work", func(t *testing.T) {
		old, _ := nc.JetStream()
		sub, err := old.SubscribeSync("ganglion.main.app.>", nats.BindStream("ganglion-main"), nats.OrderedConsumer())
		if err != nil {
			t.Fatal(err)
		}
		if m, err := sub.NextMsg(20 * time.Second); err != nil || m.Subject != "ganglion.main.app.web.0.started" {
			t.Errorf("%v, %v", m, err)
		}
	})
	t.Run("clients cannot manage it", func(t *testing.T) {
		s, _ := js.Stream(t.Context(), "ganglion-main")
		_, update := js.UpdateStream(t.Context(), s.CachedInfo().Config)
		_, create := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "other"})
		_, push := js.CreatePushConsumer(t.Context(), "ganglion-main", jetstream.ConsumerConfig{DeliverSubject: "ganglion.main.app.db.0.started"})
		for i, err := range []error{s.Purge(t.Context()), s.DeleteMsg(t.Context(), 1), js.DeleteStream(t.Context(), "ganglion-main"), update, create, push} {
			if err == nil || !strings.Contains(err.Error(), "403") {
				t.Errorf("request %d: %v", i, err)
			}
		}
		nc.PublishRequest("$JS.API.STREAM.INFO.ganglion-main", "ganglion.main.app.db.0.started", nil)
		if n := stored(); n != 30 {
			t.Errorf("the stream has %d messages", n)
		}
	})
	if len(plain) > 0 {
		t.Errorf("a plain subscriber got %v", <-plain)
	}

	t.Run("new bounds apply", func(*testing.T) {
		m.bounds = events.StreamBounds{Age: time.Hour, Bytes: 1 << 20}
		m.elect("h1")
		m.await()
		_, js := m.reader()
		if s, err := js.Stream(t.Context(), "ganglion-main"); err != nil || s.CachedInfo().Config.MaxAge != time.Hour ||
			s.CachedInfo().Config.MaxBytes != 1<<20 || s.CachedInfo().State.Msgs != 30 {
			t.Errorf("%+v, %v", s, err)
		}
	})
	t.Run("core NATS outlives JetStream", func(*testing.T) {
		nc, js := m.reader()
		plain := subscribe(t, nc, "ganglion.>")
		m.servers["h1"].StopReplica()
		waittest.Until(t, "JetStream has stopped", func() bool { return errors.Is(m.servers["h1"].StreamErr(), ErrReplicaStopped) })
		if _, err := js.Stream(t.Context(), "ganglion-main"); err == nil || !strings.Contains(err.Error(), "has stopped") {
			t.Errorf("the answer is %v", err)
		}
		host, _ := client(t, "", nats.InProcessServer(m.servers["h1"]))
		host.Publish("ganglion.main.app.web.0.ready", nil)
		receive(t, plain)
	})
}

func TestStreamAcceptsOnlyAHostsOwnEvents(t *testing.T) {
	g := jetStreamFilterProxy{mesh: "main", isOrWasVoter: func(host string) bool { return host == "h1" }}
	const id = "01M8396XKBRW36AF8DDA3MS09Q"
	for _, c := range []struct{ host, source, subject, kind, on, id string }{
		{"h1", "h1", "intent/web", "intent.applied", "intent.web.applied", id},
		{"n1", "n1", "app/web/0", "app.started", "app.web.0.started", "n1/" + id},
		{"n1", "n1", "app/web/0", "app.of_a_later_release", "app.web.0.of_a_later_release", "n1/" + id},
		{"n1", "n2", "app/web/0", "app.started", "app.web.0.started", ""},
		{"n1", "n1", "app/web/0", "app.started", "app.db.0.started", ""},
		{"n1", "n1", "app/*/0", "app.started", "app.*.0.started", ""},
		{"n1", "n1", "intent/web", "intent.applied", "intent.web.applied", ""},
		{"n1", "n1", "host/n2", "host.booted", "host.n2.booted", ""},
	} {
		e := events.Event{ID: id, Source: events.SourcePrefix + c.source, Subject: c.subject, Type: events.TypePrefix + c.kind, Data: json.RawMessage("{}")}
		m, err := g.filterHostPublish(c.host, c.on, appendJSON(&e, nil))
		if (err == nil) != (c.id != "") || err == nil && m.Header.Get(nats.MsgIdHdr) != c.id {
			t.Errorf("%+v: %v, %v", c, m, err)
		}
	}
}

func FuzzGate(f *testing.F) {
	e := events.Event{ID: "01M8396XKBRW36AF8DDA3MS09Q", Source: "/hosts/n1", Subject: "app/web/0", Type: events.TypePrefix + "app.started", Data: json.RawMessage("{}")}
	f.Add("app.web.0.started", appendJSON(&e, nil))
	f.Add("API.CONSUMER.CREATE.ganglion-main", []byte(`{"config":{"deliver_subject":"_INBOX.a"}}`))
	g := jetStreamFilterProxy{mesh: "main", isOrWasVoter: func(string) bool { return false }}
	f.Fuzz(func(t *testing.T, subject string, data []byte) {
		if m, err := g.filterHostPublish("n1", subject, data); err == nil && subject != streamInfoSuffix {
			if e, _ := events.Parse(m.Data); e.Host() != "n1" || !strings.HasPrefix(m.Subject, "ganglion-stream.main.n1.") {
				t.Errorf("passed %s on %s", m.Data, m.Subject)
			}
		}
		if m, err := g.filterReaderRequest(subject, data); err == nil && slices.ContainsFunc([]string{
			"CREATE", "UPDATE", "DELETE", "PURGE", "MSG.DELETE", "SNAPSHOT", "RESTORE",
		}, func(op string) bool { return hasSubjectPrefix(m.Subject, "$JS.API.STREAM."+op) }) {
			t.Errorf("passed %s", m.Subject)
		}
	})
}

func TestChooseTheHostThatCreatesTheStream(t *testing.T) {
	empty, short, long := replicaReport{Host: "a"}, replicaReport{Host: "b", Old: true, Last: 5}, replicaReport{Host: "c", Old: true, Last: 9}
	for _, c := range []struct {
		ballots []replicaReport
		waited  time.Duration
		want    string
	}{
		{[]replicaReport{empty, long, short}, 0, "c"},
		{[]replicaReport{{Host: "c"}, empty, {Host: "b"}}, 0, "a"},
		{[]replicaReport{empty, short}, 0, ""},
		{[]replicaReport{empty, short}, allVotersTimeout, "b"},
		{[]replicaReport{empty, {Host: "b"}}, time.Hour, ""},
		{[]replicaReport{long}, time.Hour, ""},
	} {
		if got, err := chooseVoterToCreateStream(c.ballots, 3, c.waited); got != c.want || (err == nil) != (got != "") {
			t.Errorf("%+v: %q, %v", c, got, err)
		}
	}
}

func TestCursorIsResetIfTheStreamLacksItsEvents(t *testing.T) {
	m := streamMeta{ID: 1}.successor("b", 2, 100).successor("c", 3, 80)
	for p, want := range map[streamPosition]bool{
		{1, 80}: true, {1, 81}: false, {2, 80}: true, {2, 90}: false, {3, 200}: true, {3, 201}: false, {4, 1}: false, {}: false,
	} {
		if got := m.contains(p, 200); got != want {
			t.Errorf("%v: %v", p, got)
		}
	}
}

// ownServer is a user's NATS server with JetStream. User admin may do anything, and user agent
// anything but what denied names.
func ownServer(t *testing.T, denied ...string) (agent Upstream, admin jetstream.JetStream) {
	ns, err := server.NewServer(&server.Options{Host: "127.0.0.1", Port: -1, NoSigs: true, JetStream: true, StoreDir: t.TempDir(), Users: []*server.User{
		{Username: "admin", Password: "p"},
		{Username: "agent", Password: "p", Permissions: &server.Permissions{Publish: &server.SubjectPermission{Deny: denied}}},
	}})
	if err != nil {
		t.Fatal(err)
	}
	ns.Start()
	t.Cleanup(func() { ns.Shutdown(); ns.WaitForShutdown() })
	waittest.Until(t, "the server", func() bool { return ns.ReadyForConnections(time.Second) })
	nc, _ := client(t, ns.ClientURL(), nats.UserInfo("admin", "p"))
	admin, _ = jetstream.New(nc)
	return Upstream{Servers: func() []string { return []string{"nats://agent:p@" + ns.Addr().String()} }}, admin
}

func awaitStored(t *testing.T, js jetstream.JetStream, n uint64) (info *jetstream.StreamInfo) {
	t.Helper()
	waittest.For(t, "the stream", func() error {
		s, err := js.Stream(t.Context(), "ganglion-main")
		if err != nil {
			return err
		}
		if info = s.CachedInfo(); info.State.Msgs != n {
			return fmt.Errorf("%d messages", info.State.Msgs)
		}
		return nil
	})
	return info
}

func TestEventStreamIsCreatedOrReusedOnAnExternalNATSServer(t *testing.T) {
	t.Parallel()
	t.Run("is created, and filled again", func(t *testing.T) {
		up, js := ownServer(t)
		h := startFeeding(t, "n1", StreamConfig{Upstream: up, External: true, Bounds: events.StreamBounds{Age: time.Hour}})
		h.emit(t, 10)
		if c := awaitStored(t, js, 10).Config; c.MaxAge != time.Hour || c.MaxBytes != 256<<20 {
			t.Errorf("%+v", c)
		}
		if err := js.DeleteStream(t.Context(), "ganglion-main"); err != nil {
			t.Fatal(err)
		}
		awaitStored(t, js, 10)
	})
	t.Run("is used as it is", func(t *testing.T) {
		up, js := ownServer(t, "$JS.API.STREAM.CREATE.>")
		h := startFeeding(t, "n1", StreamConfig{Upstream: up, External: true})
		h.emit(t, 10)
		fails := func(text string) {
			waittest.For(t, text, func() error {
				if err := h.Err(); err == nil || !strings.Contains(err.Error(), text) {
					return fmt.Errorf("the error is %v", err)
				}
				return nil
			})
		}
		fails("Permissions Violation")
		own := jetstream.StreamConfig{Name: "ganglion-main", Subjects: []string{"ganglion.main.>"}, MaxMsgs: 1000}
		js.CreateStream(t.Context(), own)
		fails("does not take the subjects")
		own.Subjects = []string{"ganglion-stream.main.>"}
		js.UpdateStream(t.Context(), own)
		if c := awaitStored(t, js, 10).Config; c.MaxMsgs != 1000 || c.MaxAge != 0 {
			t.Errorf("%+v", c)
		}
	})
}
