package compose

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"strings"
	"testing"
	"testing/fstest"
	"unicode"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/hcl"
	"github.com/ganglion-mesh/ganglion/internal/load/compose/model"
)

var update = flag.Bool("update", false, "rewrite testdata/*.hcl")

// neighbours are the files beside every Compose file in these tests.
var neighbours = map[string]string{
	".env":      "DB_PASSWORD=hunter2\nHIDDEN=amqp://u:hunter2@mq\nPLAIN=hunter\nEMPTY=\nSET=yes\nAUTH_URL=http://shop\nNO_PASSWORD=true\n",
	"web.env":   "# the shop\nMODE=prod\nTZ=UTC\nAPI_TOKEN=hunter2\n",
	"other.env": "API_TOKEN=hunter2b\n",
	"pw.txt":    "hunter2\n", "plain": "x", "a.conf": "x", "app.db": "x", "init.sql": "x", "Dockerfile": "FROM x",
	"html/index.html": "x", "html/img/a.png": "x", "conf/a.conf": "x", "sql/1.sql": "x", "example.org/a": "x",
	"pg/PG_VERSION": "17", "uploads/a.png": "x", "void/.gitkeep": "",
}

// try loads and converts a project. A file that the reader refuses is an error of type *model.Problem.
func try(src string, files map[string]string, o Options) (Result, error) {
	disk := fstest.MapFS{"compose.yaml": {Data: []byte(src)}}
	for name, text := range files {
		disk[name] = &fstest.MapFile{Data: []byte(text)}
	}
	o.Dir, o.Home = "/srv/My Shop", "/home/me"
	o.ReadFile = func(name string) ([]byte, error) { return fs.ReadFile(disk, strings.TrimLeft(path.Clean(name), "/")) }
	o.Examine = func(name string) (LocalPathInfo, error) {
		return InspectLocalPath(disk, strings.TrimLeft(path.Clean(name), "/"))
	}
	m, err := model.Load(model.Input{Dir: o.Dir, ReadFile: o.ReadFile})
	if err != nil {
		return Result{}, err
	}
	return Apps(m, o)
}

// convert converts a project, and checks what holds for every result.
func convert(t *testing.T, src string, o Options) (Result, error) {
	t.Helper()
	result, err := try(src, neighbours, o)
	text := checkResult(t, result, err)
	if !o.Secrets {
		text += fmt.Sprintf("%s %+v", result.HCL, result.Intents)
	}
	if strings.Contains(text, "hunter2") {
		t.Errorf("a password shows in:\n%s", text)
	}
	return result, err
}

// checkResult returns the notes and the error.
func checkResult(t *testing.T, result Result, err error) (text string) {
	t.Helper()
	if text = fmt.Sprint(err, result.Notes); strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) && r != '\n' }) {
		t.Errorf("not text: %q", text)
	}
	if result.HCL != nil {
		if back, err := hcl.Parse("out.hcl", result.HCL); err != nil || len(intent.Diff(result.Intents, back)) > 0 {
			t.Fatalf("%v, %v:\n%s", err, intent.Diff(result.Intents, back), result.HCL)
		}
	}
	return text
}

func must(t *testing.T, src string, o Options) Result {
	t.Helper()
	result, err := convert(t, src, o)
	if err != nil {
		t.Fatalf("%s: %v", src, err)
	}
	return result
}

// printed returns the HCL of apps in one line.
func printed(t *testing.T, apps ...intent.App) (text string) {
	t.Helper()
	for _, a := range apps {
		out, err := hcl.Print(intent.Intents{Apps: []intent.App{a}})
		if err != nil {
			t.Fatal(err)
		}
		text += string(out)
	}
	return strings.Join(strings.Fields(text), " ")
}

// deployed returns the apps of a result as the mesh has them.
func deployed(set string, r Result) (apps []DeployedApp) {
	for _, a := range r.Intents.Apps {
		apps = append(apps, DeployedApp{set, a.WithDefaults()})
	}
	return apps
}

func read(t testing.TB, name string) []byte {
	src, err := os.ReadFile("testdata/" + name)
	if err != nil {
		t.Fatal(err)
	}
	return src
}

func TestExampleProjectsConvertToTheirGoldenHCL(t *testing.T) {
	for _, name := range []string{"shop", "photos"} {
		got := must(t, string(read(t, name+".yaml")), Options{}).HCL
		if *update {
			os.WriteFile("testdata/"+name+".hcl", got, 0o644)
		}
		if !bytes.Equal(got, read(t, name+".hcl")) {
			t.Errorf("%s:\n%s", name, got)
		}
	}
}

