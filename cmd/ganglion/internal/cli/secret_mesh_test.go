package cli

import (
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/intent"
)

func TestAppRestartsOnlyForANewSecretValue(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 1, Surge: 1}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		loaded := func(name string) string {
			s := m.History().Running("db")[0]
			return m.Host(s.Host).Kernel().Secret(s.Copy, name).Loaded
		}
		db := virtual.App("db", 1)
		db.Update.HealthyFor, db.Secrets = intent.Second, map[string]intent.Secret{"pw": {}, "cert": {}, "key": {}}
		expect(t, m, 0, "v1", "", "secret generate pw")
		expect(t, m, 0, "v1", "cert-1", "secret set cert")
		expect(t, m, 0, "v1", "key-1", "secret set key")
		m.Apply(db)
		expect(t, m, 0, "ready", declared(t, db, "1"), "apply -")

		first := loaded("pw")
		expect(t, m, 0, "v2 is rolled out", "", "secret generate pw")
		expect(t, m, 0, "v3 is rolled out", "", "secret generate pw")
		expect(t, m, 0, "v1 v2", "", "secret list")
		expect(t, m, 1, "v9 is not kept", "", "secret rollback pw --to 9")
		expect(t, m, 0, "v1 is rolled out", "", "secret rollback pw --to v1")
		if got := loaded("pw"); got != first {
			t.Errorf("db has %q, and had %q", got, first)
		}

		starts := len(m.History().Spans)
		expect(t, m, 0, "stays at v1", "cert-1", "secret set cert")
		expect(t, m, 0, "nothing to change", "", "secret rollout cert key")
		expect(t, m, 0, "v2", "cert-2", "secret set cert --no-rollout")
		expect(t, m, 0, "v2", "key-2", "secret set key --no-rollout")
		expect(t, m, 1, "no such secret", "", "secret rollout cert kye")
		if len(m.History().Spans) != starts {
			t.Error("db has restarted without a new value")
		}
		expect(t, m, 0, "key v1 → v2", "", "secret rollout cert key")
		if got := loaded("cert") + loaded("key"); got != "cert-2key-2" {
			t.Errorf("db has %s", got)
		}
	})
}

func TestReplacingAGeneratedSecretAsks(t *testing.T) {
	generated := api.Secret{Name: "pw", Version: 1, Generated: true, UsedBy: []api.SecretUse{{App: "db", Version: 1}}}
	unused, typed := generated, generated
	unused.UsedBy, typed.Generated = nil, false
	for name, c := range map[string]struct {
		secret                  api.Secret
		line, answer            string
		terminal, asks, changes bool
	}{
		"yes":        {generated, "generate pw", "y\n", true, true, true},
		"no":         {generated, "generate pw", "\n", true, true, false},
		"no to set":  {generated, "set pw", "n\n", true, true, false},
		"--yes":      {generated, "generate pw --yes", "", true, false, true},
		"if missing": {generated, "generate pw --if-missing", "", true, false, true},
		"unused":     {unused, "generate pw", "", true, false, true},
		"typed":      {typed, "generate pw", "", true, false, true},
		"script":     {generated, "generate pw", "", false, false, true}, // the former value is kept
		"script set": {generated, "set pw", "hunter2", false, false, true},
	} {
		f := newFakeAgent(t)
		f.answer("GET /v1/secrets", []api.Secret{c.secret})
		f.answer("POST /v1/secrets/pw", api.SetSecretResponse{})
		got := invocation{env: map[string]string{"GANGLION_ADDR": f.addr}, stdin: c.answer, asks: c.terminal}.run(t, strings.Fields("secret "+c.line)...)
		asked, changed := strings.Contains(got.errs, "pw was generated and is used by db"), f.count("/v1/secrets/pw") == 1
		if asked != c.asks || changed != c.changes || (got.code == 0) != c.changes {
			t.Errorf("%s: changed %t: %+v", name, changed, got)
		}
	}
}

func TestHostRemovalDoesNotSuggestRotatingADatabasePassword(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 2, Seed: 1}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		db, web := filesApp("/srv/a"), virtual.App("web", 2)
		db.Count, db.Secrets, web.Secrets = new(2), map[string]intent.Secret{"pw": {}}, map[string]intent.Secret{"pw": {}, "session": {}}
		expect(t, m, 0, "v1", "", "secret generate pw")
		expect(t, m, 0, "v1", "", "secret generate session")
		m.Apply(db, web)
		m.AwaitReady(time.Minute, "db", 2)
		m.AwaitReady(time.Minute, "web", 2)
		m.Host("h2").Crash()
		virtual.Sleep(time.Minute)
		got, _ := onMesh(t, m, "", "remove", "h2", "--yes", "--force")
		if !strings.Contains(got.out, "ganglion secret generate session\n") || strings.Contains(got.out, "generate pw") ||
			!strings.Contains(got.out, "first set a new value inside db, ") {
			t.Errorf("%+v", got)
		}
	})
}
