package cli

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// shopRelease declares a web app, a scheduled job and a migration, which changes with each tenth release.
func shopRelease(t *testing.T, n int, works bool) string {
	web, report, migrate := virtual.App("shop-web", 1), virtual.App("shop-report", 1), virtual.App("shop-migrate", 1)
	web.Run.Env, report.Run.Env = map[string]string{"V": fmt.Sprint(n)}, map[string]string{"V": fmt.Sprint(n)}
	web.Update.HealthyFor, migrate.Run.Env = intent.Second, map[string]string{"V": fmt.Sprint(n / 10)}
	report.Count, report.Schedule, report.Run.Command = nil, "@yearly", []string{"exit", "0"}
	migrate.Count, migrate.Once, migrate.Run.Command = nil, true, []string{"exit", "0"}
	if !works {
		web.Run.Command = []string{"exit", "1"}
	}
	return mustJSON(t, intent.Intents{Apps: []intent.App{web, report, migrate}})
}

func TestProjectReturnsToTheThirdOfThirtyReleases(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 3, Seed: 1, Uncounted: true}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		m.AwaitVoters(time.Minute, 3)
		for n := 1; n <= 30; n++ {
			code := map[int]int{12: 1, 29: 1}[n]
			expect(t, m, code, fmt.Sprintf("this is release %d of shop", n), shopRelease(t, n, code == 0), fmt.Sprint("apply - --set shop --note commit-", n))
			if n == 15 {
				leader := m.Leader()
				leader.Crash()
				virtual.Sleep(15 * time.Second)
				leader.Start()
				virtual.Sleep(time.Minute)
			}
		}
		expect(t, m, 0, "nothing to change", shopRelease(t, 30, true), "apply - --set shop")
		expect(t, m, 0, "release 30 of shop: done (commit-30)", "", "status shop")
		expect(t, m, 0, "commit-12 (shop-web: ", "", "history shop -o wide")
		expect(t, m, exitChanges, `"3" -> "7"`, "", "diff shop 3 7")
		expect(t, m, 1, "it is not kept", "", "rollback shop --to 31")

		list, err := clientOf(m).Releases(t.Context(), "shop")
		if err != nil || len(list) != 30 {
			t.Fatalf("%d releases: %v", len(list), err)
		}
		for _, r := range list {
			if bad := r.Number == 12 || r.Number == 29; bad != (r.Outcome == topology.ReleaseFailed) || !bad && r.Outcome != topology.ReleaseDone {
				t.Errorf("release %d is %s", r.Number, r.Outcome)
			}
		}
		wantVersionsOf := func(number int) {
			t.Helper()
			for app, number := range map[string]int{"shop-web": number, "shop-report": number, "shop-migrate": 30} {
				st, err := m.Status(t.Context(), app)
				if err != nil || st.Version != list[30-number].Versions[app] {
					t.Errorf("%s has version %s, want that of release %d: %v", app, st.Version, number, err)
				}
			}
		}
		expect(t, m, 0, "shop returns to release 28; this is release 31", "", "rollback shop")
		wantVersionsOf(28)

		snapshot := filepath.Join(t.TempDir(), "mesh.snapshot")
		expect(t, m, 0, "", "", "snapshot save "+snapshot)
		expect(t, m, 0, "", "", "delete shop/ --yes")
		expect(t, m, 0, "", "", "snapshot restore --yes "+snapshot)
		virtual.Sleep(time.Minute)
		expect(t, m, 0, "release 32 of shop: done (restored from a snapshot)", "", "status shop")

		expect(t, m, 1, "say --accept migration", "", "rollback shop --to 3")
		wantVersionsOf(28)
		pipeline := m.Login(api.TokenRequest{Can: topology.CanWrite, Set: "shop", Unconfined: true})
		expectAs(t, pipeline, 0, "shop returns to release 3; this is release 33", "rollback shop --to 3 --accept migration")
		wantVersionsOf(3)
		expect(t, m, 0, "release 33 of shop: done (rollback to 3: commit-3)", "", "status shop")
		virtual.Sleep(5 * time.Second) // the leader publishes its events
		expectAs(t, pipeline, 0, "commit-3", "events release.shop.ended --since 1m")

		ofWeb := m.Login(api.TokenRequest{Can: topology.CanRead, Apps: []string{"shop-web"}})
		for _, line := range []string{"history shop/ -o json", "diff shop/ 3 30"} {
			if got := (invocation{agent: ofWeb}).run(t, strings.Fields(line)...); !strings.Contains(got.out, "shop-web") || strings.Contains(got.out, "shop-report") {
				t.Errorf("%s with a token for one app: %+v", line, got)
			}
		}

		expect(t, m, 0, "", "", "delete shop-report --yes")
		expectAs(t, pipeline, exitChanges, "shop-report", "diff shop 3 30")

		expect(t, m, 0, "", "", "delete shop/ --yes")
		expect(t, m, 0, "this is release 34 of shop", shopRelease(t, 1, true), "apply - --set shop")
	})
}

