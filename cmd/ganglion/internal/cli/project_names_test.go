//go:build linux

package cli

import (
	"maps"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// teamStack is a database, a migration, a web app and a scheduled job, for any environment.
const teamStack = `
variable "site" {}
app "db" {
  run {
    command = ["sleep"]
    env     = { PASSWORD_FILE = "${secret.db-password}" }
  }
  secret "db-password" {}
  port "pg" { static = 5432 }
  volume "data" {
    mirror {}
  }
}
app "migrate" {
  once  = true
  after = ["db"]
  run {
    command = ["exit", "0"]
    env     = { URL = "${secret.db-password.value}@${app.db.pg}" }
  }
  secret "db-password" {}
}
app "web" {
  after = ["migrate"]
  run {
    command = ["sleep"]
    env     = { URL = "${secret.db-password.value}@${app.db.pg}", ADMIN_FILE = "${secret.admin}" }
  }
  secret "db-password" {}
  secret "admin" {}
  port "http" {}
  route "site" { name = var.site }
}
app "cleanup" {
  schedule = "*/5 * * * *"
  after    = ["migrate"]
  run { command = ["exit", "0"] }
}
reflex "slow" {
  scope = "copy:web"
  when  = "check.failures > 3"
  act   = [restart("web")]
}
`

// environments runs a test on a mesh in which staging and prod have their secrets. envOf returns a variable of an app's
// latest start.
func environments(t *testing.T, hosts int, test func(t *testing.T, m *virtual.Mesh, envOf func(app, name string) string)) {
	var mu sync.Mutex
	env := map[string]map[string]string{}
	started := func(part string, input any) {
		if spec, ok := input.(workload.Spec); ok && part == "start" {
			mu.Lock()
			defer mu.Unlock()
			env[spec.ID.App] = maps.Clone(spec.Env)
			for _, secret := range spec.Secrets {
				env[spec.ID.App][secret.Env] = string(secret.Value)
			}
		}
	}
	virtual.Run(t, virtual.Config{Hosts: hosts, Seed: 1, Uncounted: true, Fault: started}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		for _, project := range []string{"staging", "prod"} {
			expect(t, m, 0, project+"-db-password v1", "pw-of-"+project, "secret set "+project+"/db-password")
			expect(t, m, 0, project+"-admin v1", "", "secret generate "+project+"/admin")
		}
		test(t, m, func(app, name string) string {
			mu.Lock()
			defer mu.Unlock()
			return env[app][name]
		})
	})
}

func TestOneDirectoryRunsAsTwoEnvironments(t *testing.T) {
	dir := t.TempDir()
	writeFile(t, filepath.Join(dir, "stack.hcl"), teamStack)
	environments(t, 2, func(t *testing.T, m *virtual.Mesh, envOf func(app, name string) string) {
		addresses := map[string]string{}
		for _, project := range []string{"staging", "prod"} {
			flags := " -p " + project + " --var site=" + project + ".virtual.internal " + dir
			expect(t, m, 0, "4 apps, 1 reflex", "", "validate"+flags)
			expect(t, m, 2, "+ app "+project+"-web", "", "plan"+flags)
			expect(t, m, 0, "", "", "apply"+flags)
			expect(t, m, 0, "", "", "plan --prune"+flags)

			password, address, _ := strings.Cut(envOf(project+"-web", "URL"), "@")
			want(t, "the password", password, "pw-of-"+project)
			addresses[project] = address
		}
		if addresses["staging"] == addresses["prod"] {
			t.Errorf("both environments have one database: %v", addresses)
		}

		expect(t, m, 0, "staging-web", "", "status staging/web")
		expect(t, m, 1, "it has prod/cleanup, prod/db, prod/migrate, prod/web", "", "logs prod/nope")
		expect(t, m, 0, "copy:staging-web", "", "reflex show staging/slow")
		expect(t, m, 0, `restart("prod-web")`, "", "show reflex/prod/slow")
		expect(t, m, 0, "", "", "secret rollout prod/admin")

		// A second directory of the project, and references that leave a project.
		tool := func(ref string) string {
			return "app \"tool\" {\n run {\n command = [\"sleep\"]\n env = { DB = \"${" + ref + ".pg}\" }\n }\n}\n"
		}
		expect(t, m, 0, "is ready", tool("app.db"), "apply -p staging -")
		want(t, "the database of the second directory", envOf("staging-tool", "DB"), addresses["staging"])
		expect(t, m, exitUsage, `project pr-12 has no app db; declare it, or name an app outside of the project, as in "prod/db"`, tool("app.db"), "apply -p pr-12 -")
		expect(t, m, 0, "is ready", tool(`app["prod/db"]`), "apply -p pr-12 --set pr-12 -")
		want(t, "the database of another project", envOf("pr-12-tool", "DB"), addresses["prod"])
		expect(t, m, 0, "is ready", tool(`app["staging/db"]`), "apply -")
		want(t, "the database of an app in no project", envOf("tool", "DB"), addresses["staging"])
		expect(t, m, exitUsage, "-p a and --set b differ", tool("app.db"), "validate -p a --set b -")
		expect(t, m, 0, "1 app", tool("app.db"), "validate --set b -")

		expect(t, m, 0, "", "", "secret generate pr/12-key")
		expect(t, m, exitFailed, "it belongs to project pr", "", "secret generate pr-12/key")

		expect(t, m, 0, "secret staging-db-password: kept until", "", "delete staging --yes")
		list, _ := onMesh(t, m, "", "secret", "list")
		for line := range strings.Lines(list.out) {
			if strings.Contains(line, "kept until") != strings.HasPrefix(line, "staging-") {
				t.Errorf("after the deletion of staging: %s", line)
			}
		}
		expect(t, m, 0, "secret staging-admin: deleted", "", "secret delete staging/admin --yes")
		expect(t, m, 0, "reflex/prod-slow: deleted", "", "delete reflex/prod/slow --yes")
	})
}

