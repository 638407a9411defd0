package compose

import (
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/load/compose/model"
)

// checkout is a directory of a project, whose files all have one owner.
type checkout struct {
	fstest.MapFS
	owner string
}

func (c checkout) Owner(fs.FileInfo) string { return c.owner }

var usedCheckout = checkout{owner: "1000:1000", MapFS: fstest.MapFS{
	"site/index.php": {Mode: 0o644}, "site/img/1.jpg": {Mode: 0o644}, "movies": {Mode: fs.ModeDir | 0o777}, "data/app.conf": {Mode: 0o644},
	"settings.json": {Mode: 0o666}, "app.conf": {Mode: 0o644}, "run.sh": {Mode: 0o755}, "mixed/cache": {Mode: fs.ModeDir | 0o777}, "mixed/a": {Mode: 0o644},
}}

func (c checkout) convert(t *testing.T, services string, o Options) (Result, error) {
	t.Helper()
	o.Dir, o.Direct = "/srv/p", true
	o.Examine = func(name string) (LocalPathInfo, error) { return InspectLocalPath(c, strings.TrimLeft(name, "./")) }
	src := "{name: p, volumes: {up: , media: {name: media}}, services: {" + strings.ReplaceAll(services, ": [", ": {image: x, volumes: [") + "}}"
	m, err := model.Load(model.Input{Dir: o.Dir, Files: []string{"compose.yaml"}, ReadFile: fstest.MapFS{"compose.yaml": {Data: []byte(src)}}.ReadFile})
	if err != nil {
		t.Fatal(err)
	}
	return Apps(m, o)
}

func (c checkout) must(t *testing.T, services string, o Options) Result {
	t.Helper()
	r, err := c.convert(t, services, o)
	if err != nil {
		t.Fatalf("%s: %v", services, err)
	}
	return r
}

func chosen(source, target, as string) string {
	return fmt.Sprintf("{type: bind, source: %s, target: %s, x-ganglion: {as: %s}}", source, target, as)
}

func TestEachMountSyntaxIsConverted(t *testing.T) {
	for services, want := range map[string]string{
		`a: ["./site:/s"]}`:           `volume "site" { path = "/s" source = "./site" keep_first = true owner = "1000:1000" }`,
		`a: ["./movies:/m"]}`:         `volume "movies" { path = "/m" owner = "1000:1000" mode = "0777" }`,
		`a: ["./mixed:/m"]}`:          `--copy-data keeps all owners`,
		`a: ["./settings.json:/s"]}`:  `volume "settings-json" { path = "/s" source = "./settings.json" file = "s" owner = "1000:1000" mode = "0666" }`,
		`a: ["./app.conf:/etc/app"]}`: `file "/etc/app" { source = "./app.conf" owner = "1000:1000" writable = true }`,
		`a: ["./run.sh:/run.sh"]}`:    `file "/run.sh"`,
		`a: ["up:/u:nocopy"]}`:        `volume "up" { path = "/u" mode = "0755" }`,
		`a: ["media:/m"]}`:            `media is not shared with other projects`,
		`a: ["../downloads:/d"]}`:     `../downloads is not shared with other projects`,

		`a: ["./settings.json:/s"], scale: 2}`:     `./settings.json is a copy, whose changes your next edit discards`,
		`a: ["up:/u:nocopy"]}, b: ["up:/u"]}`:      `nocopy has no effect`,
		`a: ["./site:/s", "./site/index.php:/i"]}`: `volume "index-php" { path = "/i" source = "./site/index.php" file = "i"`,

		`a: [` + chosen("./site", "/s", "bind") +
			`]}, b: ["./site/img:/i:ro"]}`: `mount "/i" { host = "/srv/p/site/img" read_only = true } volume "state" {} place { with = ["p-a"] }`,
		`a: [` + chosen("./app.conf", "/c, read_only: true", "bind") + `]}`:    `mount "/c" { host = "/srv/p/app.conf" read_only = true } volume "state" {}`,
		`a: [` + chosen("./data", "/etc/app", "source") + `]}`:                 `volume "data" { path = "/etc/app" source = "./data" owner`,
		`a: [` + chosen("./site", "/s", "data") + `]}`:                         `bring them along with apply --copy-data`,
		`a: [` + chosen("./site", "/s", "file") + `]}`:                         `file "/s" { source = "./site" writable = true }`,
		`a: [` + chosen("./app.conf", "/etc/app", "data") + `]}`:               `file = "app"`,
		`a: [` + chosen("./app.conf", "/c", "data") + `], scale: 2}`:           `several copies cannot share the file`,
		`a: [` + chosen("./absent", "/s", "source") + `]}`:                     `cannot be a source, because it is missing`,
		`a: [` + chosen("./site", "/s", "volume") + `]}`:                       `"volume" is not data, source, file or bind`,
		`a: [{type: volume, source: up, target: /u, x-ganglion: {as: bind}}]}`: `only a mount of type bind`,

		`a: [{type: bind, source: /srv/up, target: /u, x-ganglion: {same_on_all_hosts: true}}]}`: `mount "/u" { host = "/srv/up" same_on_all_hosts = true } restart`,

		`a: [` + chosen("./site", "/s", "bind") + `, ` + chosen("./site", "/t", "file") + `]}`: `has another form`,
	} {
		r, err := usedCheckout.convert(t, services, Options{})
		if got := fmt.Sprint(printed(t, r.Intents.Apps...), r.Notes, r.Mounts, err); !strings.Contains(got, want) {
			t.Errorf("%s:\n got %s\nwant %s", services, got, want)
		}
	}
}

