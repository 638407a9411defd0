package cli

import (
	"strings"
	"testing"
	"time"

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
		expect(t, m, 0, "stays at v1", "", "secret generate pw --yes")
		expect(t, m, 0, "v2 is rolled out", "", "secret generate pw --replace")
		expect(t, m, 0, "v3 is rolled out", "", "secret generate pw --replace")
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

func TestGeneratedSecretInUseIsReplacedOnlyOnRequest(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 1, Surge: 1}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		db := virtual.App("db", 1)
		db.Update.HealthyFor, db.Secrets = intent.Second, map[string]intent.Secret{"pw": {}}
		expect(t, m, 0, "v1", "", "secret generate unused")
		expect(t, m, 0, "v2", "typed", "secret set unused")
		expect(t, m, 0, "v1", "", "secret generate pw")
		m.Apply(db)

		expect(t, m, 1, "say --accept generated-secret", "typed", "secret set pw")
		expect(t, m, 2, "no risk of that kind", "typed", "secret set pw --accept generated")
		expect(t, m, 0, "v2 is rolled out", "typed", "secret set pw --accept generated-secret")
		expect(t, m, 0, "v3 is rolled out", "again", "secret set pw")
		expect(t, m, 0, "v4 is rolled out", "", "secret generate pw --replace")
		expect(t, m, 0, "v5 is rolled out", "typed anew", "secret set pw --yes")
	})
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
		if !strings.Contains(got.out, "ganglion secret generate session --replace\n") || strings.Contains(got.out, "generate pw") ||
			!strings.Contains(got.out, "first set a new value inside db, ") {
			t.Errorf("%+v", got)
		}
	})
}