func TestConversionKeepsNamesAndVolumes(t *testing.T) {
	const src = `
services:
  db: {image: postgres, volumes: ["./pg:/var/lib/pg", "/srv/dumps:/dumps"], ports: ["127.0.0.1:5432:5432"]}
  Web_1: {image: web, environment: {DB: "db:5432"}, volumes: ["./void:/a"]}`
	var earlier Result // as release 0.2 has converted src
	earlier.Intents.Apps = []intent.App{
		{Name: "db", Run: intent.Run{Image: "postgres"}, Volumes: map[string]intent.Volume{"pg": {Path: "/var/lib/pg"}, "dumps": {Path: "/dumps"}}},
		{Name: "web-1", Run: intent.Run{Image: "web"}, Volumes: map[string]intent.Volume{"void": {Path: "/a"}}},
	}
	got := must(t, src, Options{Direct: true, Apps: deployed("myshop", earlier)})
	for i, a := range got.Intents.Apps {
		if was := earlier.Intents.Apps[i]; a.Name != was.Name || !maps.Equal(a.Volumes, was.Volumes) || !a.Run.OwnNetwork() || a.Service == "" {
			t.Errorf("before: %s\n after: %s", printed(t, was), printed(t, a))
		}
	}
	again := must(t, src, Options{Direct: true, Apps: deployed("myshop", got)})
	if diff := intent.Diff(got.Intents, again.Intents); len(diff) > 0 {
		t.Errorf("the next apply changes %+v", diff)
	}
}

func TestComposeProjectsWithSimilarNamesGetDistinctAppsAndSecrets(t *testing.T) {
	const service = `{image: x, environment: {PW: $DB_PASSWORD}}`
	mesh := Options{Direct: true, SecretSets: map[string]string{"a-b-db-password": ""}}
	mesh.Apps = []DeployedApp{{"", intent.App{Name: "a-b-db"}}}
	for _, project := range [][2]string{{"a", "b-db"}, {"a-b", "db"}, {"a_b", "db"}, {strings.Repeat("x", 70), "db"}, {strings.Repeat("x", 71), "db"}} {
		src, set := fmt.Sprintf("{name: %s, services: {%s: %s}}", project[0], project[1], service), AppSetNameForProject(project[0])
		first := must(t, src, mesh)
		for _, d := range mesh.Apps {
			if d.Spec.Name == first.Intents.Apps[0].Name || d.Set == set {
				t.Errorf("%s takes app %s of set %q", src, d.Spec.Name, d.Set)
			}
		}
		for name := range first.Secrets {
			if owner, taken := mesh.SecretSets[name]; taken {
				t.Errorf("%s takes secret %s of set %q", src, name, owner)
			}
			mesh.SecretSets[name] = set
		}
		mesh.Apps = append(mesh.Apps, deployed(set, first)...)
		if diff := intent.Diff(first.Intents, must(t, src, mesh).Intents); len(diff) > 0 {
			t.Errorf("%s: the next apply changes %+v", src, diff)
		}
	}
}

func TestPasswordsBecomeSecrets(t *testing.T) {
	const src = `
services:
  a:
    image: x
    command: [serve, --requirepass, $PLAIN]
    env_file: web.env
    environment: {URL: "pg://u:${DB_PASSWORD}@db/$SET", OTHER: $PLAIN, SITE: $AUTH_URL, OPEN: $NO_PASSWORD}
    healthcheck: {test: "ping -p$DB_PASSWORD"}
    secrets: [pw]
  b: {image: x, env_file: other.env}
secrets: {pw: {file: pw.txt}}`
	got := must(t, src, Options{Direct: true})
	want := map[string][]byte{
		"myshop-db-password": []byte("hunter2"), "myshop-api-token": []byte("hunter2"), "myshop-b-api-token": []byte("hunter2b"),
		"myshop-plain": []byte("hunter"), "myshop-pw": []byte("hunter2\n"),
	}
	if !maps.EqualFunc(got.Secrets, want, bytes.Equal) {
		t.Errorf("%q", got.Secrets)
	}
	text := printed(t, got.Intents.Apps...)
	for _, part := range []string{
		`"pg://u:${secret.myshop-db-password.value}@db/yes"`, `OTHER = "${secret.myshop-plain.value}"`, `SITE = "http://shop"`, `OPEN = "true"`,
		`"ping -p${secret.myshop-db-password.value}"`, `file "/run/secrets/pw" { content = "${secret.myshop-pw.value}"`,
	} {
		if !strings.Contains(text, part) {
			t.Errorf("no %s in %s", part, text)
		}
	}
	if got := must(t, src, Options{Secrets: true}); !bytes.Contains(got.HCL, []byte("pg://u:hunter2@db")) {
		t.Errorf("--secrets:\n%s", got.HCL)
	}
}

