package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/hidden"
	"github.com/ganglion-mesh/ganglion/internal/packages/image"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// projectMesh runs a test on a mesh that has the image site.
func projectMesh(t *testing.T, cfg virtual.Config, test func(*testing.T, *virtual.Mesh)) {
	cfg.Live = map[string]int{} // the mesh does not see what the commands declare
	for app := range strings.FieldsSeq("db blog shop-db shop-web shop-tool shop-cache shop-seed my-wiki-db wiki-db test-db test-web stage-web") {
		cfg.Live[app] = 1
	}
	virtual.Run(t, cfg, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		pushed(t, m, savedImage(t, native(image.Config{}), "bin/sleep", "bin/exit"), "site", "")
		test(t, m)
	})
}

// composeDir writes a project, and returns its directory. files are pairs of a name and a text.
func composeDir(t *testing.T, name, services string, files ...string) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), name)
	for pair := range slices.Chunk(append(files, "compose.yaml", "services:\n"+services), 2) {
		path := filepath.Join(dir, pair[0])
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(pair[1]), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func service(name, keys string) string {
	return fmt.Sprintf("  %s: {image: site, entrypoint: [sleep], restart: always, %s}\n", name, keys)
}

func dbOf(who string) string {
	return service("db", "environment: {WHO: "+who+"}, volumes: [data:/data]")
}

const dataVolume = "volumes: {data: {}}\n"

// wantApps compares the apps of the mesh, as SET/APP.
func wantApps(t *testing.T, m *virtual.Mesh, apps string) {
	t.Helper()
	var sets api.Sets
	m.Await(time.Minute, "the sets", func(ctx context.Context) error { return m.Get(ctx, "/v1/sets", nil, &sets) })
	var got []string
	for _, a := range sets.Apps {
		got = append(got, a.Set+"/"+a.App)
	}
	want(t, "apps", strings.Join(got, " "), apps)
}

func TestApplyRefusesADeclarationThatBelongsToAnotherProject(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 1}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		app := func(name, service string) string {
			a := virtual.App(name, 0)
			a.Service = service
			return declared(t, a, "1")
		}
		const sense = "sense \"load\" {\nfiles = [\"/proc/loadavg\"]\n}"
		expect(t, m, 0, "", app("db", ""), "apply - --set shop")
		expect(t, m, 0, "", sense, "apply - --set shop")
		const refusal = "apply project wiki: app db belongs to project shop; give it another name, or say --take"
		expect(t, m, 1, refusal, app("db", ""), "apply - --set wiki")
		expect(t, m, 1, refusal, app("db", ""), "plan - --set wiki")
		expect(t, m, 1, "sense load belongs to project shop", sense, "apply - --set wiki")
		snapshot := filepath.Join(t.TempDir(), "mesh.snap")
		expect(t, m, 0, "", "", "snapshot save "+snapshot)
		expect(t, m, 1, refusal, app("db", ""), "plan - --set wiki --from "+snapshot)
		expect(t, m, 0, "", app("web", ""), "apply - --set wiki --prune")
		expect(t, m, 0, "", app("db", ""), "apply -")
		wantApps(t, m, "shop/db wiki/web")
		expect(t, m, 0, "", app("db", ""), "apply - --set wiki --take")
		wantApps(t, m, "wiki/db wiki/web")
		expect(t, m, exitUsage, `app db of the same project has the service name "db" too`, app("other", "db"), "apply - --set wiki")
		expect(t, m, 0, "", app("other", "db"), "apply - --set wiki --prune --accept other-project")
	})
}

