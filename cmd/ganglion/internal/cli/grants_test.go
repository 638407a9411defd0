package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

func onEmptyMesh(t *testing.T, test func(*testing.T, *virtual.Mesh)) {
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 1, Uncounted: true}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		test(t, m)
	})
}

func loginWithGrants(m *virtual.Mesh, grants string) *wire.Client {
	var req api.TokenRequest
	for typed := range strings.FieldsSeq(grants) {
		level, project, _ := strings.Cut(typed, ":")
		req.Grants = append(req.Grants, topology.Grant{Can: topology.Can(level), Project: project})
	}
	return m.Login(req)
}

// applyOf writes a file with one app, and returns the command that applies it in a project.
func applyOf(t *testing.T, project, app, version, secret string) string {
	text := fmt.Sprintf("app %q {\n run {\n command = [\"sleep\"]\n env = { V = %q }\n }\n update { healthy_for = \"1s\" }\n", app, version)
	if secret != "" {
		text += fmt.Sprintf(" secret %q {}\n", secret)
	}
	path := filepath.Join(t.TempDir(), "app.hcl")
	writeFile(t, path, text+"}\n")
	return "apply --set " + project + " " + path
}

// storedState returns what the commands of operators can change: declarations, secrets, and which apps are stopped.
func storedState(t *testing.T, m *virtual.Mesh) (text string) {
	for _, path := range []string{"/v1/intents", "/v1/sets", "/v1/secrets"} {
		var raw json.RawMessage
		m.Await(time.Minute, path, func(ctx context.Context) error { return m.Get(ctx, path, nil, &raw) })
		text += string(raw)
	}
	for _, p := range m.Up()[0].Kernel().Running() {
		text += fmt.Sprint(p.Spec.ID, p.Since)
	}
	return text
}

// expectDenied runs a command of an operator, and checks that it is refused with a text and changes nothing.
func expectDenied(t *testing.T, m *virtual.Mesh, operator *wire.Client, text, line string) {
	t.Helper()
	before := storedState(t, m)
	got := invocation{agent: operator, limit: time.Hour}.run(t, strings.Fields(line)...)
	if got.code == 0 || !strings.Contains(got.errs, text) {
		t.Errorf("%s: exit %d, want a refusal with %q:\n%s%s", line, got.code, text, got.out, got.errs)
	}
	virtual.Sleep(2 * time.Second)
	if after := storedState(t, m); after != before {
		t.Errorf("%s has changed the mesh from\n%s\nto\n%s", line, before, after)
	}
}

func TestEachGrantAllowsItsLevelOnItsProjects(t *testing.T) {
	levels := map[string]topology.Can{
		"staging": topology.CanWrite, "pr-1": topology.CanWrite, "prod": topology.CanOperate, "mon": topology.CanRead, "staging-eu": "",
	}
	for project, level := range levels {
		t.Run(project, func(t *testing.T) {
			onEmptyMesh(t, func(t *testing.T, m *virtual.Mesh) {
				web, secret := project+"-web", project+"-key"
				expect(t, m, 0, "", "", "secret generate "+secret)
				expect(t, m, 0, "", "", applyOf(t, project, web, "1", secret))
				expect(t, m, 0, "", "", applyOf(t, project, web, "2", secret))
				virtual.Sleep(time.Minute)

				operator := loginWithGrants(m, "write:staging write:pr-* operate:prod read:mon")
				events := invocation{agent: operator, limit: time.Hour}.run(t, "events", "--since", "1h")
				if strings.Contains(events.out, web) != (level != "") {
					t.Errorf("events: %+v", events)
				}

				for _, c := range []struct {
					need topology.Can
					line string
				}{
					{topology.CanRead, "status " + web},
					{topology.CanRead, "logs " + web},
					{topology.CanRead, "history " + web},
					{topology.CanRead, "show " + web},
					{topology.CanRead, strings.Replace(applyOf(t, project, web, "2", secret), "apply", "plan", 1)},
					{topology.CanOperate, "rollback " + project + "/"},
					{topology.CanOperate, "restart " + web},
					{topology.CanOperate, "stop " + project + "/"},
					{topology.CanOperate, "start " + web},
					{topology.CanOperate, "scale " + web + " 2"},
					{topology.CanWrite, applyOf(t, project, web, "3", secret)},
					{topology.CanWrite, applyOf(t, project, project+"-new", "1", secret)},
					{topology.CanWrite, "dismiss " + web},
					{topology.CanWrite, "secret generate --replace " + secret},
					{topology.CanWrite, "secret rollback " + secret},
					{topology.CanWrite, "secret rollout " + secret},
					{topology.CanWrite, "secret generate " + project + "-other"},
					{topology.CanWrite, "secret delete --yes " + project + "-other"},
					{topology.CanWrite, "delete --yes " + project + "/"},
				} {
					if level.Includes(c.need) {
						expectAs(t, operator, 0, "", c.line)
						virtual.Sleep(10 * time.Second)
					} else if level == "" { // the command may not see the app at all
						expectDenied(t, m, operator, "", c.line)
					} else {
						expectDenied(t, m, operator, "write staging, write pr-*, operate prod, read mon", c.line)
					}
				}

				for _, path := range []string{"/v1/exec/", "/v1/one-offs/", "/v1/cp/"} {
					if err := operator.Post(t.Context(), path+web, nil, nil, nil); level != topology.CanWrite && api.CodeOf(err) != api.CodeDenied {
						t.Errorf("POST %s: %v", path, err)
					}
				}
			})
		})
	}
}

