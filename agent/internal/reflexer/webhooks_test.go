package reflexer

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// undelivered collects failed deliveries.
type undelivered struct {
	mu   sync.Mutex
	list map[string]string // reason by URL
}

// TestWebhookRetriesOnlyTransientFailures: a transient failure is retried with the same id, and a permanent one is not.
// A server with an untrusted certificate receives nothing.
func TestWebhookRetriesOnlyTransientFailures(t *testing.T) {
	got := newReceiver()
	server := httptest.NewUnstartedServer(got)
	server.Config.ErrorLog = log.New(io.Discard, "", 0) // silences failed handshakes
	server.StartTLS()
	defer server.Close()
	failed := undelivered{list: map[string]string{}}
	w := newWebhookSender(failed.add)
	w.pause = time.Millisecond
	trusted := &http.Client{CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	roots := x509.NewCertPool()
	roots.AddCert(server.Certificate())
	trusted.Transport = &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}
	defer trusted.CloseIdleConnections()
	strict := w.send
	w.send = trusted.Do
	for path, want := range map[string]struct {
		tries int
		why   string
	}{
		"/ok": {1, ""}, "/later": {3, ""}, "/never": {3, "503 Service Unavailable; tried 3 times"}, "/bad": {1, "400"}, "/moved": {1, "redirect"},
	} {
		err := w.deliver(t.Context(), webhook{url: server.URL + path, id: "7", body: []byte("{}")})
		if n := len(got.bodies(path)); n != want.tries || (err == nil) != (want.why == "") || err != nil && !strings.Contains(err.Error(), want.why) {
			t.Errorf("%s: %d tries, %v", path, n, err)
		}
		for _, req := range got.got[path] {
			if req.Header.Get("Idempotency-Key") != "7" ||
				!strings.HasPrefix(req.Header.Get("Content-Type"), "application/cloudevents+json") || req.Method != http.MethodPost {
				t.Errorf("%s: %s %v", path, req.Method, req.Header)
			}
		}
	}
	w.send = strict
	if err := w.deliver(t.Context(), webhook{url: server.URL + "/secret", body: []byte("{}")}); err == nil || !strings.Contains(err.Error(), "certificate") {
		t.Errorf("a server that nobody vouches for: %v", err)
	}
	if len(got.bodies("/secret")) > 0 {
		t.Error("it got the event")
	}
}

// TestWebhookPostNeverBlocks: post never waits for a server that does not answer, and an overflow of
// the queue is reported.
func TestWebhookPostNeverBlocks(t *testing.T) {
	failed := undelivered{list: map[string]string{}}
	w := newWebhookSender(failed.add)
	w.send = func(r *http.Request) (*http.Response, error) {
		<-r.Context().Done()
		return nil, r.Context().Err()
	}
	told := ruleOutcome{Outcome: reflexes.Outcome{Rule: "x"}, Tells: []intent.Action{{Op: "emit", Target: "e"}, {Op: "webhook", Target: "https://h"}}}
	for range webhookQueueSize {
		w.enqueue(events.Event{ID: "1"}, told)
	}
	if len(failed.list) > 0 || len(w.queue) != webhookQueueSize {
		t.Errorf("%d wait; %v", len(w.queue), failed.list)
	}
	w.enqueue(events.Event{ID: "2"}, told)
	if len(failed.list) != 1 {
		t.Error("one too many was not told of")
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		w.run(ctx)
	}()
	cancel()
	<-ended // though nothing was delivered
}

func (u *undelivered) add(h webhook, err error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.list[h.url] = err.Error()
}

// receiver is a server that answers by path, and records the requests.
type receiver struct {
	mu  sync.Mutex
	got map[string][]*http.Request
	in  map[string][]string
}

func (r *receiver) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	body, _ := io.ReadAll(req.Body)
	r.mu.Lock()
	defer r.mu.Unlock()
	path := req.URL.Path
	r.got[path], r.in[path] = append(r.got[path], req), append(r.in[path], string(body))
	switch n := len(r.got[path]); {
	case path == "/moved":
		http.Redirect(w, req, "/ok", http.StatusTemporaryRedirect)
	case path == "/bad":
		w.WriteHeader(http.StatusBadRequest)
	case path == "/never", path == "/later" && n < 3:
		w.WriteHeader(http.StatusServiceUnavailable)
	}
}

func (r *receiver) bodies(path string) []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.in[path]
}

func newReceiver() *receiver {
	return &receiver{got: map[string][]*http.Request{}, in: map[string][]string{}}
}