func TestCommandsAcceptProjectNames(t *testing.T) {
	projectMesh(t, virtual.Config{Hosts: 2, Seed: 2, Surge: 1}, func(t *testing.T, m *virtual.Mesh) {
		shop := composeDir(t, "shop", dbOf("shop")+service("web", `depends_on: [db], ports: ["8080:80"]`)+dataVolume)
		expect(t, m, 0, ":8080 (port ", "", "apply "+shop)
		expect(t, m, 0, "", "", "apply "+composeDir(t, "my_wiki", dbOf("wiki")+dataVolume))
		wantApps(t, m, "my_wiki/my-wiki-db shop/shop-db shop/shop-web")
		for _, c := range []struct {
			line string
			code int
			want string
		}{
			{"status", 0, "PROJECT"},
			{"status shop", 0, "shop-web answers at "},
			{"status web", 0, "shop-web/0"},
			{"status my_wiki/db", 0, "my-wiki-db/0"},
			{"status db", exitUsage, "db stands for several apps; name one: my_wiki/db, shop/db"},
			{"status shop/cache", 1, "project shop has no service cache; it has shop/db, shop/web"},
			{"status blog/", 1, `there is no project "blog"`},
			{"status web/0", exitUsage, "it is a copy"},
			{"history shop", 0, "RELEASE"},
			{"history shop/db", 0, "VERSION"},
			{"history my_wiki", 0, "RELEASE"},
			{"show shop", 0, `app "shop-web"`},
			{"diff shop/web", 1, "no version before"},
			{"volume list shop", 0, "shop-db/0"},
			{"endpoints web", 0, "shop-web/0"},
			{"restart web/0", 0, "shop-web/0: restarted"},
			{"restart shop/db/0", 0, "shop-db/0: restarted"},
			{"scale web 1", 0, "shop-web: 1 of 1"},
			{"cp " + seedDir(t) + "/. shop/db:data", 0, ""},
			{"logs shop --runs", exitUsage, "shop/SERVICE"},
			{"events my_wiki", 0, "app.my-wiki-db.0."},
			{"why shop", 0, "As declared: shop-db, shop-web"},
			{"stop shop", 0, "shop-web: stopped\nshop-db: stopped\n"},
			{"why shop", 0, "shop-db"},
			{"status my_wiki", 0, "steady"},
			{"start shop", 0, "shop-db: started\nshop-web: started\n"},
			{"restart shop", 0, "shop-db: restarted\nshop-web: restarted\n"},
			{"__complete logs s", 0, "shop\nshop-db\n"},
			{"__complete exec my_wiki/", 0, "my_wiki/db\n"},
			{"delete shop", exitUsage, "app shop-db: "},
		} {
			expect(t, m, c.code, c.want, "", c.line)
		}
		for _, line := range []string{"status shop", "events shop", "show shop", "volume list shop"} {
			if got, _ := onMesh(t, m, "", strings.Fields(line)...); strings.Contains(got.out, "wiki") {
				t.Errorf("%s shows another project:\n%s", line, got.out)
			}
		}

		m.Apply(virtual.App("shop", 1))
		expect(t, m, 0, "the project is shop/", "", "status shop")
		expect(t, m, exitUsage, "ganglion delete shop/, or ganglion delete --app shop", "", "delete shop --yes")
		expect(t, m, 0, "shop-web: deleted", "", "delete shop/ --yes")
		wantApps(t, m, "my_wiki/my-wiki-db /shop")
		if left := m.History().Running("shop-db"); len(left) > 0 {
			t.Errorf("delete has returned while %v runs", left)
		}
		expect(t, m, 1, "no such app", "", "delete --app db --yes")
		expect(t, m, 0, "my-wiki-db: deleted", "", "delete db --yes")
	})
}

type writeCounter struct {
	strings.Builder
	writes int
}

func (w *writeCounter) Write(p []byte) (int, error) {
	w.writes++
	return w.Builder.Write(p)
}

func TestLogsOfAProjectTakeOneRequestAndOneWriteForEachChunk(t *testing.T) {
	f := newFakeAgent(t)
	f.answer("GET /v1/sets", api.Sets{Apps: []api.SetApp{{App: "a", Set: "shop"}, {App: "b", Set: "shop"}}})
	chunk := func(id, data string) string { return mustJSON(t, api.LogChunk{Copy: id, Data: data}) }
	f.answer("GET /v1/logs/a", lines{header: map[string]string{"Ganglion-Apps": "2"}, text: []string{chunk("a/0", "1\n2\n3"), chunk("b/0", "4\n\n"), chunk("a/0", "5\n6\n")}})
	var out writeCounter
	r := f.runInto(&out, "logs", "shop")
	want(t, "logs", out.String(), "a/0  1\na/0  2\nb/0  4\nb/0  \na/0  35\na/0  6\n")
	if asked, _ := f.request("/v1/logs/a"); r.code != 0 || out.writes != 3 || asked.URL.RawQuery != "also=b" {
		t.Errorf("%+v, %d writes, query %s", r, out.writes, asked.URL.RawQuery)
	}
}

