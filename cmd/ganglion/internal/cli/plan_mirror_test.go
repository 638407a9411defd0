package cli

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/intent"
)

func TestHostLossPreviewSaysThatASingletonWouldStartFromItsMirror(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 3, Seed: 1}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		db := virtual.App("db", 1)
		db.Count, db.Singleton = nil, true
		db.Volumes = map[string]intent.Volume{"data": {Mirror: &intent.Mirror{Every: 5 * intent.Second}, OnLoss: intent.OnLossMirror}}
		m.Apply(db)
		m.AwaitReady(time.Minute, "db", 1)
		home := m.History().Running("db")[0].Host
		if err := os.MkdirAll(filepath.Join(m.Host(home).CopyDir("db/0"), "state"), 0o755); err != nil { // the virtual driver makes none
			t.Fatal(err)
		}
		awaitOutput(t, m, "db/0: mirror: on h", "why db")
		lose := "plan --lose " + home
		expect(t, m, 2, "of writes. It would start by itself on h", "", lose)
		expect(t, m, 2, "10m0s, then from its mirror", "", lose)
	})
}
