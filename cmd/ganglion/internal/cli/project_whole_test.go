package cli

import (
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
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/wire"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// These tests judge a command on a project by the processes of its apps.

// processesOf returns the processes of an app on all hosts that are on.
func processesOf(m *virtual.Mesh, app string) (list []workload.Instance) {
	for _, h := range m.Up() {
		list = append(list, slices.DeleteFunc(h.Kernel().Running(), func(i workload.Instance) bool { return i.Spec.ID.App != app })...)
	}
	return list
}

// wantPassword checks the value of the secret shop-password that the only process of each app has read.
func wantPassword(t *testing.T, m *virtual.Mesh, value string, apps ...string) {
	t.Helper()
	for _, app := range apps {
		list := processesOf(m, app)
		if len(list) != 1 {
			t.Fatalf("%s has %d processes", app, len(list))
		}
		want(t, "the password of "+app, m.Hosts[0].Kernel().Secret(list[0].Spec.ID, "shop-password").Loaded, value)
	}
}

// keepsProcesses runs a function, and checks that no process of the apps has ended or begun a minute later.
func keepsProcesses(t *testing.T, m *virtual.Mesh, apps string, run func()) {
	t.Helper()
	starts := func() (list []string) {
		for app := range strings.FieldsSeq(apps) {
			for _, p := range processesOf(m, app) {
				list = append(list, fmt.Sprint(p.Spec.ID, " since ", p.Since.Format(time.StampMilli)))
			}
		}
		return list
	}
	before := starts()
	run()
	virtual.Sleep(time.Minute)
	if after := starts(); len(before) == 0 || !slices.Equal(before, after) {
		t.Errorf("the processes of %s were %v, and are %v", apps, before, after)
	}
}

// expectAs is expect on another connection, such as that of an operator with a token.
func expectAs(t *testing.T, operator *wire.Client, code int, text, line string) {
	t.Helper()
	if got := (invocation{agent: operator, limit: time.Hour}).run(t, strings.Fields(line)...); got.code != code || !strings.Contains(got.out+got.errs, text) {
		t.Errorf("%s: exit %d, want %d and %q:\n%s%s", line, got.code, code, text, got.out, got.errs)
	}
}

// shopWithPassword writes a project whose two services share a password. web gets the further keys.
func shopWithPassword(t *testing.T, env, webKeys string) string {
	const password = `environment: {PASSWORD: "${PASSWORD}"}, `
	services := service("db", password+"volumes: [data:/data]") + service("web", password+"depends_on: [db], "+webKeys)
	return composeDir(t, "shop", services+"volumes: {data: {}, uploads: {}}\n", ".env", env)
}

func TestRefusedRollbackOfAProjectChangesNothing(t *testing.T) {
	onOneHost(t, func(t *testing.T, m *virtual.Mesh) {
		const uploads = "volumes: [uploads:/up]"
		expect(t, m, 0, "", "", "apply "+shopWithPassword(t, "PASSWORD=first", ""))
		expect(t, m, 0, "", "", "apply --accept secret-change "+shopWithPassword(t, "PASSWORD=second", uploads))
		writeFile(t, filepath.Join(m.Hosts[0].CopyDir("shop-web/0"), "volumes/uploads/photo"), "a photo")
		virtual.Sleep(2 * time.Minute) // the host reports that the volume has files

		keepsProcesses(t, m, "shop-db shop-web", func() {
			expect(t, m, 1, "say --yes", "", "rollback shop/ --accept secret-change")
			expect(t, m, 0, "nothing to change", "", "apply "+shopWithPassword(t, "", uploads))
		})
		wantPassword(t, m, "second", "shop-db", "shop-web")

		expect(t, m, 0, `parted from files of its volume "uploads"`, "", "rollback shop/ --yes --accept secret-change")
		wantPassword(t, m, "first", "shop-db", "shop-web")
	})
}

func TestRollbackAsksBeforeChangingADatabasePassword(t *testing.T) {
	onOneHost(t, func(t *testing.T, m *virtual.Mesh) {
		const warning = "the data of shop-db may depend on the present one"
		expect(t, m, 0, "", "", "apply "+shopWithPassword(t, "PASSWORD=first", ""))
		expect(t, m, 0, "", "", "apply --accept secret-change "+shopWithPassword(t, "PASSWORD=second", ""))
		keepsProcesses(t, m, "shop-db shop-web", func() {
			if code, out := sayNo(t, m, "rollback", "shop/"); code == 0 || !strings.Contains(out, warning) {
				t.Errorf("exit %d:\n%s", code, out)
			}
		})
		expect(t, m, 0, warning, "", "rollback shop/ --accept secret-change")
		wantPassword(t, m, "first", "shop-db", "shop-web")
	})
}

// An earlier release leaves this state when it refuses a rollback: the apps run with a value that is not the current one.
func TestApplyAsksBeforeRevertingADatabasePassword(t *testing.T) {
	onOneHost(t, func(t *testing.T, m *virtual.Mesh) {
		expect(t, m, 0, "", "", "apply "+shopWithPassword(t, "PASSWORD=first", ""))
		expect(t, m, 0, "", "", "apply --accept secret-change "+shopWithPassword(t, "PASSWORD=second", ""))
		m.Post("/v1/secrets/shop-password", api.SetSecretRequest{Rollback: true, NoRollout: true}, nil)

		keepsProcesses(t, m, "shop-db shop-web", func() {
			code, out := sayNo(t, m, "apply", shopWithPassword(t, "", ""))
			_, advice, _ := strings.Cut(out, "first run ganglion ")
			if code == 0 || !strings.Contains(out, "the data of shop-db may depend on the present one") {
				t.Fatalf("exit %d:\n%s", code, out)
			}
			advice, _, _ = strings.Cut(advice, "\n")
			expect(t, m, 0, "", "", advice)
			expect(t, m, 0, "nothing to change", "", "apply "+shopWithPassword(t, "", ""))
		})
		wantPassword(t, m, "second", "shop-db", "shop-web")
	})
}

func TestPipelineRollsBackAProjectWholeOrNotAtAll(t *testing.T) {
	onOneHost(t, func(t *testing.T, m *virtual.Mesh) {
		expect(t, m, 0, "", "", "apply "+shopWithPassword(t, "PASSWORD=first", ""))
		expect(t, m, 0, "", "", "apply --accept secret-change "+shopWithPassword(t, "PASSWORD=second", "working_dir: /srv"))

		ofWeb := m.Login(api.TokenRequest{Can: topology.CanWrite, Apps: []string{"shop-web"}})
		ofApps := m.Login(api.TokenRequest{Can: topology.CanWrite, Apps: []string{"shop-db", "shop-web"}})
		keepsProcesses(t, m, "shop-db shop-web", func() {
			expectAs(t, ofWeb, 1, "ask for a token with more rights", "rollback shop/")
			expectAs(t, ofApps, 1, "roll back secret shop-password", "rollback shop/")
		})

		expectAs(t, m.Login(api.TokenRequest{Can: topology.CanWrite, Set: "shop"}), 0, "secret shop-password goes back", "rollback shop/ --accept secret-change")
		wantPassword(t, m, "first", "shop-db", "shop-web")
	})
}

func TestTokenForOneAppCannotChangeItsWholeProject(t *testing.T) {
	projectMesh(t, virtual.Config{Hosts: 2, Seed: 6, Uncounted: true}, func(t *testing.T, m *virtual.Mesh) {
		shop := func(ofDB, ofWeb string) string {
			return composeDir(t, "shop", dbOf(ofDB)+service("web", "volumes: [uploads:/up], environment: {WHO: "+ofWeb+"}")+"volumes: {data: {}, uploads: {}}\n")
		}
		expect(t, m, 0, "", "", "apply "+shop("a", "a"))
		expect(t, m, 0, "", "", "apply "+shop("b", "b"))
		other := map[string]string{"h1": "h2", "h2": "h1"}[dataOfApp(m, "shop-web").Host]

		ofWeb := m.Login(api.TokenRequest{Can: topology.CanWrite, Apps: []string{"shop-web"}})
		for _, line := range []string{"restart shop/", "move shop/ " + other, "rollback shop/", "stop shop/", "delete shop/ --yes"} {
			keepsProcesses(t, m, "shop-db shop-web", func() { expectAs(t, ofWeb, 1, "the project has more than operator", line) })
		}

		// These commands concern only the operator's app.
		keepsProcesses(t, m, "shop-db", func() {
			expectAs(t, ofWeb, 0, "shop-web: stopped", "stop shop/web")
			expectAs(t, ofWeb, 0, "shop-web: started", "start shop/")
			expect(t, m, 0, "", "", "apply "+shop("b", "c"))
			expectAs(t, ofWeb, 0, "shop-web goes back", "rollback shop/")
		})
	})
}

func TestRefusedRestartOfAProjectRestartsNothing(t *testing.T) {
	onOneHost(t, func(t *testing.T, m *virtual.Mesh) {
		web := service("web", "depends_on: [db], x-ganglion: {update: {on_failure: hold}}")
		expect(t, m, 0, "", "", "apply "+composeDir(t, "shop", dbOf("shop")+web+dataVolume))
		expect(t, m, 1, "held", "", "apply "+composeDir(t, "shop", dbOf("shop")+strings.Replace(web, "[sleep]", `[exit, "1"]`, 1)+dataVolume))
		keepsProcesses(t, m, "shop-db", func() { expect(t, m, 1, "is held", "", "restart shop/") })
	})
}

func TestRefusedDeleteOfAProjectDeletesNothing(t *testing.T) {
	withTarget(t, 1, nil, func(t *testing.T, m savedMesh) {
		m.deploy("db", intent.Keep{Daily: 7})
		web := virtual.App("shop-web", 1)
		web.After = []string{"shop-db"}
		expect(t, m.Mesh, 0, "", declared(t, web, "1"), "apply - --set shop")

		pipeline := m.Login(api.TokenRequest{Can: topology.CanWrite, Set: "shop"})
		keepsProcesses(t, m.Mesh, "shop-db shop-web", func() { expectAs(t, pipeline, 1, "would end its backup", "delete shop/ --yes") })
	})
}

func TestRefusedMoveOfAProjectMovesNothing(t *testing.T) {
	projectMesh(t, virtual.Config{Hosts: 2, Seed: 6, Uncounted: true}, func(t *testing.T, m *virtual.Mesh) {
		shop := func(hosts string) string {
			web := service("web", "volumes: [uploads:/up], x-ganglion: {place: {hosts: ["+hosts+"]}}")
			return composeDir(t, "shop", dbOf("shop")+web+"volumes: {data: {}, uploads: {}}\n")
		}
		expect(t, m, 0, "", "", "drain h2 --yes")
		expect(t, m, 0, "", "", "apply "+shop("h1"))
		expect(t, m, 0, "", "", "undrain h2")
		keepsProcesses(t, m, "shop-db shop-web", func() { expect(t, m, 1, "host h2 is ruled out", "", "move shop/ h2") })

		expect(t, m, 0, "", "", "apply "+shop("h1, h2"))
		expect(t, m, 0, "shop: has its data on h2", "", "move shop/ h2")
		if left := m.Host("h1").Kernel().Running(); len(left) > 0 {
			t.Errorf("h1 still runs %+v", left)
		}
	})
}

func TestMoveFromMirrorsNamesTheCopiesThatStayDown(t *testing.T) {
	withTarget(t, 3, nil, func(t *testing.T, m savedMesh) {
		db, web := virtual.App("shop-db", 1), virtual.App("shop-web", 1)
		db.Volumes = map[string]intent.Volume{"data": {Backup: &intent.Backup{To: "nas", Schedule: "@yearly", Files: true}}}
		web.Volumes = map[string]intent.Volume{"data": {Mirror: &intent.Mirror{Every: 5 * intent.Second}}}
		expect(t, m.Mesh, 0, "", mustJSON(t, intent.Intents{Apps: []intent.App{db, web}}), "apply - --set shop")
		home := dataOfApp(m.Mesh, "shop-web").Host
		expect(t, m.Mesh, 0, "", "", "move shop-db "+home)
		file := func(host, app string) string {
			return filepath.Join(m.Host(host).CopyDir(app+"/0"), "state/file")
		}
		contents := map[string]string{"shop-db": "rows", "shop-web": "photos"}
		for app, content := range contents {
			if err := os.MkdirAll(filepath.Dir(file(home, app)), 0o755); err != nil {
				t.Fatal(err)
			}
			writeFile(t, file(home, app), content)
		}
		expect(t, m.Mesh, 0, "backed up", "", "backup now shop-db")
		virtual.Sleep(time.Minute)
		m.Host(home).Crash()
		virtual.Sleep(30 * time.Second)

		expect(t, m.Mesh, 1, "host "+home+" does not answer; name a host", "", "move shop/ "+home+" --from-mirror --yes")
		to := m.Up()[0].Name
		got, _ := onMesh(t, m.Mesh, "", "move", "shop/", to, "--from-mirror", "--yes")
		_, advice, _ := strings.Cut(got.errs, ": ganglion ")
		if got.code != 1 || strings.Contains(got.out, "shop: has its data") ||
			!strings.Contains(got.errs, "shop-db/0 stays down") || strings.Contains(got.errs, "--empty") {
			t.Fatalf("%+v", got)
		}
		expect(t, m.Mesh, 0, "", "", advice+" --yes")
		for app, content := range contents {
			m.AwaitReady(time.Minute, app, 1)
			data, _ := os.ReadFile(file(dataOfApp(m.Mesh, app).Host, app))
			want(t, "the data of "+app, string(data), content)
		}
	})
}
