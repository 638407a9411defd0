package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/intent"
)

func TestApplyIsRefusedUntilItsRiskIsAccepted(t *testing.T) {
	db := service("db", `environment: {DB_PASSWORD: "${PW}", ENCRYPTION_SEED: "${SEED}", MODE: "${MODE:-a}"}, volumes: [data:/data]`)
	project := func(services, env string) string { return composeDir(t, "shop", services+dataVolume, ".env", env) }
	first := project(db+service("web", ""), "PW=sesame\nSEED=abc")

	for kind, risky := range map[string]string{
		"secret-change":  project(db+service("web", ""), "PW=other\nSEED=abc"),
		"unset-variable": project(db+service("web", ""), "PW=sesame"),
		"other-project":  project(db+service("cache", "")+service("tool", ""), "PW=sesame\nSEED=abc"),
	} {
		t.Run(kind, func(t *testing.T) {
			projectMesh(t, virtual.Config{Hosts: 1, Seed: 1, Surge: 1}, func(t *testing.T, m *virtual.Mesh) {
				for range 2 {
					if got, _ := onMesh(t, m, "", "apply", first); got.code != 0 || strings.Contains(got.errs, "warning") {
						t.Fatalf("ordinary apply: %+v", got)
					}
				}

				flag := "--accept " + kind
				expect(t, m, 1, "otherwise apply needs "+flag, "", "plan "+risky)
				expect(t, m, 2, "", "", "plan "+flag+" "+risky)
				for _, other := range []string{"", "--yes ", "--accept all ", "--accept shorter-keep "} {
					expect(t, m, 1, "nothing was changed; to go on anyway, say "+flag, "", "apply "+other+risky)
				}
				expect(t, m, 0, "nothing to change", "", "plan "+first)
				expect(t, m, 0, "ready", "", "apply "+flag+" "+risky)
				expect(t, m, 0, "nothing to change", "", "apply "+risky)
			})
		})
	}
}

func TestDeletedProjectStartsEmptyOnlyOnRequest(t *testing.T) {
	shop := composeDir(t, "shop", service("db", `volumes: [data:/data]`)+dataVolume)
	projectMesh(t, virtual.Config{Hosts: 1, Seed: 1, Surge: 1}, func(t *testing.T, m *virtual.Mesh) {
		expect(t, m, 0, "ready", "", "apply "+shop)
		rows := filepath.Join(m.Host("h1").CopyDir("shop-db/0"), "volumes", "data", "rows")
		expect(t, m, 0, "", "", "cp "+seedDir(t)+" shop/db:data/rows")
		expect(t, m, 0, "", "", "delete shop --yes")

		expect(t, m, 1, "apply --kept-data starts it from that data", "", "apply "+shop)
		got := invocation{agent: m.Up()[0].Client, asks: true, stdin: "y\n"}.run(t, "apply", shop)
		if _, err := os.Stat(rows); got.code != 0 || !strings.Contains(got.errs, "Start from that kept data? [y/N]") || err != nil {
			t.Fatalf("apply at a terminal: %+v; the earlier rows: %v", got, err)
		}

		expect(t, m, 0, "", "", "delete shop --yes")
		expect(t, m, 0, "ready", "", "apply --accept empty-start "+shop)
		if _, err := os.Stat(rows); err == nil {
			t.Error("the accepted empty start has the earlier rows")
		}
	})
}

func TestAppThatIsDeclaredAgainWhileItStopsDoesNotStartEmpty(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 1, Uncounted: true}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		db := virtual.App("db", 1)
		db.Run.Command, db.Stop.Grace, db.Volumes = []string{"stubborn"}, 20*intent.Second, map[string]intent.Volume{"data": {}}
		expect(t, m, 0, "is ready", declared(t, db, "1"), "apply -")
		expect(t, m, 0, "", "", "cp "+seedDir(t)+" db:data/rows")

		expect(t, m, 0, "", "", "delete db --yes --detach")
		expect(t, m, 1, "h1 has not yet stopped the deleted copy", declared(t, db, "1"), "apply - --kept-data")
		for range 60 {
			expect(t, m, 1, "say --accept empty-start", declared(t, db, "1"), "apply -")
			virtual.Sleep(500 * time.Millisecond)
		}
		expect(t, m, 0, "db/0 has its kept data", declared(t, db, "1"), "apply - --kept-data")
		if _, err := os.Stat(filepath.Join(m.Host("h1").CopyDir("db/0"), "state", "rows")); err != nil {
			t.Error(err)
		}
	})
}

func TestReturnToTheVersionThatWasRolledBackAsksNothingAgain(t *testing.T) {
	shop := func(env string) string {
		return composeDir(t, "shop", service("db", `environment: {DB_PASSWORD: "${PW}", MODE: "${MODE}"}, volumes: [data:/data]`)+dataVolume, ".env", env)
	}
	projectMesh(t, virtual.Config{Hosts: 1, Seed: 1, Surge: 1}, func(t *testing.T, m *virtual.Mesh) {
		expect(t, m, 0, "ready", "", "apply "+shop("PW=sesame\nMODE=a"))
		expect(t, m, 0, "ready", "", "apply --accept secret-change "+shop("PW=other\nMODE=b"))
		second := m.History().Running("shop-db")[0].Version

		expect(t, m, 1, "say --accept secret-change", "", "rollback shop/")
		expect(t, m, 0, "", "", "rollback shop/ --accept secret-change")
		expect(t, m, 0, "", "", "rollback shop-db --to "+second)
	})
}