// TestConversionWarningsHidePasswords puts a password into each place from which a note quotes.
func TestConversionWarningsHidePasswords(t *testing.T) {
	for _, keys := range []string{
		`image: "X $S"`, `user: "a b$S"`, `working_dir: $S`, `ports: [$S]`, `stop_signal: $S`, `restart: $S`, `pid: $S`,
		`volumes: ["./$S.conf:/x.conf"]`, "volumes: [{type: bind,\n source: ./$S.conf,\n target: /x.conf}]", "devices: [{\nsource: $S}]",
		"entrypoint: ../$S,\n command: x", "healthcheck: {\ntest: [CMD, ../$S]}", `mem_limit: $S`, `environment: {GANGLION_A: $S}`,
	} {
		convert(t, caseFile(strings.ReplaceAll(keys, "$S", "$DB_PASSWORD")), Options{Direct: true})
	}
}

func TestRefusedComposeFileListsEveryUnsupportedSetting(t *testing.T) {
	const src = `services:
  a:
    image: x
    environmentt: {A: b}
    volumes: [/var/run/docker.sock:/var/run/docker.sock]
    attach: true
    logging: {driver: none}
`
	_, err := convert(t, src, Options{Direct: true})
	const want = `compose.yaml:4: myshop-a: environmentt is no key of Compose; did you mean environment?
compose.yaml:5: myshop-a: "/var/run/docker.sock" needs Docker: no Docker engine runs the copies, so the program would not find them there
to run the project with these differences, add --accept docker.sock,environmentt`
	if fmt.Sprint(err) != want {
		t.Errorf("%v", err)
	}
	if _, err := convert(t, src, Options{Direct: true, Accept: []string{"docker.sock"}}); strings.Count(fmt.Sprint(err), "\n") != 1 {
		t.Errorf("one key accepted: %v", err)
	}
	for _, o := range []Options{{Accept: []string{"docker.sock", "environmentt"}}, {Accept: []string{AcceptAll}}} {
		o.Direct = true
		if notes := must(t, src, o).Notes; len(notes) != 3 || notes[0].String() != "these keys have no effect: attach, logging" {
			t.Errorf("%v: %v", o.Accept, notes)
		}
	}
}

func TestOversizedComposeFilesAreRefused(t *testing.T) {
	repeat := func(n int, format string) (text string) {
		for i := range n {
			text += fmt.Sprintf(format, i)
		}
		return text
	}
	for want, src := range map[string]string{
		"no services":                    "services: {}",
		"turn one on with --profile":     "services: {a: {image: x, profiles: [p]}}",
		"at most 1000 are allowed":       "services: {" + repeat(intent.MaxApps+1, "s%d: {image: x},") + "}",
		"entries have no equivalent":     "services: {a: {image: x, security_opt: [" + repeat(maxFindings+1, "x%d,") + "]}}",
		"mounts; at most 2000":           "services: {a: {image: x, volumes: [" + repeat(maxMounts+1, "/%d,") + "]}}",
		"variables; at most 1024":        "services: {a: {image: x, environment: [" + repeat(intent.MaxEnv+1, "A%d=1,") + "]}}",
		"the volume at \"/99\" cannot b": "services: {a: {image: x, volumes: [" + repeat(intent.MaxVolumes, "/%d,") + "/99]}}",
	} {
		if _, err := convert(t, src, Options{Direct: true}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %.300v, want %s", err, want)
		}
	}
}

// FuzzApps checks that a project is either refused, or gives valid apps that a second apply leaves as they are.
func FuzzApps(f *testing.F) {
	f.Add(string(read(f, "shop.yaml")), false, false)
	f.Add(string(read(f, "photos.yaml")), true, true)
	f.Add(shopWith(places{
		"project": "{backup: a, backup_target: {a: {repository: /a, password: a}}, notify: {a: {url_secret: a, body: a}}}",
		"db":      "{mirror: true, update: {canary: 1}, place: {avoid: web}}",
	}), false, false)
	for i, tc := range cases {
		f.Add(caseFile(tc.keys), i%2 == 0, i%5 == 0)
	}
	f.Fuzz(func(t *testing.T, src string, direct, hostNetwork bool) {
		o := Options{Set: "s", Direct: direct, HostNetwork: hostNetwork, Accept: []string{AcceptAll}}
		result, err := try(src, neighbours, o)
		checkResult(t, result, err)
		if e, refused := errors.AsType[*Error](err); refused && len(e.Keys) > 0 {
			t.Errorf("all keys are accepted: %v", err)
		}
		if err != nil {
			return
		}
		o.Apps = deployed(o.Set, result)
		if again, err := try(src, neighbours, o); err != nil || len(intent.Diff(result.Intents, again.Intents)) > 0 {
			t.Errorf("the next apply: %v, %+v", err, intent.Diff(result.Intents, again.Intents))
		}
	})
}
