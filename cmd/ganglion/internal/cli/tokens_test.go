package cli

import (
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

func TestTokenCommands(t *testing.T) {
	f := newFakeAgent(t)
	end := time.Now().Add(time.Hour)
	f.answers("POST /v1/tokens", api.Token{Token: "mesh1.t", Role: "agent"}, api.Token{Token: "mesh1.t", Role: "agent", Expires: &end})
	f.answer("GET /v1/tokens", []api.TokenInfo{
		{ID: "old", Role: "agent", State: api.TokenValid},
		{ID: "ops", Role: "operator", State: api.TokenValid, Expires: &end, Uses: 1, Name: "ann", Can: "write", Apps: []string{"web"}},
	})
	for _, c := range []struct{ args, out, errs string }{
		{"token create", "mesh1.t\n", "never expires"},
		{"token create", "mesh1.t\n", "expires at"},
		{"token list", "never", "Tokens that never expire: 1."},
		{"token list", "write web", ""},
	} {
		if got := f.run(strings.Fields(c.args)...); got.code != 0 || !strings.Contains(got.out, c.out) || !strings.Contains(got.errs, c.errs) {
			t.Errorf("%s: %+v", c.args, got)
		}
	}
}
