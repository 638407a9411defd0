package cli

import (
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/virtual"
)

func onOneHost(t *testing.T, test func(*testing.T, *virtual.Mesh)) {
	projectMesh(t, virtual.Config{Hosts: 1, Seed: 6, Uncounted: true}, test)
}

// sayNo runs a command at a terminal, and answers its question with no.
func sayNo(t *testing.T, m *virtual.Mesh, args ...string) (code int, output string) {
	var out strings.Builder
	c := &cli{
		in: strings.NewReader("n\n"), out: &out, errs: &out, interactive: true,
		agent: m.Up()[0].Client, env: func(string) (string, bool) { return "", false },
	}
	code = c.run(t.Context(), args)
	return code, out.String()
}

func TestApplyAsksBeforeChangingADatabasePassword(t *testing.T) {
	onOneHost(t, func(t *testing.T, m *virtual.Mesh) {
		shop := func(password string) string {
			return composeDir(t, "shop", service("db", `environment: {PASSWORD: "${PASSWORD}"}, volumes: [data:/data]`)+dataVolume, ".env", "PASSWORD="+password)
		}
		expect(t, m, 0, "", "", "apply "+shop("first"))

		for _, password := range []string{"second", ""} {
			if code, out := sayNo(t, m, "apply", shop(password)); code == 0 || !strings.Contains(out, "the data of shop-db may depend on") {
				t.Errorf("PASSWORD=%s: exit %d:\n%s", password, code, out)
			}
			expect(t, m, 0, "nothing to change", "", "apply "+shop("first"))
		}
	})
}

// The env file of db has a variable with the name of one that web reads from .env.
func TestUnsetVariableDoesNotUseAnotherServicesSecret(t *testing.T) {
	db, web := service("db", "env_file: db.env"), service("web", `environment: {PASSWORD: "${PASSWORD:-}"}`)
	for name, c := range map[string]struct{ services, env string }{
		"it was never set":        {db + web, ""},
		"it had the same value":   {db + web, "PASSWORD=of-db"},
		"db has the plain name":   {db + web, "PASSWORD=of-web"},
		"web has the plain name":  {web + db, "PASSWORD=of-web"},
		"two services had it set": {db + web + strings.Replace(web, "web", "tool", 1), "PASSWORD=of-web"},
	} {
		t.Run(name, func(t *testing.T) {
			onOneHost(t, func(t *testing.T, m *virtual.Mesh) {
				expect(t, m, 0, "", "", "apply "+composeDir(t, "shop", c.services, "db.env", "PASSWORD=of-db", ".env", c.env))
				expect(t, m, 0, "nothing to change", "", "apply "+composeDir(t, "shop", c.services, "db.env", "PASSWORD=of-db"))
			})
		})
	}
}

func TestUnsetVariableIsRefusedInNonSecretFields(t *testing.T) {
	onOneHost(t, func(t *testing.T, m *virtual.Mesh) {
		web := service("web", `environment: {TOKEN: "${TOKEN}"}, working_dir: "/srv/${TOKEN}"`)
		expect(t, m, 0, "", "", "apply "+composeDir(t, "shop", web, ".env", "TOKEN=first"))
		expect(t, m, exitUsage, "set it in .env", "", "apply "+composeDir(t, "shop", web))
	})
}