func TestLogsOfAProjectAtAnAgentThatIgnoresFurtherApps(t *testing.T) {
	f := newFakeAgent(t)
	f.answer("GET /v1/sets", api.Sets{Apps: []api.SetApp{{App: "a", Set: "shop"}, {App: "b", Set: "shop"}, {App: "c"}}})
	for app, seconds := range map[string][]int64{"a": {1, 4}, "b": {2, 3}, "c": {1}} {
		var text []string
		for _, s := range seconds {
			text = append(text, mustJSON(t, api.LogChunk{Copy: app + "/0", Time: time.Unix(s, 0), Data: fmt.Sprintln(s)}))
		}
		f.answer("GET /v1/logs/"+app, lines{text: text})
	}
	want(t, "logs", f.run("logs", "shop").out, "a/0  1\nb/0  2\nb/0  3\na/0  4\n")
	if got := f.run("logs", "shop", "-f"); got.code != 1 || !strings.Contains(got.errs, "the agent ended the stream") || got.out == "" {
		t.Errorf("follow: %+v", got)
	}
}

// An operator of named apps may not prune, so delete removes the visible apps one by one.
func TestOperatorWhoMayNotPruneDeletesAProjectAppByApp(t *testing.T) {
	f := newFakeAgent(t)
	f.answer("GET /v1/sets", api.Sets{Apps: []api.SetApp{{App: "a", Set: "shop"}, {App: "b", Set: "shop"}}})
	f.answer("GET /v1/intents", intent.Intents{Apps: []intent.App{{Name: "a"}, {Name: "b", Volumes: map[string]intent.Volume{"v": {From: "a"}}}}})
	f.answer("POST /v1/apply", api.Errorf(api.CodeDenied, "prune a project"))
	deleted := func(app string) api.ApplyResponse {
		return api.ApplyResponse{Changes: []intent.Change{{Kind: intent.ChangeApp, Name: app}}}
	}
	f.answerBatch(deleted("b"), deleted("a"))
	want(t, "delete", f.run("delete", "shop", "--yes", "--detach").out, "b: deleted\na: deleted\n")
}

func TestApplyAcceptsComposeOptions(t *testing.T) {
	projectMesh(t, virtual.Config{Hosts: 1, Seed: 3, Surge: 1}, func(t *testing.T, m *virtual.Mesh) {
		dir := composeDir(t, "shop", service("web", `environment: {MODE: "${MODE:-none}"}`)+service("tool", "profiles: [admin]"),
			"more.yaml", "services:\n"+service("cache", "environmentt: {}"), "prod.env", "MODE=prod", "web.hcl", "")
		first, more := filepath.Join(dir, "compose.yaml"), filepath.Join(dir, "more.yaml")
		expect(t, m, exitUsage, "add --accept environmentt", "", "apply "+first+" "+more)
		expect(t, m, 0, `"prod"`, "", "apply --verbose -f "+first+" -f "+more+" --accept environmentt --profile admin --env-file "+dir+"/prod.env")
		expect(t, m, 0, "apply --prune removes them: shop-cache\n", "", "apply "+first)
		expect(t, m, exitChanges, "- app shop-cache", "", "plan --prune "+first)
		expect(t, m, 0, "- app shop-cache", "", "apply --prune "+first)
		expect(t, m, 0, "", "", "apply -p test "+first)
		expect(t, m, 0, "", "", "apply --set stage "+first)
		wantApps(t, m, "shop/shop-tool shop/shop-web stage/stage-web test/test-web")
		expect(t, m, 0, `app "blog-tool"`, "", "compose -p blog --profile admin "+first)
		expect(t, m, 0, "3 apps", "", "validate --accept all --profile admin "+first+" "+more)
		expect(t, m, exitUsage, "--profile is for Compose projects", "", "apply --profile admin "+dir+"/web.hcl")
		expect(t, m, exitUsage, "name only HCL, only Compose files, or one Go program", "", "validate "+dir+"/web.hcl "+more)

		mesh := client.New(hidden.With(client.Config{}, m.Up()[0].Client))
		d, err := mesh.LoadWith(t.Context(), first, client.LoadOptions{Offline: true})
		if _, applied := mesh.Apply(t.Context(), d); err != nil || applied == nil {
			t.Errorf("a project that was not compared with the mesh: %v, %v", err, applied)
		}
	})
}