// A host of release 0.6 knows only the fields can, apps and set. It takes no apps for the whole mesh.
func TestHostOfLastReleaseTakesGrantsForReadingTheirApps(t *testing.T) {
	onEmptyMesh(t, func(t *testing.T, m *virtual.Mesh) {
		got, _ := onMesh(t, m, "", strings.Fields("token create --role operator --grant write:staging --grant read:pr-* -o json")...)
		var made api.Token
		if err := json.Unmarshal([]byte(got.out), &made); err != nil {
			t.Fatal(err, got)
		}
		expect(t, m, 0, "write staging, read pr-* (confined)", "", "token list -o wide")
		for _, app := range []string{topology.NoApp, "staging-web"} {
			var old struct {
				Can, Set string
				Apps     []string
			}
			m.Await(time.Minute, "the operator", func(ctx context.Context) error { return m.Get(ctx, "/v1/operators/"+made.ID, nil, &old) })
			if old.Can != "read" || old.Set != "" || !slices.Equal(old.Apps, []string{app}) {
				t.Errorf("the host reads %+v", old)
			}
			expect(t, m, 0, "", "", applyOf(t, "staging", "staging-web", "1", ""))
		}

		for _, flags := range []string{
			"staging", "write:", "write:*", "own:staging", "write:a*b", "write:Prod", "read:a --can write", "read:a --set b", "read:a --unconfined",
		} {
			got, _ := onMesh(t, m, "", strings.Fields("token create --role operator --grant "+flags)...)
			if got.code == 0 || !strings.Contains(got.errs, "grant") {
				t.Errorf("--grant %s: %+v", flags, got)
			}
		}
	})
}

func TestWriterGetsNothingOfAProjectWhoseNameOverlaps(t *testing.T) {
	onEmptyMesh(t, func(t *testing.T, m *virtual.Mesh) {
		writer := loginWithGrants(m, "write:staging")
		expectAs(t, writer, 0, "v1", "secret generate staging-admin")
		expectAs(t, writer, 0, "staging-admin", "secret list")

		// The writer sets a secret before the project staging-eu exists.
		expectAs(t, writer, 0, "v1", "secret generate staging-eu-admin")
		expect(t, m, 1, "--accept foreign-secret", "", applyOf(t, "staging-eu", "staging-eu-web", "1", "staging-eu-admin"))
		expect(t, m, 1, "belongs to project staging", "", "secret generate staging-eu/admin")

		expect(t, m, 0, "", "", "secret generate staging-eu/key")
		expect(t, m, 0, "", "", "secret generate staging-lent")
		expect(t, m, 0, "", "", applyOf(t, "tools", "mail", "1", "staging-lent"))
		virtual.Sleep(time.Minute)
		for _, secret := range []string{"staging-eu-key", "staging-lent"} {
			expectDenied(t, m, writer, "may only", "secret generate --replace "+secret)
			expectDenied(t, m, writer, "may only", "secret delete --yes "+secret)
			expectDenied(t, m, writer, "", applyOf(t, "staging", "staging-web", "1", secret))
		}
		expectDenied(t, m, writer, "may only", "secret generate staging-eu-new")
		expectDenied(t, m, writer, "belongs to project staging-eu", applyOf(t, "staging", "staging-eu-db", "1", ""))
		expectAs(t, writer, 0, "", applyOf(t, "staging", "staging-web", "1", "staging-admin"))
	})
}

