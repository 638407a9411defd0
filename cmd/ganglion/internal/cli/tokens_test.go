package cli

import (
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/trust"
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
		{"token list", "write web (unconfined)", ""},
	} {
		if got := f.run(strings.Fields(c.args)...); got.code != 0 || !strings.Contains(got.out, c.out) || !strings.Contains(got.errs, c.errs) {
			t.Errorf("%s: %+v", c.args, got)
		}
	}
}

func TestTokenForSomeAppsIsConfinedUnlessItsMakerSaysOtherwise(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 1, Uncounted: true}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		for flags, rights := range map[string]string{
			"--can write --app web":                  "write web (confined)",
			"--can write --set shop":                 "write set shop (confined)",
			"--can write --app db --confined":        "write db (confined)",
			"--can write --app cron --unconfined":    "write cron (unconfined)",
			"--can write --app ftp --confined=false": "write ftp (unconfined)",
			"--can write":                            "write the whole mesh",
			"--can read --app web":                   "read web",
		} {
			got, _ := onMesh(t, m, "", strings.Fields("token create --role operator "+flags)...)
			if _, err := trust.ParseToken(strings.TrimSuffix(got.out, "\n")); err != nil || !strings.Contains(got.errs, "may "+rights+".") {
				t.Errorf("%s: %v: %+v", flags, err, got)
			}
			expect(t, m, 0, rights, "", "token list -o wide")
		}
		for _, flags := range []string{"--can write", "--can read --app web", "--can write --app web --confined"} {
			expect(t, m, exitUsage, "--unconfined needs", "", "token create --role operator --unconfined "+flags)
		}

		// A request over HTTP, or of a command of release 0.6, has neither field.
		root := virtual.App("web", 1)
		root.Run.User = "root"
		apply := api.ApplyRequest{Intents: intent.Intents{Apps: []intent.App{root}}}
		request := api.TokenRequest{Can: topology.CanWrite, Apps: []string{"web"}}
		if err := m.Login(request).Post(t.Context(), "/v1/apply", nil, apply, nil); api.CodeOf(err) != api.CodeDenied {
			t.Errorf("a default token declares an app of root: %v", err)
		}
		request.Unconfined = true
		if err := m.Login(request).Post(t.Context(), "/v1/apply", nil, apply, nil); err != nil {
			t.Errorf("an unconfined token declares an app of root: %v", err)
		}
	})
}
