//go:build linux

package install

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/integration/rig"
)

const (
	allEvents   = "ganglion.main.>"
	eventStream = "ganglion-main"
	// refusalTimeout bounds a request that NATS may refuse, because it does not answer such a request.
	refusalTimeout = 2 * time.Second
)

// eventMarks are an argument of exec, the path of a webhook, and the last line of a copy that crashes.
var eventMarks = []string{"marked-exec", "marked-webhook", "marked-last-line"}

// listener is a client of NATS, with the messages that it has got.
type listener struct {
	js jetstream.JetStream

	mu   sync.Mutex
	text strings.Builder
	ids  map[string]bool
}

func (l *listener) add(subject string, header nats.Header, data []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	fmt.Fprintf(&l.text, "%s %v %s\n", subject, header, data)
	if event, err := events.Parse(data); err == nil {
		l.ids[event.ID] = true
	}
}

func (l *listener) heard() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// lacksEvent returns an error unless the listener has got each event in lines.
func (l *listener) lacksEvent(lines string) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	for line := range strings.Lines(lines) {
		if event, err := events.Parse([]byte(line)); err != nil || !l.ids[event.ID] {
			return errors.Join(err, fmt.Errorf("the event has not arrived: %s", line))
		}
	}
	return nil
}

func (e *exposure) subscribe(url string, options ...nats.Option) *listener {
	var conn *nats.Conn
	e.admin.await(func() (err error) {
		conn, err = nats.Connect(url, append(options, nats.MaxReconnects(-1), nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}))...)
		return err
	})
	e.Cleanup(conn.Close)

	js, err := jetstream.New(conn)
	l := &listener{js: js, ids: map[string]bool{}}
	_, subscribeErr := conn.Subscribe(allEvents, func(m *nats.Msg) { l.add(m.Subject, m.Header, m.Data) })
	if err := errors.Join(err, subscribeErr, conn.Flush()); err != nil {
		e.Fatal(err)
	}
	return l
}

// listen starts the receiver of the webhook on the first host, a subscriber without credentials on the third, and one
// with a login.
func (e *exposure) listen() {
	l, err := rig.ListenIn("/run/netns/"+e.admin.Netns, "tcp", "127.0.0.1:8099")
	if err != nil {
		e.Fatal(err)
	}
	// The event about the failed delivery quotes this answer.
	receiver := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		http.Error(w, "no hook at "+r.URL.Path, http.StatusNotFound)
	})}
	go receiver.Serve(l)
	e.Cleanup(func() { receiver.Close() })

	e.admin.await(func() error { // a host that becomes a voter closes the connections of its subscribers
		peers, err := e.admin.try("ganglion", "nats")
		return errors.Join(err, errorIf(!strings.Contains(peers, e.hosts[1].addr) || !strings.Contains(peers, e.hosts[2].addr), peers))
	})
	e.local = e.subscribe(nats.DefaultURL, nats.SetCustomDialer(netnsDialer(e.hosts[2].Netns)))
	e.login = e.subscribe("tls://"+e.hosts[1].addr+":4222", nats.SetCustomDialer(e.from(publicV4)),
		nats.Secure(e.logIn("auditor", "--can", "read").tlsConfig()))
}

func (e *exposure) provokeEvents() {
	e.ganglion("exec", "site", "--", "true", "postgres://shop:marked-exec@db/shop")
	e.mustScript("ganglion apply --detach crash.hcl")
	e.admin.await(func() error {
		recorded := e.ganglion("events", "--since", "1h", "-o", "json")
		for _, text := range append([]string{"no hook at"}, eventMarks...) {
			if !strings.Contains(recorded, text) {
				return fmt.Errorf("no event has %q", text)
			}
		}
		return nil
	})
}

// consume reads the whole stream through a new consumer, until it has the events in lines.
func (e *exposure) consume(client *listener, name, lines string) string {
	var consumer jetstream.Consumer
	e.admin.await(func() (err error) {
		consumer, err = client.js.CreateOrUpdateConsumer(e.Context(), eventStream, jetstream.ConsumerConfig{Durable: name, AckPolicy: jetstream.AckNonePolicy})
		return err
	})
	got := &listener{ids: map[string]bool{}}
	consuming, err := consumer.Consume(func(m jetstream.Msg) { got.add(m.Subject(), m.Headers(), m.Data()) })
	if err != nil {
		e.Fatal(err)
	}
	defer consuming.Stop()
	e.admin.await(func() error { return got.lacksEvent(lines) })
	return got.heard()
}