// checkoutWithDatabase writes a project whose database runs as a user of the hosts, and returns the command that applies it.
// Each checkout has its own directory, times and permissions.
func checkoutWithDatabase(t *testing.T, script, web string, mode os.FileMode) string {
	dir := t.TempDir()
	start := filepath.Join(dir, "postgresql/start.sh")
	if err := errors.Join(os.Mkdir(filepath.Dir(start), 0o755), os.WriteFile(start, []byte(script), mode)); err != nil {
		t.Fatal(err)
	}
	text := `app "prod-db" {
  count = 0
  service = "db"
  run {
    artifact = "./postgresql"
    command = ["/bin/sh", "start.sh"]
    user = "postgres"
  }
  secret "prod-pw" {}
  port "pg" { static = 5432 }
}
`
	if script == "" {
		text = ""
	}
	if web != "" {
		text += fmt.Sprintf(`app "prod-web" {
  service = "web"
  run {
    command = ["sleep"]
    env = { V = %q, DB = "${app.prod-db.pg}" }
  }
  update { healthy_for = "1s" }
  secret "prod-pw" {}
}
`, web)
	}
	writeFile(t, filepath.Join(dir, "apps.hcl"), text)
	return "apply --set prod --prune --yes " + filepath.Join(dir, "apps.hcl")
}

func TestConfinedTokenAppliesAProjectWhosePrivilegedAppsAreUnchanged(t *testing.T) {
	for name, req := range map[string]api.TokenRequest{
		"grant": {Grants: []topology.Grant{{Can: topology.CanWrite, Project: "prod"}}},
		"set":   {Can: topology.CanWrite, Set: "prod"},
	} {
		t.Run(name, func(t *testing.T) {
			onEmptyMesh(t, func(t *testing.T, m *virtual.Mesh) {
				expect(t, m, 0, "", "", "mesh set confined_reach=own")
				expect(t, m, 0, "", "", "secret generate prod-pw")
				expect(t, m, 0, "", "", checkoutWithDatabase(t, "old", "", 0o644))
				expect(t, m, 0, "", "", checkoutWithDatabase(t, "new", "", 0o644))
				pipeline := m.Login(req)
				expectDenied(t, m, pipeline, "may only", "rollback prod/")
				expectDenied(t, m, loginWithGrants(m, "read:prod write:staging"), "(confined); ask for", checkoutWithDatabase(t, "new", "1", 0o644))

				expectAs(t, pipeline, 0, "prod-web", checkoutWithDatabase(t, "new", "1", 0o664))
				expectAs(t, pipeline, 0, "prod-web", checkoutWithDatabase(t, "new", "2", 0o600))
				expectAs(t, pipeline, 0, "prod-web", "rollback prod/")
				expectAs(t, pipeline, 0, "prod-db", "status prod-db")
				expectAs(t, pipeline, 0, "", "logs prod-db")
				virtual.Sleep(time.Minute)

				for _, line := range []string{
					checkoutWithDatabase(t, "other", "3", 0o644), checkoutWithDatabase(t, "old", "3", 0o644), checkoutWithDatabase(t, "", "3", 0o644),
					"secret generate --replace prod-pw", "rollback prod-db", "scale prod-db 1", "delete --yes prod-db", "delete --yes prod/",
				} {
					expectDenied(t, m, pipeline, "confined", line)
				}

				// A value that waits for the next apply changes the database too.
				expect(t, m, 0, "", "", "secret generate --replace --no-rollout prod-pw")
				expectDenied(t, m, pipeline, "change app prod-db", checkoutWithDatabase(t, "new", "3", 0o644))
			})
		})
	}
}

