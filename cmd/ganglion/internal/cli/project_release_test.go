package cli

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/internal/lib/hidden"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

var failovers = flag.Int("failovers", 3, "how often TestProjectKeepsItsFilesInAFailover loses a host")

func dataOfApp(m *virtual.Mesh, app string) topology.CopyData {
	var list []topology.AppStatus
	m.Await(time.Minute, "the status", func(ctx context.Context) error { return m.Get(ctx, "/v1/status", nil, &list) })
	return list[slices.IndexFunc(list, func(st topology.AppStatus) bool { return st.App == app })].Data[0]
}

// The shop writes a file, and then the row that names it. It deletes an old row, and then its file. So no order of the two
// mirrors is right, and only one instant is.
func TestProjectKeepsItsFilesInAFailover(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	projectMesh(t, virtual.Config{Hosts: 3, Seed: 4, Latency: 40 * time.Millisecond, Uncounted: true}, func(t *testing.T, m *virtual.Mesh) {
		const protection = "volumes: {data: {}, uploads: {}}\nx-ganglion: {mirror: {every: 5s}}\n"
		expect(t, m, 0, "", "", "apply "+composeDir(t, "shop", dbOf("shop")+service("web", "volumes: [uploads:/up]")+protection))
		dir := func(host, app, volume string) string {
			return filepath.Join(m.Host(host).CopyDir(app+"/0"), "volumes", volume)
		}

		rng, orders := rand.New(rand.NewPCG(4, 68)), 0
		for range *failovers {
			virtual.Sleep(time.Minute)
			home := dataOfApp(m, "shop-db").Host
			for range 150 + rng.IntN(100) {
				orders++
				writeFile(t, filepath.Join(dir(home, "shop-web", "uploads"), fmt.Sprint(orders)), "a photo")
				writeFile(t, filepath.Join(dir(home, "shop-db", "data"), fmt.Sprint(orders)), "a row")
				for _, data := range []string{dir(home, "shop-db", "data"), dir(home, "shop-web", "uploads")} {
					os.Remove(filepath.Join(data, fmt.Sprint(orders-20))) // a failover may have lost it
				}
				virtual.Sleep(50*time.Millisecond + 7*time.Nanosecond) // no pause stops this goroutine, so it must not wake with a round
			}
			m.Host(home).Crash()
			virtual.Sleep(30 * time.Second)

			status, _ := onMesh(t, m, "", "status")
			_, advice, _ := strings.Cut(status.out+status.errs, ": ganglion move shop/ ")
			to, _, _ := strings.Cut(advice, " ")
			if to == "" {
				t.Fatalf("no advice moves the project:\n%+v", status)
			}
			expect(t, m, 0, "shop: has its data on "+to, "", "move shop/ "+to+" --from-mirror --yes")

			rows, err := os.ReadDir(dir(to, "shop-db", "data"))
			if len(rows) == 0 {
				t.Fatalf("there are no rows: %v", err)
			}
			for _, row := range rows {
				if _, err := os.Stat(filepath.Join(dir(to, "shop-web", "uploads"), row.Name())); err != nil {
					t.Fatalf("a row lacks its file: %v", err)
				}
			}
			m.Host(home).Start()

			// Each failover gives a notice, also after the last one was dismissed.
			m.AwaitReady(time.Minute, "shop-db", 1)
			if dataOfApp(m, "shop-db").Loss == "" {
				t.Error("no notice says that writes may be lost")
			}
			expect(t, m, 0, "shop-web: notices about past events are dismissed", "", "dismiss shop")
			if loss := dataOfApp(m, "shop-db").Loss; loss != "" {
				t.Errorf("the notice stays: %s", loss)
			}
		}
	})
}