func (e *exposure) hearEvents() {
	e.findsAll("why", e.ganglion("why", "crash"), "marked-last-line")

	// All events about apps are younger than the subscriptions.
	var recorded string
	for _, area := range []string{"app", "intent", "rollout", "reflex"} {
		recorded += e.ganglion("events", "--since", "1h", "-o", "json", area+".>")
	}
	e.findsAll("events", recorded, eventMarks...)
	e.admin.await(func() error { return errors.Join(e.local.lacksEvent(recorded), e.login.lacksEvent(recorded)) })
	e.findsAll("the subscription of a login", e.login.heard(), eventMarks...)
	e.findsOnly("a subscription", e.local.heard())

	e.findsAll("the consumer of a login", e.consume(e.login, "login", recorded), eventMarks...)
	e.findsOnly("a consumer", e.consume(e.local, "local", recorded))

	// A client may also ask for a stored message, or subscribe to more than the events.
	conn := e.local.js.Conn()
	wide := &listener{ids: map[string]bool{}}
	for _, subject := range []string{">", "*.main.>", "_INBOX.>", "ganglion-stream.>"} {
		sub, err := conn.Subscribe(subject, func(m *nats.Msg) { wide.add(m.Subject, m.Header, m.Data) })
		if err != nil {
			e.Fatal(err)
		}
		defer sub.Unsubscribe()
	}
	conn.Flush()
	e.ganglion("exec", "site", "--", "true", "marked-exec")
	recorded = e.ganglion("events", "--since", "1h", "-o", "json", "app.site.>")
	e.consume(e.login, "login-again", recorded)
	for _, api := range []string{"DIRECT.GET", "STREAM.MSG.GET"} {
		if m, err := conn.Request("$JS.API."+api+"."+eventStream, []byte(`{"last_by_subj":"ganglion.main.app.site.*.exec"}`), refusalTimeout); err == nil {
			var stored struct{ Message struct{ Data []byte } }
			json.Unmarshal(m.Data, &stored)
			e.findsOnly(api, string(m.Data)+string(stored.Message.Data))
		}
	}
	e.admin.await(func() error { return e.local.lacksEvent(recorded) })
	e.findsOnly("a subscription to other subjects", wide.heard())
}

func (e *exposure) alterConsumers() {
	alterations := map[string]func(ctx context.Context, js jetstream.JetStream, name string){
		"read": func(ctx context.Context, js jetstream.JetStream, name string) {
			js.Conn().RequestWithContext(ctx, "$JS.API.CONSUMER.MSG.NEXT."+eventStream+"."+name, []byte("1"))
		},
		"change": func(ctx context.Context, js jetstream.JetStream, name string) {
			js.UpdateConsumer(ctx, eventStream, jetstream.ConsumerConfig{Durable: name, FilterSubject: "ganglion.main.user.>"})
		},
		"delete": func(ctx context.Context, js jetstream.JetStream, name string) {
			js.DeleteConsumer(ctx, eventStream, name)
		},
	}

	// alters reports whether the owner of a new consumer finds it altered after the client's request.
	alters := func(client, owner *listener, name, verb string) bool {
		consumer, err := owner.js.CreateConsumer(e.Context(), eventStream, jetstream.ConsumerConfig{Durable: name})
		if err != nil {
			e.Fatalf("create the consumer %s: %v", name, err)
		}
		ctx, cancel := context.WithTimeout(e.Context(), refusalTimeout)
		defer cancel()
		alterations[verb](ctx, client.js, name)

		info, err := consumer.Info(e.Context())
		if errors.Is(err, jetstream.ErrConsumerNotFound) {
			return true
		} else if err != nil {
			e.Fatalf("read the consumer %s: %v", name, err)
		}
		return info.Delivered.Consumer > 0 || info.Config.FilterSubject != ""
	}
	for verb := range alterations {
		if alters(e.local, e.login, "audit-"+verb, verb) {
			e.Errorf("a client without credentials can %s the consumer of a login", verb)
		}
		if !alters(e.local, e.local, "own-"+verb, verb) {
			e.Errorf("control: a client without credentials cannot %s its own consumer", verb)
		}
	}
}
