package agent

import (
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// TestReflexCallsAWebhook: the event of a firing reaches a server on the host. A failed delivery
// emits an event.
func TestReflexCallsAWebhook(t *testing.T) {
	got := make(chan []byte, 16)
	routes := http.NewServeMux()
	routes.Handle("/moved", http.RedirectHandler("/ok", http.StatusTemporaryRedirect))
	routes.HandleFunc("/ok", func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		got <- body
	})
	server := httptest.NewServer(routes)
	defer server.Close()
	h := startHost(t, "h1", nil)
	h.init(t)
	rule := func(name, path string) intent.Reflex {
		return intent.Reflex{Name: name, When: "host.load.per_core >= 0.0 && host.cpu.count < 4096", Cooldown: intent.Hour, Limit: "1/1h", Act: []intent.Action{
			{Op: "emit", Target: "said", Args: map[string]string{"severity": "warning"}}, {Op: "webhook", Target: server.URL + path},
		}}
	}
	h.declare(t, rule("calls", "/ok"), rule("strays", "/moved"))
	h.fired(t, "calls")
	waittest.For(t, "the event, and the failure", func() error {
		if len(got) == 0 {
			return errors.New("nothing came")
		}
		for _, e := range h.told(t, "reflex.strays.*.suppressed") {
			if strings.Contains(string(e.Data), "not delivered: it answers with a redirect") {
				return nil
			}
		}
		return errors.New(texts(h.told(t, "reflex.>")))
	})
	for _, e := range h.told(t, "reflex.>") {
		if rule := strings.Split(e.Subject, "/")[1]; e.Chain != rule {
			t.Errorf("%s of %s has the chain %q: it could answer itself", e.Type, rule, e.Chain)
		}
	}
	fired := h.told(t, "reflex.calls.*.fired")[0]
	var came events.Event
	if err := json.Unmarshal(<-got, &came); err != nil || came.ID != fired.ID ||
		came.Type != "dev.ganglion.reflex.fired" || string(came.Data) != string(fired.Data) {
		t.Errorf("came: %+v, %v; fired: %+v", came, err, fired)
	}
	if n := 1 + len(got); n != 1 {
		t.Errorf("%d came: a redirect was followed", n)
	}
	for want, target := range map[string]string{
		"http is for the host itself": "http://example.org/x", "is not an address": "example.org/x", "a user or a password": "https://a:b@example.org/",
		"has a fragment": "https://example.org/#x", "is not over https": "ftp://127.0.0.1/x",
	} {
		r := intent.Reflex{Name: "x", When: "host.load.per_core > 99.0", Act: []intent.Action{{Op: "webhook", Target: target}}}
		err := h.Post(t.Context(), "/v1/apply", nil, api.ApplyRequest{Intents: intent.Intents{Reflexes: []intent.Reflex{r}}}, nil)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v: %v, want %s", target, err, want)
		}
	}
}