func TestProjectApplyPrintsRiskWarnings(t *testing.T) {
	projectMesh(t, virtual.Config{Hosts: 1, Seed: 5, Uncounted: true}, func(t *testing.T, m *virtual.Mesh) {
		const alarm = "x-ganglion: {notify: {phone: {url: 'https://hook.example.org/'}}}\n"
		shop := func(password string) string {
			db := service("db", `environment: {PASSWORD: "${PASSWORD}"}, volumes: [data:/data], ports: ["8080:80"]`)
			return composeDir(t, "shop", db+dataVolume+alarm, ".env", "PASSWORD="+password)
		}
		expect(t, m, 0, "", "", "apply "+shop("first"))
		expect(t, m, 1, "set update.order to start-first", "", "plan "+shop("second"))
		expect(t, m, 0, "the data of shop-db may depend on the present one", "", "apply --accept secret-change "+shop("second"))
		for _, line := range []string{"rollback shop/", "rollback shop/ --yes"} {
			expect(t, m, 1, "nothing was changed; to go on anyway, say --accept secret-change", "", line)
		}
		expect(t, m, 0, "secret shop-password goes back", "", "rollback shop/ --accept secret-change")
		expect(t, m, 1, "a project shop with other services", "", "plan "+composeDir(t, "shop", service("web", "")+service("cache", "")))
		expect(t, m, 1, "is not a policy", "", "plan "+composeDir(t, "shop", service("web", "pull_policy: IfNotPresent")))
		expect(t, m, 0, "the last notify", "", "delete shop/ --yes")
	})
}

func TestComposeDeclaresSchedulesReflexesAndTheIngress(t *testing.T) {
	const rule = `{when: "host.memory.available_ratio < 0.05", act: [['run("/bin/dump")', 'restart("web")'], 'emit("short", "critical")'], local_repair: yes}`
	dir := composeDir(t, "shop", service("web", `x-ganglion: {reflex: {loop: {when: "exit.count_10m >= 5", act: ["stop()"]}}}`)+
		"  report: {image: site, x-ganglion: {schedule: '@daily'}}\n"+
		"x-ganglion: {ingress: {trusted_proxies: [10.0.0.0/8]}, reflex: {shed: "+rule+"}}\n")
	got := invocation{}.run(t, "compose", dir)
	for _, text := range []string{
		`"@daily"`, `reflex "loop"`, `reflex "shop-shed"`,
		`[[run("/bin/dump"), restart("shop-web")], emit`, `local_repair = true`, `["10.0.0.0/8"]`,
	} {
		if !strings.Contains(got.out, text) {
			t.Errorf("the HCL lacks %s: %+v", text, got)
		}
	}
}

func TestPruneKeepsTheOldAppIfANewAppWithMaxErrorRateCrashes(t *testing.T) {
	onOneHost(t, func(t *testing.T, m *virtual.Mesh) {
		const keys = "expose: [80], x-ganglion-route: {name: shop.test, tls: off}, x-ganglion: {update: {max_error_rate: 0.1}}"
		expect(t, m, 0, "", "", "apply --detach "+composeDir(t, "shop", service("web", keys)))
		m.AwaitReady(time.Minute, "shop-web", 1)

		crashing := strings.Replace(service("site", keys), "[sleep]", `[exit, "1"]`, 1)
		expect(t, m, 1, "nothing was pruned, and shop-web runs on", "", "apply --prune "+composeDir(t, "shop", crashing))
	})
}

func TestApplyWithPruneReplacesAServiceAndRollbackCannotRestoreIt(t *testing.T) {
	onOneHost(t, func(t *testing.T, m *virtual.Mesh) {
		shop := func(release, other string) string {
			db := service("db", `environment: {RELEASE: `+release+`}, volumes: [data:/data], ports: ["8080:80"]`)
			return composeDir(t, "shop", db+service(other, "")+dataVolume)
		}
		expect(t, m, 0, "", "", "apply "+shop("a", "web"))
		if got, _ := onMesh(t, m, "", "apply", "--prune", shop("b", "site")); got.code != 0 || strings.Contains(got.errs, "warning") {
			t.Errorf("an ordinary update of an app with data: %+v", got)
		}

		expect(t, m, 0, "", "", "stop shop/db")
		expect(t, m, 0, "all 2 apps run", "", "apply --prune --start "+shop("b", "web"))
		expect(t, m, 1, "apply the earlier files", "", "rollback shop/") // it cannot bring site back
	})
}

