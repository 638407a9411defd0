package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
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

// Each directory of testdata/projects has a Compose file. RELEASE.json beside it is the answer of that release's agent to
// GET /v1/intents, after the command of that release has applied the file. The image had the configuration siteConfig, and
// the project's directory had the files that checkout writes. The JSON files never change.

var siteConfig = image.Config{
	Entrypoint: []string{"sleep"}, Cmd: []string{"86400"}, User: "65534",
	ExposedPorts: map[string]struct{}{"9090/tcp": {}}, Volumes: map[string]struct{}{"/data": {}},
}

const storedPassword = "open-sesame"

// storedProject is a project of testdata/projects in a mesh.
type storedProject struct {
	t       *testing.T
	m       *virtual.Mesh
	fixture string
	photos  string // stands for the hosts' directory /srv/photos
}

func withStoredProject(t *testing.T, fixture string, test func(*testing.T, *virtual.Mesh, storedProject)) {
	photos := t.TempDir()
	cfg := virtual.Config{
		Hosts: 2, Seed: 4, Uncounted: true, HostPaths: map[string][]string{"h1": {photos}, "h2": {photos}},
		Entrypoint: func(workload.Spec) []string { return siteConfig.Entrypoint },
	}
	virtual.Run(t, cfg, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		pushed(t, m, savedImage(t, native(siteConfig), "bin/sleep", "bin/exit"), "site", "")
		test(t, m, storedProject{t, m, fixture, photos})
	})
}

func (p storedProject) read(name string) string {
	p.t.Helper()
	text, err := os.ReadFile(filepath.Join("testdata/projects", p.fixture, name))
	if err != nil {
		p.t.Fatal(err)
	}
	return strings.ReplaceAll(string(text), "/srv/photos", p.photos)
}

// checkout writes the project's directory, and returns its path.
func (p storedProject) checkout() string {
	p.t.Helper()
	files := []string{".env", "DB_PASSWORD=" + storedPassword + "\n"}
	for name := range strings.FieldsSeq("sql/1.sql site/theme site/uploads/1.jpg settings.json web.conf app.conf") {
		files = append(files, name, "1")
	}
	dir := composeDir(p.t, "shop", "", files...)
	err := errors.Join(os.WriteFile(dir+"/compose.yaml", []byte(p.read("compose.yaml")), 0o644), os.Mkdir(dir+"/backups", 0o755))
	for name := range strings.FieldsSeq("backups site site/theme site/uploads site/uploads/1.jpg settings.json app.conf") {
		err = errors.Join(err, os.Chown(filepath.Join(dir, name), 1000, 1000))
	}
	if err != nil {
		p.t.Fatal(err)
	}
	return dir
}

// declare gives the mesh the apps that a release has stored, and waits until they run. Only the digests of the image are
// replaced, because they depend on the architecture.
func (p storedProject) declare(release, set string) {
	p.t.Helper()
	req := api.ApplyRequest{Set: set}
	if err := json.Unmarshal([]byte(p.read(release+".json")), &req.Intents); err != nil {
		p.t.Fatal(err)
	}
	req.Intents = req.Intents.WithExplicitHostNetwork() // the default of that release

	expect(p.t, p.m, 0, "", imageApp("resolved", "site", ""), "apply -")
	resolved := p.declared()["resolved"].Run
	expect(p.t, p.m, 0, "", "", "delete --yes resolved")
	for i := range req.Intents.Apps {
		a := &req.Intents.Apps[i]
		a.Run.Digest, a.Run.Layers = resolved.Digest, resolved.Layers
		for name := range a.Secrets {
			req.Secrets = map[string][]byte{name: []byte(storedPassword)}
		}
	}

	p.m.Post("/v1/apply", req, &api.ApplyResponse{})
	for _, a := range req.Intents.Apps {
		if !a.Once {
			p.m.AwaitReady(10*time.Minute, a.Name, 1)
		}
	}
}

func (p storedProject) declared() map[string]intent.App {
	var in intent.Intents
	p.m.Await(time.Minute, "the apps", func(ctx context.Context) error { return p.m.Get(ctx, "/v1/intents", nil, &in) })
	apps := map[string]intent.App{}
	for _, a := range in.Apps {
		apps[a.Name] = a
	}
	return apps
}

// processes describes the version, the processes and the last run of each app.
func (p storedProject) processes() (text string) {
	p.t.Helper()
	for _, app := range slices.Sorted(maps.Keys(p.declared())) {
		st, err := p.m.Status(p.t.Context(), app)
		if err != nil {
			p.t.Fatal(err)
		}
		text += fmt.Sprintln(app, st.Version, p.m.History().Running(app))
		if st.Last != nil {
			text += fmt.Sprintln(app, "run", st.Last.Index)
		}
	}
	return text
}

// volumeFile returns the path of a file below the volumes of an app's running copy.
func (p storedProject) volumeFile(app, name string) string {
	s := p.m.History().Running(app)[0]
	return filepath.Join(p.m.Host(s.Host).CopyDir(s.Copy.String()), "volumes", name)
}

func (p storedProject) wantFile(app, name, text string) {
	p.t.Helper()
	if got, err := os.ReadFile(p.volumeFile(app, name)); string(got) != text {
		p.t.Errorf("%s of %s has %q, want %q: %v", name, app, got, text, err)
	}
}

