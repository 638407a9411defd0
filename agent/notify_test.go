package agent

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/hidden"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

func TestFailingAppIsReportedToAWebhook(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	var got []string
	hook := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if _, password, _ := r.BasicAuth(); password != "hunter2" {
			http.Error(w, "no access to "+r.URL.Path, http.StatusForbidden)
			return
		}
		mu.Lock()
		defer mu.Unlock()
		got = append(got, string(body))
	}))
	defer hook.Close()
	await := func(want ...string) {
		t.Helper()
		waittest.For(t, "the webhook gets its messages", func() error {
			mu.Lock()
			defer mu.Unlock()
			if !slices.EqualFunc(got, want, strings.Contains) {
				return fmt.Errorf("got %q, want %q", got, want)
			}
			return nil
		})
	}
	h, c := targetHost(t, hook.URL+"/private")
	notify := intent.Intents{Notifies: []intent.Notify{{Name: "ops", URLSecret: "pw", After: intent.Second}}}
	in, broken := notify, sleeper("web", 1)
	broken.Run.Command = []string{"/no/such/program"}
	in.Apps = []intent.App{broken}
	if err := h.Post(t.Context(), "/v1/apply", nil, api.ApplyRequest{Intents: in}, nil); err != nil {
		t.Fatal(err)
	}
	if err := c.TestNotify(t.Context(), "ops"); err == nil || !strings.HasSuffix(err.Error(), "it answers 403 Forbidden; check the address") {
		t.Errorf("test without the password: %v", err)
	}
	waittest.For(t, "the failure shows", func() error {
		if m, err := c.Mesh(t.Context()); err != nil || !strings.Contains(m.Notifies[0].Failure, "403") {
			return fmt.Errorf("%+v, %v", m.Notifies, err)
		}
		return nil
	})

	ann := client.New(hidden.With(client.Config{}, h.login(t, operatorToken("ann", topology.CanWrite, "web")).at(t, h)))
	m, err := ann.Mesh(t.Context())
	if all, _ := ann.Declared(t.Context(), client.Selection{}); err != nil || len(m.Notifies)+len(all.Notifies) > 0 || len(all.Apps) != 1 {
		t.Errorf("the operator of web sees %+v and %+v, %v", m.Notifies, all, err)
	}
	_, shown := ann.Declared(t.Context(), client.Selection{Name: "notify/ops"})
	applied := h.login(t, operatorToken("bob", topology.CanWrite, "web")).at(t, h).Post(t.Context(), "/v1/apply", nil, api.ApplyRequest{Intents: notify}, nil)
	for i, err := range []error{shown, applied, ann.TestNotify(t.Context(), "ops"), ann.DeleteNotify(t.Context(), "ops")} {
		if api.CodeOf(err) != api.CodeDenied {
			t.Errorf("request %d of the operator of web: %v", i, err)
		}
	}

	setPassword(t, c, strings.Replace(hook.URL, "//", "//me:hunter2@", 1)+"/private")
	await("/no/such/program")
	if _, err := c.Delete(t.Context(), "web"); err != nil {
		t.Fatal(err)
	}
	await("CRITICAL in test: ", "RESOLVED in test after ")
	if err := c.TestNotify(t.Context(), "ops"); err != nil {
		t.Error(err)
	}
	await("CRITICAL", "RESOLVED", "TEST in test: ")
}