func TestProjectRollbackReportsThatAPrunedServiceCannotReturn(t *testing.T) {
	for name, others := range map[string]string{"one app stays": "", "two apps stay": service("cache", "")} {
		t.Run(name, func(t *testing.T) {
			onOneHost(t, func(t *testing.T, m *virtual.Mesh) {
				web := func(release string) string { return service("web", "environment: {RELEASE: "+release+"}") + others }
				earlier := composeDir(t, "shop", web("a")+service("worker", ""))
				expect(t, m, 0, "", "", "apply "+earlier)
				expect(t, m, 0, "", "", "apply --prune "+composeDir(t, "shop", web("b")))
				expect(t, m, 1, "cannot bring back the pruned shop-worker; apply the earlier files", "", "rollback shop/")

				expect(t, m, 0, "+ app shop-worker", "", "apply "+earlier)
				expect(t, m, 0, "", "", "apply "+composeDir(t, "shop", web("c")+service("worker", "")))
				expect(t, m, 0, "shop-web goes back", "", "rollback shop/")

				// The state before the release has no such service either.
				expect(t, m, 0, "", "", "apply "+composeDir(t, "shop", web("d")+service("worker", "")+service("extra", "")))
				expect(t, m, 0, "", "", "apply --prune "+composeDir(t, "shop", web("d")+service("worker", "")))
				expect(t, m, 0, "shop-web goes back", "", "rollback shop/")
			})
		})
	}
}

func TestRollbackWaitsForARunningAutomaticRollback(t *testing.T) {
	onOneHost(t, func(t *testing.T, m *virtual.Mesh) {
		db := service("db", "volumes: [data:/data]")
		expect(t, m, 0, "", "", "apply "+composeDir(t, "shop", db+service("web", "")+dataVolume))
		crashing := strings.Replace(db, "[sleep]", `[exit, "1"]`, 1)
		expect(t, m, 0, "", "", "apply --detach "+composeDir(t, "shop", crashing+service("web", "")+dataVolume))

		for list, err := range client.New(hidden.With(client.Config{}, m.Up()[0].Client)).Watch(t.Context(), "shop-db") {
			if err != nil {
				t.Fatal(err)
			}
			if list[0].Rollout.Failed != "" {
				break
			}
		}
		expect(t, m, 0, "", "", "rollback shop/")
		expect(t, m, 0, "steady", "", "status shop-db")
	})
}

func TestRollbackOfOneAppFailsWhileThatAppIsDown(t *testing.T) {
	onOneHost(t, func(t *testing.T, m *virtual.Mesh) {
		db := service("db", "volumes: [data:/data]")
		expect(t, m, 0, "", "", "apply "+composeDir(t, "shop", db+dataVolume))
		expect(t, m, 1, "", "", "apply "+composeDir(t, "shop", strings.Replace(db, "[sleep]", `[exit, "1"]`, 1)+dataVolume))
		expect(t, m, 0, "nothing to roll back", "", "rollback shop/")

		expect(t, m, 0, "", "", "drain h1 --yes")
		expect(t, m, 1, "shop-db has no ready copy", "", "rollback shop/")
	})
}

// The version that only lends a volume has neither the arguments nor the network of the service.
func TestReaddedServiceIsNotRolledBackToAVersionThatOnlyHeldVolumes(t *testing.T) {
	onOneHost(t, func(t *testing.T, m *virtual.Mesh) {
		web, api := service("web", "volumes: [data:/data]"), service("api", "volumes: [data:/files]")
		expect(t, m, 0, "", "", "apply "+composeDir(t, "shop", web+dataVolume))
		expect(t, m, 0, "stays without copies", "", "apply --prune --yes "+composeDir(t, "shop", api+dataVolume))

		crashing := strings.Replace(web, "[sleep]", `[exit, "1"]`, 1)
		expect(t, m, 1, "only lent its volumes", "", "apply --yes "+composeDir(t, "shop", crashing+api+dataVolume))
		expect(t, m, 1, "only lent its volumes", "", "rollback shop-web --yes")
		expect(t, m, 0, "", "", "apply --yes "+composeDir(t, "shop", web+api+dataVolume))
	})
}