// The project is refused until it is converted. It then keeps its names and its data.
func TestImagesOfAProjectOfAnEarlierReleaseKeepTheirDataOverAnUpgrade(t *testing.T) {
	for _, set := range []string{"", "shop", "prod"} {
		t.Run("set="+set, func(t *testing.T) {
			withStoredProject(t, "plain", func(t *testing.T, m *virtual.Mesh, p storedProject) {
				p.declare("0.2", set)
				files := [][2]string{{"db", "db/rows"}, {"db", "pg/rows"}, {"db", "dumps/rows"}, {"web-1", "data/rows"}}
				for _, f := range files {
					if err := os.WriteFile(p.volumeFile(f[0], f[1]), []byte(f[1]), 0o644); err != nil {
						t.Fatal(err)
					}
				}

				t.Chdir(p.checkout())
				args := "."
				if set == "prod" {
					args = "--set prod ."
				}
				convert, before, apps := "apply --convert "+args, p.processes(), mustJSON(t, p.declared())
				for _, command := range []string{"plan ", "apply ", "apply --prune --yes --take "} {
					expect(t, m, 1, "ganglion "+convert+"\n", "", command+args)
				}
				mesh := client.New(hidden.With(client.Config{}, m.Up()[0].Client))
				if _, err := mesh.LoadWith(t.Context(), ".", client.LoadOptions{Set: set}); !strings.Contains(fmt.Sprint(err), "apply --convert") {
					t.Errorf("the client loads the project: %v", err)
				}
				expect(t, m, exitChanges, `"own"`, "", "plan --convert "+args)
				want(t, "the apps", mustJSON(t, p.declared()), apps)
				want(t, "the processes", p.processes(), before)
				wantApps(t, m, set+"/db "+set+"/web-1")

				expect(t, m, 0, "", "", convert)
				project := cmp.Or(set, "shop")
				wantApps(t, m, project+"/db "+project+"/web-1")
				for _, f := range files {
					p.wantFile(f[0], f[1], f[1])
				}
				if now := p.declared(); !now["db"].Run.OwnNetwork() || now["db"].Ports["port-9090"].Publish != "8081" || !now["web-1"].Run.ReadOnly {
					t.Errorf("the converted apps: %s", mustJSON(t, now))
				}
				expect(t, m, 0, "nothing to change", "", "apply "+args)
				expect(t, m, 0, "nothing to change", "", convert)
			})
		})
	}
}

// An app with data that only has the name of a service stands in the way of a new project until the app has a set.
func TestProjectRunsBesideAnAppWithDataOnceThatHasASet(t *testing.T) {
	withStoredProject(t, "plain", func(t *testing.T, m *virtual.Mesh, p storedProject) {
		p.declare("0.2", "")
		before := m.History().Running("db")
		wiki := composeDir(t, "wiki", dbOf("wiki")+dataVolume)
		expect(t, m, 1, "ganglion show db | ganglion apply --set OTHER -", "", "apply "+wiki)

		shown, _ := onMesh(t, m, "", "show", "db")
		expect(t, m, 0, "", shown.out, "apply --set shop -")
		expect(t, m, 1, "leave out --convert", "", "apply --convert "+wiki)
		expect(t, m, 0, "", "", "apply "+wiki)
		wantApps(t, m, "shop/db /web-1 wiki/wiki-db")
		want(t, "the process of db", fmt.Sprint(m.History().Running("db")), fmt.Sprint(before))
	})
}

// withReappliedProject declares the project shop as a release has stored it, and applies its files, which must restart nothing.
func withReappliedProject(t *testing.T, release string, then func(p storedProject, dir string)) {
	withStoredProject(t, "shop", func(t *testing.T, m *virtual.Mesh, p storedProject) {
		// Another project of the same files brings the packages to the mesh.
		dir := p.checkout()
		expect(t, m, 0, "", "", "apply --detach -p seed "+dir)
		expect(t, m, 0, "", "", "delete --yes seed")
		p.declare(release, "shop")

		before := p.processes()
		expect(t, m, 0, "", "", "apply "+dir)
		expect(t, m, 0, "nothing to change", "", "apply "+dir)
		want(t, "the processes", p.processes(), before)
		then(p, dir)
	})
}

func TestReapplyingAStoredProjectRestartsNoCopy(t *testing.T) {
	for _, release := range []string{"0.3", "0.4", "0.5"} {
		t.Run(release, func(t *testing.T) { withReappliedProject(t, release, func(storedProject, string) {}) })
	}
}

// A project of release 0.3 restarts nothing, and then keeps its uploads.
func TestComposeMountsOfRelease03SurviveAnUpgradeWithoutARestart(t *testing.T) {
	withReappliedProject(t, "0.3", func(p storedProject, dir string) {
		if err := errors.Join(os.RemoveAll(dir+"/site/uploads"), os.WriteFile(dir+"/site/theme", []byte("2"), 0o644)); err != nil {
			p.t.Fatal(err)
		}
		expect(p.t, p.m, 0, "", "", "apply "+dir)
		p.wantFile("shop-web", "site/theme", "2")
		p.wantFile("shop-web", "site/uploads/1.jpg", "1")
	})
}
