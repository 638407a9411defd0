package cli

import (
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/intent"
)

func TestCertificateCommands(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 3, Seed: 1}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		expect(t, m, 1, "there is none yet", "", "ca")
		web := virtual.App("web", 1)
		web.Ports = map[string]intent.Port{"http": {}}
		web.Routes = []intent.Route{{Name: "web.virtual.internal", TLS: intent.TLSMesh}}
		m.Apply(web)
		virtual.Sleep(time.Minute)
		root := func() string {
			got, _ := onMesh(t, m, "", "ca")
			if got.code != 0 || !strings.HasPrefix(got.out, "-----BEGIN CERTIFICATE-----") || strings.Contains(got.out, "KEY") {
				t.Fatalf("%+v", got)
			}
			return got.out
		}
		first := root()
		expect(t, m, 0, "certificate_issued  name=web.virtual.internal", "", "events --since 1h")
		expect(t, m, 1, "no route with TLS has this name", "", "certificate renew other.virtual.internal")
		expect(t, m, 2, "--keys needs --all", "", "certificate renew web.virtual.internal --keys")

		gone := m.Leader()
		gone.Crash()
		virtual.Sleep(time.Minute)
		if root() != first {
			t.Error("the next leader has another root")
		}
		expect(t, m, 0, "\n  ganglion certificate renew --all --keys\n", "", "remove "+gone.Name+" --yes --force")
		expect(t, m, 0, "new certificates", "", "certificate renew --all --keys")
		if virtual.Sleep(10 * time.Second); root() == first {
			t.Error("the root has stayed")
		}
	})
}
