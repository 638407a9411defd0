//go:build linux

package install

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

// startTraffic orders about once a second, on kept and new connections, and scrapes as Prometheus does.
func (e *endurance) startTraffic() {
	e.roots = x509.NewCertPool()
	e.roots.AppendCertsFromPEM([]byte(e.ganglion("ca")))

	ctx, cancel := context.WithCancel(e.Context())
	var running sync.WaitGroup
	e.visits = &visitors{fleet: &fleet{shop: e.shop}, stop: func() { cancel(); running.Wait() }}
	e.Cleanup(e.visits.stop)

	for n, addr := range []string{shopAddress, e.hosts[0].addr, e.hosts[1].addr, e.hosts[2].addr} {
		client := e.browser(addr, n%2 == 0)
		running.Go(func() {
			for i := 0; sleep.For(ctx, 4*time.Second); i++ {
				done := visit{method: http.MethodPost, addr: addr, item: fmt.Sprintf("item-%d-%d", n, i)}.send(ctx, client)
				if e.visits.record(done); done.err != nil {
					e.Logf("%s order at %s: %.200v", time.Now().Format(time.TimeOnly), addr, done.err)
				}
			}
		})
	}

	for _, h := range e.hosts {
		running.Go(func() {
			for sleep.For(ctx, 15*time.Second) {
				e.scrape(h) // it fails during faults; settled checks it after each step
			}
		})
	}
}

// browser returns a client on the switch that takes each name for one address.
func (e *endurance) browser(addr string, keep bool) *http.Client {
	return &http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{
		TLSClientConfig: &tls.Config{RootCAs: e.roots}, DisableKeepAlives: !keep, ForceAttemptHTTP2: keep,
		DialContext: func(ctx context.Context, network, target string) (net.Conn, error) {
			_, port, _ := net.SplitHostPort(target)
			return rig.DialIn(ctx, "/run/netns/"+e.lan, network, net.JoinHostPort(addr, port))
		},
	}}
}

// expect gets a page from a host, and looks for a pattern in it.
func (e *endurance) expect(h *host, portAndPath, pattern string) error {
	resp, err := e.browser(h.addr, false).Get("http://" + h.addr + portAndPath)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err == nil && !regexp.MustCompile(pattern).Match(body) {
		return fmt.Errorf("%s lacks %s", resp.Request.URL, pattern)
	}
	return err
}

func (e *endurance) scrape(h *host) error {
	return e.expect(h, ":7980/metrics", `(?m)^ganglion_has_leader\S* 1$`)
}

// clients runs short commands, and uses the webhook and the project's published port.
func (e *endurance) clients() error {
	_, err := e.scriptOn(e.hosts[e.round%2], `ganglion exec db -- pg_isready
		ganglion exec site/back -- /server -probe
		ganglion run web -- true
		ganglion logs tick --tail 20 | grep db.main.internal
		ganglion why web
		ganglion notify test`)
	messages := e.hook.Take()
	e.Logf("the webhook got %q", messages)
	if len(messages) == 0 {
		err = errors.Join(err, errors.New("the webhook got no message"))
	}
	front, statusErr := e.hostOf("site-front")
	if statusErr != nil {
		return errors.Join(err, statusErr)
	}
	return errors.Join(err, e.expect(front, ":9090/", `"hits"`))
}

// startFollowers starts commands that follow the first steps of a round until they are killed.
func (e *endurance) startFollowers() (wait func() error) {
	commands := []string{"logs chatty -f --tail 1", "logs tick -f", "events -f", "status -f", "exec chatty -- sh -c 'echo begun; sleep infinity'"}
	errs := make([]error, len(commands))
	var running sync.WaitGroup
	for i, command := range commands {
		running.Go(func() {
			_, errs[i] = e.scriptOn(e.hosts[i%2], "timeout --signal KILL 90 ganglion "+command+" 2>&1 | grep -cv '^ganglion: '")
		})
	}
	return func() error { running.Wait(); return errors.Join(errs...) }
}

// netnsDialer connects from a network namespace.
type netnsDialer string

func (ns netnsDialer) Dial(network, addr string) (net.Conn, error) {
	return rig.DialIn(context.Background(), "/run/netns/"+string(ns), network, addr)
}

// consume takes the round's events from a durable consumer. They show that the job, the live
// program and the reflex still work.
func (e *endurance) consume() error {
	conn, err := nats.Connect("nats://127.0.0.1:4222", nats.SetCustomDialer(netnsDialer(e.admin.Netns)), nats.Timeout(time.Minute))
	if err != nil {
		return err
	}
	defer conn.Close()

	js, err := jetstream.New(conn)
	if err != nil {
		return err
	}

	missing := []string{".app.tick.", ".app.tide.", "killed."}
	return e.eventually(func() error {
		consumer, err := js.CreateOrUpdateConsumer(e.Context(), "ganglion-main", jetstream.ConsumerConfig{Durable: "audit"})
		if err != nil {
			return err
		}
		batch, err := consumer.Fetch(5000, jetstream.FetchMaxWait(2*time.Second))
		if err != nil {
			return err
		}
		for m := range batch.Messages() {
			missing = slices.DeleteFunc(missing, func(part string) bool { return strings.Contains(m.Subject(), part) })
			m.Ack()
		}
		if len(missing) > 0 {
			return fmt.Errorf("no event has %q in its subject", missing)
		}
		return batch.Error()
	})
}