const allForms = `a: ["./site:/s", "./movies:/m", "./settings.json:/j", "./app.conf:/etc/app", "up:/u:nocopy"]}, b: ["./site/img:/i"]}`

func TestMountConversionsAreExplainedOnlyOnFirstApplyAndInPlans(t *testing.T) {
	first := usedCheckout.must(t, allForms, Options{})
	const want = `[p-a: ./site is a volume that gets your edits; ./movies is a volume that gets no edits; ` +
		`./settings.json is a volume of one file (add :ro if the app only reads it); ./app.conf is a copy, whose changes your next edit discards; up is a volume ` +
		`p-b: ./site/img is a volume of p-a ` +
		`the apps' writes will not reach ./app.conf, ./movies, ./settings.json, ./site, ./site/img, nor a backup of these paths; ` +
		`x-ganglion: {as: bind} on a mount keeps a real bind mount]`
	if got := fmt.Sprint(first.Mounts); got != strings.Replace(want, "; up is a volume", "", 1) {
		t.Errorf("the first apply: %s", got)
	}
	o := Options{Apps: deployed("p", first)}
	if again := usedCheckout.must(t, allForms, o); len(again.Mounts)+len(again.Notes) > 0 {
		t.Errorf("the next apply: %v %v", again.Mounts, again.Notes)
	}
	o.AllMounts = true
	if got := fmt.Sprint(usedCheckout.must(t, allForms, o).Mounts); got != want {
		t.Errorf("a plan: %s", got)
	}
	other := usedCheckout.must(t, `a: ["media:/m"]}`, Options{Set: "other"})
	if got := fmt.Sprint(usedCheckout.must(t, `a: ["media:/m"]}`,
		Options{Apps: deployed("other", other)}).Mounts); !strings.Contains(got, "not shared with app other-a") {
		t.Errorf("a volume that two projects name: %s", got)
	}
}

func TestComposeMountsStayTheSameWhenAppliedFromAnotherCheckout(t *testing.T) {
	first := usedCheckout.must(t, allForms, Options{})
	for _, lacks := range [][]string{nil, {"site/img/1.jpg"}, {"site/img/1.jpg", "site/index.php", "movies", "settings.json"}} {
		fresh := checkout{owner: "1001:1001", MapFS: maps.Clone(usedCheckout.MapFS)}
		maps.DeleteFunc(fresh.MapFS, func(name string, _ *fstest.MapFile) bool { return slices.Contains(lacks, name) })
		if diff := intent.Diff(first.Intents, fresh.must(t, allForms, Options{Apps: deployed("p", first)}).Intents); len(diff) > 0 {
			t.Errorf("without %v: %+v", lacks, diff)
		}
	}
}

func TestCopyDataOptionImportsABindMountedDirectory(t *testing.T) {
	r := usedCheckout.must(t, `a: ["./site:/s", "./settings.json:/j", `+chosen("./data", "/d", "source")+`]}`, Options{CopyData: true})
	if want := []LocalDataImport{{"p-a", "site", "./site"}}; fmt.Sprint(r.Data) != fmt.Sprint(want) {
		t.Errorf("%v", r.Data)
	}
}