func TestValuesThatAnApplyBringsFollowTheGrants(t *testing.T) {
	onOneHost(t, func(t *testing.T, m *virtual.Mesh) {
		const apply, privileged = "apply --accept secret-change ", "cap_add: [SYS_ADMIN]"
		writer, onCall := loginWithGrants(m, "write:shop"), loginWithGrants(m, "operate:shop")
		expectAs(t, writer, 0, "", apply+shopWithPassword(t, "PASSWORD=first", ""))
		expectAs(t, writer, 0, "", apply+shopWithPassword(t, "PASSWORD=second", ""))
		virtual.Sleep(time.Minute)
		expectDenied(t, m, onCall, "may only operate shop", "secret rollback shop-password")
		batch := api.BatchRequest{Operations: []api.Operation{{Action: api.BatchRollbackSecret, Target: "shop-password"}}}
		if err := onCall.Post(t.Context(), "/v1/batch", nil, batch, nil); api.CodeOf(err) != api.CodeDenied {
			t.Errorf("a batch rolls back the secret: %v", err)
		}
		expectAs(t, onCall, 0, "", "rollback shop/ --accept secret-change")
		wantPassword(t, m, "first", "shop-db", "shop-web")

		expect(t, m, 0, "", "", apply+shopWithPassword(t, "PASSWORD=first", privileged))
		virtual.Sleep(time.Minute)
		expectAs(t, writer, 0, "nothing to change", apply+shopWithPassword(t, "PASSWORD=first", privileged))
		expectDenied(t, m, writer, "shop-web uses it", apply+shopWithPassword(t, "PASSWORD=third", privileged))
	})
}

func TestOneTokenMakesAndDeletesAPreviewForEachBranch(t *testing.T) {
	onEmptyMesh(t, func(t *testing.T, m *virtual.Mesh) {
		expect(t, m, 0, "", "", applyOf(t, "shop", "shop-web", "1", ""))
		pipeline := loginWithGrants(m, "write:shop-pr-*")
		for _, project := range []string{"shop-pr-fix", "shop-pr-fix-login"} {
			apply := strings.Replace(applyOf(t, project, "web", "1", "admin"), "--set", "-p", 1)
			expectAs(t, pipeline, 0, project+"-admin", "secret generate "+project+"/admin")
			expectAs(t, pipeline, 0, project+"-web", apply)
			expectAs(t, pipeline, 0, "", "logs "+project+"/web")
		}
		expectAs(t, pipeline, 0, " shop-pr-fix-login\n", "secret list")
		expectAs(t, pipeline, 0, "shop-pr-fix-web", "delete --yes shop-pr-fix")
		wantApps(t, m, "shop-pr-fix-login/shop-pr-fix-login-web shop/shop-web")
		expectDenied(t, m, pipeline, "may only", "secret generate shop/admin")
	})
}

func TestConfinedTokenDoesNotRerunAPrivilegedJobThatHasFailed(t *testing.T) {
	onEmptyMesh(t, func(t *testing.T, m *virtual.Mesh) {
		path := filepath.Join(t.TempDir(), "job.hcl")
		writeFile(t, path, "app \"migrate\" {\n once = true\n run {\n command = [\"exit\", \"1\"]\n user = \"postgres\"\n }\n restart { limit = 0 }\n}\n")
		expect(t, m, exitFailed, "has failed", "", "apply -p prod "+path)
		expectDenied(t, m, loginWithGrants(m, "write:prod"), "change app prod-migrate", "apply -p prod "+path)
	})
}

func TestWriterGetsNoSecretOfANeighbourThatIsNewOrDeleted(t *testing.T) {
	onEmptyMesh(t, func(t *testing.T, m *virtual.Mesh) {
		writer := loginWithGrants(m, "write:staging")
		expect(t, m, 0, "", "", "secret generate staging-eu-admin")
		expectDenied(t, m, writer, "may only", "secret generate --replace staging-eu/admin")

		expect(t, m, 0, "", "", strings.Replace(applyOf(t, "staging-eu", "web", "1", "admin"), "--set", "-p", 1))
		expect(t, m, 0, "", "", "delete --yes staging-eu")
		virtual.Sleep(time.Minute)
		expectDenied(t, m, writer, "may only", "secret delete --yes staging-eu-admin")
	})
}