func TestRollbackToASecretFromBeforeTheLastReleaseIsARisk(t *testing.T) {
	onOneHost(t, func(t *testing.T, m *virtual.Mesh) {
		for _, password := range []string{"first", "second", "third"} {
			expect(t, m, 0, "", "", "apply "+composeDir(t, "shop", service("web", `environment: {PASSWORD: "${PASSWORD}"}`), ".env", "PASSWORD="+password))
		}
		keepsProcesses(t, m, "shop-web", func() { expect(t, m, 1, "say --accept old-secret", "", "rollback shop --to 1") })
		expect(t, m, 0, "secret shop-password goes back to its value v1", "", "rollback shop --to 1 --accept old-secret")
		wantPassword(t, m, "first", "shop-web")
	})
}

func TestNoteDefaultsToTheCommit(t *testing.T) {
	tiertest.Heavy(t, "needs git")
	onOneHost(t, func(t *testing.T, m *virtual.Mesh) {
		dir := composeDir(t, "shop", service("web", ""))
		for _, args := range [][]string{{"init"}, {"add", "."}, {"commit", "-m", "Sell \x1b[2Jhats"}} {
			git := exec.Command("git", append([]string{"-C", dir, "-c", "user.name=a", "-c", "user.email=a@example.org"}, args...)...)
			if out, err := git.CombinedOutput(); err != nil {
				t.Fatalf("%v: %s", err, out)
			}
		}
		writeFile(t, filepath.Join(dir, "compose.yaml"), "services:\n"+service("web", "working_dir: /srv"))
		expect(t, m, exitUsage, "one line of text", "", "apply --note \x1b[2J "+dir)
		expect(t, m, 0, "", "", "apply "+dir)
		expect(t, m, 0, "-dirty Sell [2Jhats", "", "history shop")
	})
}

// webRelease declares shop-web with a version, beside other apps. A version that begins with "bad" does not start.
func webRelease(t *testing.T, version string, others ...intent.App) string {
	web := virtual.App("shop-web", 1)
	web.Run.Env, web.Update.HealthyFor = map[string]string{"V": version}, intent.Second
	web.Secrets = map[string]intent.Secret{"shop-password": {}}
	if strings.HasPrefix(version, "bad") {
		web.Run.Command = []string{"exit", "1"}
	}
	return mustJSON(t, intent.Intents{Apps: append(others, web)})
}

func onMeshWithPassword(t *testing.T, test func(*testing.T, *virtual.Mesh)) {
	onEmptyMesh(t, func(t *testing.T, m *virtual.Mesh) {
		expect(t, m, 0, "", "first", "secret set shop-password")
		test(t, m)
	})
}

const applyShop = "apply - --set shop --prune"

func TestRollbackKeepsASecretThatWasReplacedByHand(t *testing.T) {
	onMeshWithPassword(t, func(t *testing.T, m *virtual.Mesh) {
		report := virtual.App("shop-report", 1)
		report.Count, report.Schedule, report.Run.Command = nil, "@yearly", []string{"exit", "0"}
		report.Secrets = map[string]intent.Secret{"shop-password": {}}
		expect(t, m, 0, "", webRelease(t, "1", report), applyShop)
		expect(t, m, 0, "", "", "restart shop-report") // its proved version keeps the first value in use
		expect(t, m, 0, "", "second", "secret set shop-password")
		expect(t, m, 0, "", webRelease(t, "2", report), applyShop)

		expect(t, m, 0, "returns to release 1", "", "rollback shop")
		wantPassword(t, m, "second", "shop-web")
	})
}

func TestRollbackSkipsAReleaseThatAUserHasTakenBack(t *testing.T) {
	onMeshWithPassword(t, func(t *testing.T, m *virtual.Mesh) {
		expect(t, m, 0, "", webRelease(t, "1"), applyShop)
		expect(t, m, 0, "", webRelease(t, "buggy"), applyShop)
		expect(t, m, 0, "", "", "rollback shop-web")
		expect(t, m, 0, "", webRelease(t, "3"), applyShop)
		expect(t, m, 0, "returns to release 1", "", "rollback shop")
	})
}