func TestEnvironmentsShareHostBlocksBackupTargetsAndTheIngress(t *testing.T) {
	files := func(email string) string {
		return `app "web" {
  run { command = ["sleep"] }
}
host "*" { labels = { tier = "a" } }
ingress { email = "` + email + `" }
backup_target "offsite" {
  repository = "/nonexistent/backups"
  password   = "restic"
}
`
	}
	environments(t, 1, func(t *testing.T, m *virtual.Mesh, _ func(app, name string) string) {
		expect(t, m, 0, "", "a password", "secret set restic")
		expect(t, m, 0, "+ backup_target offsite", files("a@example.com"), "apply --detach --prune -p pr-12 -")
		expect(t, m, 0, "+ app prod-web", files("a@example.com"), "apply --detach --prune -p prod -")
		expect(t, m, 0, "~ ingress", files("b@example.com"), "apply --detach --prune -p pr-12 -")
		expect(t, m, 0, "", "", "delete pr-12 --yes")
		for _, name := range []string{"backup_target/offsite", "host/*", "ingress/default"} {
			expect(t, m, 0, "{", "", "show "+name)
		}

		// A confined token may repeat them, but not change them.
		pipeline, path := loginWithGrants(m, "write:pr-*"), filepath.Join(t.TempDir(), "web.hcl")
		expectAs(t, pipeline, 0, "+ app pr-13-web", "apply --detach --prune -p pr-13 "+writeFile(t, path, files("b@example.com")))
		expectAs(t, pipeline, exitFailed, "declare the ingress", "apply --detach -p pr-13 "+writeFile(t, path, files("c@example.com")))
		expectAs(t, pipeline, 0, "pr-13-web: deleted", "delete pr-13 --yes")

		// A project without a prefix owns them. Others may then repeat them, but not change them.
		expect(t, m, 0, "", files("b@example.com"), "apply --detach --set infra -")
		expect(t, m, 0, "", files("b@example.com"), "apply --detach -p prod -")
		expect(t, m, exitFailed, "belongs to project infra", files("c@example.com"), "apply --detach -p prod -")
	})
}

func TestComposeAndProgramsNameAnotherProject(t *testing.T) {
	projectMesh(t, virtual.Config{Hosts: 1, Seed: 1, Uncounted: true}, func(t *testing.T, m *virtual.Mesh) {
		expect(t, m, 0, "", "", "apply --detach "+composeDir(t, "shop", service("db", "")))
		expect(t, m, 0, "", "", "apply --detach "+composeDir(t, "blog", service("db", "x-ganglion: {place: {avoid: [shop/db]}}")))
		expect(t, m, 0, `avoid = ["shop-db"]`, "", "show blog/db")

		// The leader takes only the names of the mesh.
		app := virtual.App("web", 1)
		app.Place.Avoid = []string{"shop/db"}
		if err := m.TryApply(t.Context(), []intent.App{app}); err == nil || !strings.Contains(err.Error(), `resolve "shop/db"`) {
			t.Errorf("an unresolved name: %v", err)
		}
	})
}

func TestBuildAndApplyAGoProgramAsTwoEnvironments(t *testing.T) {
	tiertest.Slow(t, "compiles a program")
	environments(t, 1, func(t *testing.T, m *virtual.Mesh, envOf func(app, name string) string) {
		expect(t, m, 0, "", "", "secret generate smtp")
		for _, project := range []string{"prod", "staging"} {
			expect(t, m, 0, "", "key-of-"+project, "secret set "+project+"/key")
			expect(t, m, 0, "all 2 apps run", "", "apply -p "+project+" testdata/environments")
		}
		prod := envOf("staging-web", "PROD")
		want(t, "the database of prod", envOf("prod-web", "DB"), "key-of-prod@"+prod)
		if got := envOf("staging-web", "DB"); !strings.HasPrefix(got, "key-of-staging@") || strings.HasSuffix(got, prod) {
			t.Errorf("staging has %s, and prod %s", got, prod)
		}
	})
}
