package eventlog

import (
	"bufio"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

const (
	secret      = "s3cret"
	execSubject = "ganglion.main.app.web.0.exec"
)

func execWithSecret() Draft {
	return New(AppSubject("web", "0"), events.AppExec{Command: "psql postgres://ann:" + secret + "@db/" + strings.Repeat("x", 500), By: "ann"})
}

// wantExec checks that a message is the event of execWithSecret, with or without its command.
func wantExec(t *testing.T, who string, message []byte, withText bool) events.Event {
	t.Helper()
	e, err := events.Parse(message)
	if err != nil || e.Kind() != "app.exec" || !strings.Contains(string(e.Data), `"by":"ann"`) || strings.Contains(string(message), secret) != withText {
		t.Errorf("%s got %.400s: %v", who, message, err)
	}
	return e
}

// withRoles makes the certificates of "ann" a login, and those of "w1" a worker.
func withRoles(cfg ServerConfig) ServerConfig {
	cfg.Authorize = func(cs tls.ConnectionState) (string, bool) {
		name, _ := commonName(cs)
		return name, name != "ann" && name != "w1"
	}
	cfg.Worker = func(cs tls.ConnectionState) (string, []string, bool) {
		name, _ := commonName(cs)
		return name, []string{"app.>"}, name == "w1"
	}
	cfg.Operator = func(tls.ConnectionState) (Scope, bool) { return Scope{Whole: true}, true }
	return cfg
}

// The event comes from another server, with its text, as from a host of any release.
func TestOnlyLoginsAndFullHostsGetTheTextOfEvents(t *testing.T) {
	ca := newTestCA(t)
	s, _ := startServer(t, withRoles(serverConfig(t, ca, "h1")))
	cfg := serverConfig(t, ca, "h2")
	cfg.Routes = []string{fmt.Sprint("127.0.0.1:", s.ClusterPort())}
	other, _ := startServer(t, cfg)
	publisher, _ := client(t, "", nats.InProcessServer(other))

	subscribers := []struct {
		who, subject string
		option       nats.Option
		withText     bool
		heard        chan *nats.Msg
	}{
		{who: "a program", subject: execSubject, option: nats.Name("program")},
		{who: "a program with the name of the proxy", subject: "ganglion.>", option: nats.Name(proxyConnName)},
		{who: "a worker", subject: "ganglion.main.app.>", option: secure(t, ca, "w1")},
		{who: "a login", subject: "ganglion.>", option: secure(t, ca, "ann"), withText: true},
		{who: "a host", subject: "ganglion.>", option: secure(t, ca, "h3"), withText: true},
		{who: "the voter", subject: "ganglion.>", option: nats.InProcessServer(s), withText: true},
	}
	for i, c := range subscribers {
		nc, _ := client(t, s.ClientURL(), c.option)
		subscribers[i].heard = subscribe(t, nc, c.subject)
	}
	anonymous, _ := client(t, s.ClientURL())
	publishAndHear(t, other, subscribe(t, anonymous, "ganglion.main.host.>"))
	if err := s.Recheck(); err != nil {
		t.Fatal(err)
	}

	rec := open(t, t.TempDir())
	sent := []events.Event{mustAppend(t, rec, execWithSecret()), mustAppend(t, rec, execWithSecret())}
	publisher.PublishMsg(&nats.Msg{Subject: execSubject, Header: deduplicationHeader(sent[0].ID), Data: appendJSON(&sent[0], nil)})
	publisher.Publish(execSubject, appendJSON(&sent[1], nil))
	publisher.Publish(execSubject, []byte("no event: "+secret))
	for _, c := range subscribers {
		m := receive(t, c.heard)
		for m.Subject != execSubject {
			m = receive(t, c.heard)
		}
		if e := wantExec(t, c.who, m.Data, c.withText); e.ID != sent[0].ID || e.Seq != 1 || m.Header.Get(nats.MsgIdHdr) != e.ID {
			t.Errorf("%s got %+v with the headers %v", c.who, e, m.Header)
		}
		if e := wantExec(t, c.who, receive(t, c.heard).Data, c.withText); e.ID != sent[1].ID {
			t.Errorf("%s got %s as the second event", c.who, e.ID)
		}
		if m := receive(t, c.heard); strings.Contains(string(m.Data), secret) != c.withText {
			t.Errorf("%s got %q", c.who, m.Data)
		}
	}

	if nc, err := nats.Connect(s.nats.ClientURL()); !errors.Is(err, nats.ErrAuthorization) {
		nc.Close()
		t.Errorf("connect to the port of nats-server itself: %v", err)
	}
}

func TestProgramsTakeNoEventsFromTheQueueGroupOfALogin(t *testing.T) {
	ca := newTestCA(t)
	s, _ := startServer(t, withRoles(serverConfig(t, ca, "h1")))
	join := func(heard chan *nats.Msg, options ...nats.Option) {
		nc, _ := client(t, s.ClientURL(), options...)
		if _, err := nc.ChanQueueSubscribe("ganglion.>", "audit", heard); err != nil || flushAndWait(t.Context(), nc) != nil {
			t.Fatal(err)
		}
	}
	login, programs := make(chan *nats.Msg, 100), make(chan *nats.Msg, 100)
	join(login, secure(t, ca, "ann"))
	join(programs)
	join(programs)
	publisher, _ := client(t, "", nats.InProcessServer(s))
	for i := range 30 {
		subject := fmt.Sprintf("ganglion.main.app.web.%d.ready", i)
		publisher.Publish(subject, nil)
		if a, b := receive(t, login), receive(t, programs); a.Subject != subject || b.Subject != subject {
			t.Fatalf("after %s, the login got %s and the programs got %s", subject, a.Subject, b.Subject)
		}
	}
}

// The protocol allows lower case and tabs. Bad input ends the connection.
func TestHandwrittenClients(t *testing.T) {
	m := newStreamMesh(t, "h1")
	for input, want := range map[string]string{
		"sub\t_INBOX.a  1\r\npub $JS.API.INFO\t_INBOX.a 0\r\n\r\n": "account_info_response",
		"ping\r\n":              "PONG",
		"sub\t_INBOX.>\t1\r\n":  "Permissions Violation",
		"SUB _INBOX.*.* 1\r\n":  "Permissions Violation",
		"HELLO\r\n":             "Unknown Protocol Operation",
		"PUB $JS.API.INFO -1\n": "EOF",
	} {
		conn, err := net.Dial("tcp", strings.TrimPrefix(m.urls()[0], "nats://"))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		conn.SetDeadline(time.Now().Add(20 * time.Second))
		io.WriteString(conn, "connect {\"verbose\":false}\r\n"+input)
		for in, got := bufio.NewReader(conn), ""; !strings.Contains(got, want); {
			if err != nil {
				t.Fatalf("after %q: got %q, want %q", input, got, want)
			}
			var line string
			line, err = in.ReadString('\n')
			got += fmt.Sprint(line, err)
		}
	}
}

// streamWithSecrets returns a stream with n events of execWithSecret, a program without credentials, and a login. They use
// different servers if there are several.
func streamWithSecrets(t *testing.T, n int, voters ...string) (program, login jetstream.JetStream) {
	m := newStreamMesh(t, voters...)
	h := startFeeding(t, "n1", StreamConfig{Upstream: m.upstream("n1")})
	for range n {
		mustAppend(t, h.rec, execWithSecret())
	}
	h.awaitFed(t)
	for _, s := range m.servers {
		if err := s.Recheck(); err != nil {
			t.Fatal(err)
		}
	}
	nc, _ := client(t, m.servers[voters[0]].ClientURL())
	program, _ = jetstream.New(nc)
	nc, _ = client(t, m.servers[voters[len(voters)-1]].ClientURL(), secure(t, m.ca, "ann"))
	login, _ = jetstream.New(nc)
	return program, login
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func TestOnlyLoginsGetTheTextOfStoredEvents(t *testing.T) {
	t.Parallel()
	const stored = 200
	program, login := streamWithSecrets(t, stored, "h1")
	for who, js := range map[string]jetstream.JetStream{"program": program, "login": login} {
		ctx, withText, old := t.Context(), js == login, must(js.Conn().JetStream())
		wantExec(t, who+", direct get", must(must(js.Stream(ctx, "ganglion-main")).GetLastMsgForSubject(ctx, execSubject)).Data, withText)
		wantExec(t, who+", message get", must(old.GetMsg("ganglion-main", 1)).Data, withText)
		for _, option := range []nats.SubOpt{nats.OrderedConsumer(), nats.Durable("push-" + who), nats.AckExplicit()} {
			sub := must(old.SubscribeSync(execSubject, nats.BindStream("ganglion-main"), option))
			wantExec(t, who+", push consumer", must(sub.NextMsg(20*time.Second)).Data, withText)
		}

		pulled := must(js.CreateConsumer(ctx, "ganglion-main", jetstream.ConsumerConfig{Durable: "pull-" + who}))
		messages := must(pulled.Messages(jetstream.PullMaxBytes(4000)))
		for seq := range uint64(stored) {
			m := must(messages.Next(jetstream.NextMaxWait(10 * time.Second)))
			wantExec(t, who+", pull consumer", m.Data(), withText)
			if err := m.DoubleAck(ctx); err != nil || m.Subject() != execSubject || must(m.Metadata()).Sequence.Stream != seq+1 {
				t.Fatalf("%s got %+v on %s as message %d: %v", who, must(m.Metadata()), m.Subject(), seq+1, err)
			}
		}
		messages.Stop()
		if err := js.DeleteConsumer(ctx, "ganglion-main", "pull-"+who); err != nil {
			t.Errorf("%s deletes its consumer: %v", who, err)
		}
	}
}

func TestProgramsCannotAlterTheConsumersOfLogins(t *testing.T) {
	t.Parallel()
	t.Run("one voter", func(t *testing.T) { checkConsumersOfLogins(t, "h1") })
	t.Run("three voters", func(t *testing.T) {
		tiertest.Slow(t, "clusters of JetStream elect leaders in real time")
		checkConsumersOfLogins(t, "h1", "h2", "h3")
	})
}

func checkConsumersOfLogins(t *testing.T, voters ...string) {
	const stream = "ganglion-main"
	program, login := streamWithSecrets(t, 3, voters...)
	ctx, nc := t.Context(), program.Conn()
	audit := must(login.CreateConsumer(ctx, stream, jetstream.ConsumerConfig{Durable: "audit"}))
	must(login.CreateConsumer(ctx, stream, jetstream.ConsumerConfig{Durable: "audit"})) // as a program does at each start
	taken := must(audit.Next())

	nc.Publish(taken.Reply(), []byte("+ACK"))
	pulled := subscribe(t, nc, "_INBOX.pulled")
	nc.PublishRequest(pullSubject+"."+stream+".audit", "_INBOX.pulled", []byte("1"))
	const changed = `"ack_policy":"explicit","description":"changed"}}`
	for operation, body := range map[string]string{
		"CREATE.ganglion-main.audit":         `{"stream_name":"ganglion-main","config":{"durable_name":"audit",` + changed,
		"DURABLE.CREATE.ganglion-main.audit": `{"stream_name":"ganglion-main","config":{"durable_name":"audit",` + changed,
		"CREATE.ganglion-main":               `{"stream_name":"ganglion-main","config":{"name":"audit",` + changed,
		"CREATE.ganglion-main.other":         `{"stream_name":"ganglion-main","config":{"durable_name":"audit",` + changed,
		"PAUSE.ganglion-main.audit":          `{"pause_until":"2100-01-01T00:00:00Z"}`,
		"UNPIN.ganglion-main.audit":          `{"group":"a"}`,
		"RESET.ganglion-main.audit":          `{"seq":3}`,
		"INFO.ganglion-main.audit":           "",
		"DELETE.ganglion-main.audit":         "",
	} {
		if answer := must(nc.Request("$JS.API.CONSUMER."+operation, []byte(body), 20*time.Second)); !strings.Contains(string(answer.Data), `"code":403`) {
			t.Fatalf("%s: %s", operation, answer.Data)
		}
	}
	if _, err := nc.Request(taken.Reply(), []byte("+TERM"), time.Second); err == nil {
		t.Error("the program has ended a delivery to the login")
	}
	nc.Publish("_GANGLION."+voters[0]+".JS.API.CONSUMER.DELETE.ganglion-main.audit", nil)
	waittest.Until(t, "the logins' way to JetStream is refused", func() bool { return errors.Is(nc.LastError(), nats.ErrPermissionViolation) })
	if info := must(audit.Info(ctx)); info.NumAckPending != 1 || info.NumPending != 2 || info.Config.Description != "" || len(pulled) > 0 {
		t.Errorf("the consumer of the login: %+v; the program has pulled %d events", info, len(pulled))
	}

	// A consumer without an owner, such as one of an earlier release, is for all until a login creates it too.
	config := jetstream.ConsumerConfig{Durable: "shared", Metadata: map[string]string{"ganglion-owner": "login"}}
	must(program.CreateOrUpdateConsumer(ctx, stream, config))
	config.Description = "changed"
	if err := must(must(program.UpdateConsumer(ctx, stream, config)).Next()).DoubleAck(ctx); err != nil {
		t.Error(err)
	}
	var listed []string
	for info := range must(program.Stream(ctx, stream)).ListConsumers(ctx).Info() {
		listed = append(listed, info.Name)
	}
	if fmt.Sprint(listed) != "[shared]" {
		t.Errorf("the program sees the configuration of %v", listed)
	}
	if info := must(login.CreateConsumer(ctx, stream, jetstream.ConsumerConfig{Durable: "shared"})).CachedInfo(); info.NumPending != 2 {
		t.Errorf("the consumer has lost its position: %+v", info)
	}
	if err := program.DeleteConsumer(ctx, stream, "shared"); err == nil || !strings.Contains(err.Error(), "belongs to a login") {
		t.Errorf("delete a consumer that a login has taken over: %v", err)
	}
	if _, err := program.Consumer(ctx, stream, "missing"); !errors.Is(err, jetstream.ErrConsumerNotFound) {
		t.Errorf("look up a missing consumer: %v", err)
	}
}

// BenchmarkEventToSubscriber measures the way of one event from its publisher through the server.
func BenchmarkEventToSubscriber(b *testing.B) {
	ca := newTestCA(b)
	s, _ := startServer(b, withRoles(serverConfig(b, ca, "h1")))
	e := mustAppend(b, open(b, b.TempDir()), started(1))
	message := appendJSON(&e, nil)
	for who, option := range map[string]nats.Option{"program": nats.Name("program"), "login": secure(b, ca, "ann")} {
		b.Run(who, func(b *testing.B) {
			publisher, _ := client(b, s.ClientURL(), secure(b, ca, "h2"))
			nc, _ := client(b, s.ClientURL(), option)
			heard := subscribe(b, nc, "ganglion.>")
			for b.Loop() {
				publisher.Publish("ganglion.main.app.web.2.started", message)
				<-heard
			}
		})
	}
}

// Whatever a client without credentials sends, nats-server gets no request to JetStream that skips the guard, and no
// subscription to all inboxes.
func FuzzCopyFromAnonymous(f *testing.F) {
	f.Add("CONNECT {}\r\nPING\r\nsub _INBOX.> 1\r\nSUB ganglion.> q 2\r\n")
	f.Add("PUB $JS.API.CONSUMER.DELETE.s.c _INBOX.a 2\r\n{}\r\nhpub\t$JS.ACK.s.c 0 0\r\n\r\n")
	f.Add("PUB a 21\r\n\r\nSUB _INBOX.> 1\r\nabc\r\nPUB a 999999999\r\n")
	cfg := &ServerConfig{Name: "h1", Replica: &ReplicaConfig{}}
	f.Fuzz(func(t *testing.T, sent string) {
		var passed strings.Builder
		if cfg.copyFromAnonymous(&passed, strings.NewReader(sent)) == nil {
			t.Fatal("the end of the input is no error")
		}
		for rest := passed.String(); rest != ""; {
			var line string
			line, rest, _ = strings.Cut(rest, "\r\n")
			words := append(strings.Split(line, " "), "")
			switch op := strings.ToUpper(words[0]); {
			case op == "SUB" && (strings.HasPrefix(words[1], "_INBOX.>") || strings.HasPrefix(words[1], "_INBOX.*")):
				t.Fatalf("passed %q", line)
			case op == "PUB" || op == "HPUB":
				size, err := strconv.Atoi(words[len(words)-2])
				if err != nil || strings.HasPrefix(words[1], "$JS.") {
					t.Fatalf("passed %q", line)
				}
				rest = rest[min(len(rest), size+len("\r\n")):]
			}
		}
	})
}

// No subject, inbox or header of a message keeps the filter from removing the text of its event.
func FuzzCopyToClient(f *testing.F) {
	f.Add(execSubject, "", "")
	f.Add("_INBOX.a", "$JS.ACK.s.c.1.1.1.1.0", "NATS/1.0\r\nA: b\r\n\r\n")
	event := `{"specversion":"1.0","id":"1","source":"/main/h1","type":"dev.ganglion.app.exec","data":{"command":"` + secret + `"}}`
	f.Fuzz(func(t *testing.T, subject, reply, header string) {
		if subject == "" || strings.ContainsFunc(subject+reply, isProtocolSpace) || strings.Contains(subject+reply+header, secret) {
			return
		}
		message := fmt.Sprintf("HMSG %s 1 %s %d %d\r\n%s%s\r\n", subject, reply, len(header), len(header)+len(event), header, event)
		var got strings.Builder
		err := copyToClient(&got, strings.NewReader(message+"PING\r\n"), new(atomic.Bool))
		if !errors.Is(err, io.EOF) || strings.Contains(got.String(), secret) || !strings.HasSuffix(got.String(), "\r\nPING\r\n") {
			t.Fatalf("%v: the client got %q", err, got.String())
		}
	})
}