func TestRollbackSkipsTheReleasesThatAnUnfinishedRollbackHasLeft(t *testing.T) {
	for name, c := range map[string]struct {
		rollbacks []string
		want      string
	}{
		"one release back":  {[]string{"--detach"}, "returns to release 2"},
		"two releases back": {[]string{"--to 1 --detach"}, "returns to release 1"},
		"back and forth":    {[]string{"--to 1", "--to 3 --detach"}, "returns to release 3"},
	} {
		t.Run(name, func(t *testing.T) {
			onMeshWithPassword(t, func(t *testing.T, m *virtual.Mesh) {
				for _, version := range []string{"1", "2", "3"} {
					expect(t, m, 0, "", webRelease(t, version), applyShop)
				}
				for _, flags := range c.rollbacks {
					expect(t, m, 0, "", "", "rollback shop "+flags)
				}
				expect(t, m, 0, "", webRelease(t, "4"), applyShop)
				expect(t, m, 0, "superseded", "", "history shop")
				expect(t, m, 0, c.want, "", "rollback shop")
			})
		})
	}
}

func TestOutcomeOfAReleaseFollowsItsApps(t *testing.T) {
	type step struct{ stdin, line string }
	for name, c := range map[string]struct {
		steps []step
		want  topology.ReleaseOutcome
	}{
		"a new secret during a bad rollout": {[]step{
			{webRelease(t, "1"), applyShop}, {webRelease(t, "bad"), applyShop + " --detach"}, {"second", "secret set shop-password"},
		}, topology.ReleaseFailed},
		"a new secret after a bad rollout": {[]step{
			{webRelease(t, "1"), applyShop}, {webRelease(t, "bad"), applyShop}, {"second", "secret set shop-password"},
		}, topology.ReleaseFailed},
		"a new secret during a good rollout": {[]step{
			{webRelease(t, "1"), applyShop}, {webRelease(t, "2"), applyShop + " --detach"}, {"second", "secret set shop-password"},
		}, topology.ReleaseDone},
		"the stop of a held app": {[]step{{webRelease(t, "bad"), applyShop}, {"", "stop shop-web"}}, topology.ReleaseFailed},
	} {
		t.Run(name, func(t *testing.T) {
			onMeshWithPassword(t, func(t *testing.T, m *virtual.Mesh) {
				for _, s := range c.steps {
					onMesh(t, m, s.stdin, strings.Fields(s.line)...)
				}
				virtual.Sleep(5 * time.Minute)
				if list, err := clientOf(m).Releases(t.Context(), "shop"); err != nil || list[0].Outcome != c.want {
					t.Errorf("%+v, %v", list, err)
				}
			})
		})
	}
}

func TestRollbackOverAPrunedMigrationIsARisk(t *testing.T) {
	onMeshWithPassword(t, func(t *testing.T, m *virtual.Mesh) {
		migrate := virtual.App("shop-migrate", 1)
		migrate.Count, migrate.Once, migrate.Run.Command = nil, true, []string{"exit", "0"}
		for _, release := range []string{webRelease(t, "1"), webRelease(t, "2", migrate), webRelease(t, "3")} {
			expect(t, m, 0, "", release, applyShop)
		}
		expect(t, m, 1, "say --accept migration", "", "rollback shop --to 1")
	})
}

func TestProjectRefusesTheOtherFormOfNames(t *testing.T) {
	onEmptyMesh(t, func(t *testing.T, m *virtual.Mesh) {
		withPrefix := func(line string) string { return strings.Replace(line, "--set", "-p", 1) }
		expect(t, m, 0, "", "", applyOf(t, "tools", "mail", "1", ""))
		expect(t, m, 1, "apply it with --set tools", "", withPrefix(applyOf(t, "tools", "mail", "1", "")))

		expect(t, m, 0, "", "", withPrefix(applyOf(t, "shop", "web", "1", "")))
		expect(t, m, 1, "apply it with -p shop", "", applyOf(t, "shop", "web", "1", ""))
		expect(t, m, 0, "", "", applyOf(t, "shop", "shop-cron", "1", ""))
		wantApps(t, m, "tools/mail shop/shop-cron shop/shop-web")
	})
}