func TestComposeProjectLeavesASimilarAppFromHCLAlone(t *testing.T) {
	projectMesh(t, virtual.Config{Hosts: 1, Seed: 4, Surge: 1}, func(t *testing.T, m *virtual.Mesh) {
		const web = `app "web" {
  count = 0
  run {
    image   = "site"
    command = ["sleep"]
    network = "host"
    env     = { A = "1", B = "2", C = "3", D = "4" }
  }
}`
		expect(t, m, 0, "", web, "apply -")
		shop := composeDir(t, "shop", service("web", "environment: {A: 1, B: 2, C: x, D: y}, read_only: true, cap_drop: [ALL]"))
		expect(t, m, 0, "project shop is new, and leaves these apps as they are: web", "", "apply "+shop)
		wantApps(t, m, "shop/shop-web /web")
		expect(t, m, 0, "nothing to change", web, "apply -")
		expect(t, m, 0, "read_only", "", "show shop-web")
	})
}

// No copy starts before all volumes are whole, also after an interruption, and a volume is filled once.
func TestCopyDataFillsVolumesOnceBeforeStart(t *testing.T) {
	var h1 *virtual.Host
	var runs atomic.Int32
	rows := func(id, volume string) string {
		text, _ := os.ReadFile(filepath.Join(h1.CopyDir(id), "volumes", volume, "base/rows"))
		return string(text)
	}
	started := func(part string, input any) {
		spec, ok := input.(workload.Spec)
		if !ok || part != "start" {
			return
		}
		if spec.ID.App == "shop-seed" {
			runs.Add(1)
		} else if runs.Load() == 0 && spec.ID.App == "shop-db" {
			t.Error("db starts before its job")
		}
		if rows("shop-db/0", "pgdata")+rows("shop-seed/0", "uploads") != "dbseed" {
			t.Errorf("%s starts without the data", spec.ID)
		}
	}
	projectMesh(t, virtual.Config{Hosts: 1, Seed: 5, Surge: 1, Fault: started}, func(t *testing.T, m *virtual.Mesh) {
		h1 = m.Host("h1")
		services := func(volumes string) string {
			return service("db", "volumes: ["+volumes+"], depends_on: {seed: {condition: service_completed_successfully}}") + service("web", "") +
				"  seed: {image: site, entrypoint: [exit, '0'], volumes: [./uploads:/uploads]}\n"
		}
		dir := composeDir(t, "shop", services("./pgdata:/pgdata"), "pgdata/base/rows", "db", "uploads/base/rows", "seed")
		expect(t, m, exitUsage, "--copy-data", "", "apply "+dir)

		ctx, interrupt := context.WithCancel(t.Context())
		defer interrupt()
		mesh := client.New(hidden.With(client.Config{LookupEnv: func(string) (string, bool) { return "", false }, Notify: func(n client.Notice) {
			if strings.Contains(n.Text, ": copied ") {
				interrupt()
			}
		}}, h1.Client))
		d, err := mesh.LoadWith(ctx, dir, client.LoadOptions{Project: client.ProjectOptions{CopyData: true}})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := mesh.Apply(ctx, d); err == nil || !strings.Contains(err.Error(), "stay stopped until apply --copy-data is repeated") {
			t.Fatalf("interrupted: %v", err)
		}
		virtual.Sleep(3 * time.Minute)
		expect(t, m, 1, "it waits for files", "", "apply "+dir)
		expect(t, m, 0, "volume pgdata exists already", "", "apply --copy-data "+dir)
		if runs.Load() != 1 {
			t.Errorf("the job ran %d times", runs.Load())
		}

		dir = composeDir(t, "shop", services("./pgdata:/pgdata, ./logs:/logs"), "pgdata/base/rows", "later", "logs/base/rows", "log")
		web := m.History().Running("shop-web")
		expect(t, m, 0, "into volume logs", "", "apply --copy-data "+dir)
		want(t, "volumes", rows("shop-db/0", "pgdata")+" "+rows("shop-db/0", "logs"), "db log")
		want(t, "an app without new data", fmt.Sprint(m.History().Running("shop-web")), fmt.Sprint(web))
	})
}