func TestVolumeStaysMirroredWhenAnotherServiceTakesItOver(t *testing.T) {
	projectMesh(t, virtual.Config{Hosts: 3, Seed: 7, Uncounted: true}, func(t *testing.T, m *virtual.Mesh) {
		const volumes = "volumes: {uploads: {x-ganglion: {mirror: {every: 5s}}}}\n"
		expect(t, m, 0, "", "", "apply "+composeDir(t, "shop", service("web", "volumes: [uploads:/up]")+volumes))
		file := func(host string) string {
			return filepath.Join(m.Host(host).CopyDir("shop-web/0"), "volumes/uploads/photo")
		}
		home := dataOfApp(m, "shop-web").Host
		writeFile(t, file(home), "of web")
		virtual.Sleep(time.Minute)

		expect(t, m, 0, "stays without copies", "", "apply --prune --yes "+composeDir(t, "shop", service("api", "volumes: [uploads:/files]")+volumes))
		virtual.Sleep(time.Minute)
		writeFile(t, file(home), "of the api")
		virtual.Sleep(time.Minute)
		m.Host(home).Crash()
		virtual.Sleep(30 * time.Second)

		to := m.Up()[0].Name
		expect(t, m, 0, "shop: has its data on "+to, "", "move shop/ "+to+" --from-mirror --yes")
		m.AwaitReady(time.Minute, "shop-api", 1)
		photo, _ := os.ReadFile(file(to))
		want(t, "the photo", string(photo), "of the api")
	})
}

// Neither a rename nor an update may run two databases on the same files.
func TestRenamingAServiceNeverGivesItsVolumeTwoWriters(t *testing.T) {
	onOneHost(t, func(t *testing.T, m *virtual.Mesh) {
		shop := func(name, target string) string {
			return composeDir(t, "shop", service(name, "volumes: [data:"+target+"]")+dataVolume)
		}
		expect(t, m, 0, "", "", "apply "+shop("web", "/data"))
		expect(t, m, 0, "stays without copies", "", "apply --prune --yes "+shop("db", "/db"))
		expect(t, m, 1, "removed the service of shop-web", "", "rollback shop/")
		expect(t, m, 0, "takes over that app", "", "apply --prune "+shop("postgres", "/db"))
		wantApps(t, m, "shop/shop-db shop/shop-web")
		if most := mostCopiesDuring(m, func() { expect(t, m, 0, "", "", "apply "+shop("postgres", "/var/lib/db")) }); most != 1 {
			t.Errorf("%d copies ran at once", most)
		}
	})
}

func TestProjectFailoverReportsTheAgeDifferenceOfItsMirrors(t *testing.T) {
	projectMesh(t, virtual.Config{Hosts: 3, Seed: 8, Uncounted: true}, func(t *testing.T, m *virtual.Mesh) {
		const volumes = "volumes: {data: {x-ganglion: {mirror: {every: 5s}}}, uploads: {x-ganglion: {mirror: {every: 1h}}}}\n"
		expect(t, m, 0, "", "", "apply "+composeDir(t, "shop", dbOf("shop")+service("web", "depends_on: [db], volumes: [uploads:/up]")+volumes))
		virtual.Sleep(2 * time.Minute)
		m.Host(dataOfApp(m, "shop-db").Host).Crash()
		virtual.Sleep(30 * time.Second)

		if code, out := sayNo(t, m, "move", "shop/", m.Up()[0].Name, "--from-mirror"); code == 0 || !strings.Contains(out, "These moments differ by") {
			t.Errorf("exit %d:\n%s", code, out)
		}
	})
}
