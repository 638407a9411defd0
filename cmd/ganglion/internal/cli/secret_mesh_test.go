package cli

import (
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/intent"
)

func TestValuesOfSecrets(t *testing.T) {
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
