package watch

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/internal/lib/hidden"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

func TestAQuietMeshIsNotAskedForRulesOrReleases(t *testing.T) {
	watching(t, 3, func(a *agent) {
		a.change(func() { a.apps[0].Set, a.apps[0].Release.Number, a.cursor = "shop", 1, 1 })
		_, asked := a.after(time.Minute)
		if asked["/v1/reflexes"]+asked["/v1/reflexes/hosts"]+asked["/v1/sets/shop/releases"]+asked["/v1/events"] > 0 {
			t.Errorf("in a quiet minute: %v", asked)
		}
		a.mu.Lock()
		defer a.mu.Unlock()
		if len(a.shown.Projects) != 1 {
			t.Errorf("the projects are %+v", a.shown.Projects)
		}
	})
}

// agentOf06 has the route of release 0.6 that is nearest to GET /v1/reflexes/hosts.
type agentOf06 struct{}

func (agentOf06) RoundTrip(r *http.Request) (*http.Response, error) {
	mux, w := http.NewServeMux(), httptest.NewRecorder()
	mux.HandleFunc("DELETE /v1/reflexes/{name}", func(http.ResponseWriter, *http.Request) {})
	mux.ServeHTTP(w, r)
	return w.Result(), nil
}

func TestAnOpenedRuleAdvisesToUpgradeAnOlderAgent(t *testing.T) {
	_, err := RuleStates(t.Context(), client.New(hidden.With(client.Config{}, wire.New("http://agent", agentOf06{}, "here"))), "leak")
	if err = PlainError(err); api.CodeOf(err) != api.CodeNotFound || !strings.Contains(err.Error(), "upgrade it") {
		t.Errorf("got %v", err)
	}
}
