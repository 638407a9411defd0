package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/internal/load"
)

const (
	webHCL  = "app \"web\" {\n  run {\n    command = [\"sleep\", \"inf\"]\n  }\n}\n"
	webJSON = `{"apps":[{"name":"web","run":{"command":["sleep","inf"]}}]}` + "\n"
)

// fromWindows returns text as Notepad and as PowerShell save it. The text is ASCII.
func fromWindows(text string) []string {
	text = strings.ReplaceAll(text, "\n", "\r\n")
	return []string{"\ufeff" + text, "\xff\xfe" + strings.Join(strings.Split(text, ""), "\x00") + "\x00"}
}

func TestInputFilesInWindowsEncodingsAreAccepted(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "file")
	for _, text := range append(fromWindows(webHCL), fromWindows(webJSON)...) {
		if r := (invocation{stdin: text}).run(t, "validate", "-"); r.code != 0 || !strings.Contains(r.out, "1 app") {
			t.Errorf("intents %q: %+v", text, r)
		}
	}
	for _, text := range fromWindows("RWkey\n") {
		if got, err := readKeyArg([]string{writeFile(t, file, text)}); err != nil || got != "RWkey\n" {
			t.Errorf("key %q: %q, %v", text, got, err)
		}
	}
	rule := writeFile(t, filepath.Join(dir, "r.hcl"), "reflex \"r\" {\n when = \"!leader.known\"\n act = [emit(\"x\")]\n}\n")
	for _, text := range fromWindows("1s host leader.known = false\n") {
		if r := (invocation{stdin: text}).run(t, "reflex", "test", rule, "--story", "-"); r.code != 0 || !strings.Contains(r.out, "emit") {
			t.Errorf("story %q: %+v", text, r)
		}
	}
	f := newFakeAgent(t)
	f.answer("POST /v1/join", api.Errorf(api.CodeRejected, "no"))
	for _, text := range fromWindows("secret\n") {
		f.run("join", "h1", "--token-file", writeFile(t, file, text))
		if _, body := f.request("/v1/join"); !strings.Contains(string(body), `"secret"`) {
			t.Errorf("token %q: %s", text, body)
		}
	}
}

func TestHiddenFilesAreIgnored(t *testing.T) {
	dir := t.TempDir()
	for name, text := range map[string]string{"web.hcl": webHCL, "._web.hcl": "\x00\x05", "._main.go": "\x00\x05"} {
		writeFile(t, filepath.Join(dir, name), text)
	}
	for _, command := range []string{"validate", "fmt"} {
		if r := (invocation{}).run(t, command, dir); r.code != 0 {
			t.Errorf("%s: %+v", command, r)
		}
	}
}

func TestParseErrorNamesAnInvisibleCharacter(t *testing.T) {
	const text, named = "name =\u00a0\"h1\"\n", "U+00A0, a non-breaking space"
	if r := (invocation{stdin: text}).run(t, "fmt", "-"); !strings.Contains(r.firstLine(), named) {
		t.Errorf("fmt: %+v", r)
	}
}

func TestEmptyFilePrunesNothing(t *testing.T) {
	f := newFakeAgent(t)
	f.answer("POST /v1/apply", api.ApplyResponse{})
	empty := writeFile(t, filepath.Join(t.TempDir(), "team.hcl"), "")
	for _, command := range []string{"apply", "plan"} {
		if r := f.run(command, "--prune", "--set", "team", empty); r.code == 0 || !strings.Contains(r.firstLine(), "it declares nothing") {
			t.Errorf("%s: %+v", command, r)
		}
	}
	for text, code := range map[string]int{`{}`: exitUsage, `{"apps":[]}`: 0} {
		i := invocation{stdin: text, env: map[string]string{"GANGLION_ADDR": f.addr}}
		if r := i.run(t, "apply", "--prune", "--yes", "--set", "team", "-"); r.code != code {
			t.Errorf("%s: %+v", text, r)
		}
	}
	if n := f.count("/v1/apply"); n != 1 {
		t.Errorf("applied %d times", n)
	}
}

func TestLabelsCannotForgeOutput(t *testing.T) {
	want(t, "labels", labelText(map[string]string{"zone": "ü\nFAKE", "esc": "\x1b[2J"}), `esc=\x1b[2J,zone=ü\nFAKE`)
}

func TestLikelyMistakesAreWarnedOf(t *testing.T) {
	const reflex = "reflex \"r\" {\n scope = \"unit:nginx\"\n when = \"unit.state == 'failed'\"\n act = [emit(\"x\")]\n}\n"
	const app = "app \"web\" {\n schedule = \"0 0 */2 * MON\"\n run { command = [\"/web\"] }\n place {\n" +
		" require = [\"zone != c\", \"Zone != 'c'\"]\n spread = \"zone\"\n hosts = [\"h1\", \"far-away\"]\n avoid = [\"db\"]\n }\n}\n"
	const ofReflex = `warning: reflex r: scope: no unit is called "nginx"; write its whole name, as in "unit:nginx.service"` + "\n"
	const ofLabels = `warning: app.web.place.require[0]: no host has the label "c", so it counts as empty; set it in labels of a host block or of agent.hcl, or write a value in quotes` + "\n" +
		`warning: app.web.place.require[1]: no host has the label "Zone", so it counts as empty; did you mean "zone"?` + "\n" +
		`warning: app.web.place.hosts: the mesh has no host "far-away"; ganglion hosts lists them` + "\n" +
		`warning: app.web.place.avoid: app "db" is not declared, so the rule has no effect until it is` + "\n"
	want(t, "validate", invocation{stdin: app + reflex}.run(t, "validate", "-").errs, ofReflex)
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 1, Labels: map[string]map[string]string{"h1": {"zone": "c"}}}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		plan, _ := onMesh(t, m, app+reflex, "plan", "-")
		want(t, "plan", plan.errs, ofLabels+ofReflex)
		apply, _ := onMesh(t, m, app+reflex, "apply", "--detach", "-")
		want(t, "apply", apply.errs, ofReflex+ofLabels)
		shown, _ := onMesh(t, m, "", "show", "web")
		if again, _ := onMesh(t, m, app, "plan", "-"); !strings.Contains(shown.out, "&MON") || strings.Contains(again.out, "schedule") {
			t.Errorf("apply and plan do not make the days explicit:\n%s%s", shown.out, again.out)
		}
	})
}

func TestUppercaseHCLExtensionAndDecimalCountInJSONAreAccepted(t *testing.T) {
	dir := t.TempDir()
	for name, app := range map[string]string{"one.hcl": "one", "TWO.HCL": "two"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(`app "`+app+`" {`+"\nrun { command = [\"x\"] }\n}"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	l := load.Loader{Stdin: strings.NewReader(`{"apps": [{"name": "a", "count": 20.00, "run": {"command": ["1.0"]}, "resources": {"cpu": 1.05}}]}`)}
	if in, err := l.Intents(t.Context(), dir); err != nil || len(in.Apps) != 2 {
		t.Errorf("the directory has %+v: %v", in, err)
	}
	if in, err := l.Intents(t.Context(), "-"); err != nil || in.Apps[0].Copies() != 20 || in.Apps[0].Run.Command[0] != "1.0" || in.Apps[0].Resources.CPU != 1.05 {
		t.Errorf("the JSON has %+v: %v", in, err)
	}
}

// The files are sparse. A command that read one would run out of memory or time.
func TestHugeInputIsRefusedUnread(t *testing.T) {
	dir := t.TempDir()
	sparse := func(name, head string) string {
		path := writeFile(t, filepath.Join(dir, name), head)
		if err := os.Truncate(path, 17<<30); err != nil {
			t.Fatal(err)
		}
		return path
	}
	if err := os.Mkdir(filepath.Join(dir, "site"), 0o755); err != nil {
		t.Fatal(err)
	}
	huge, archive := sparse("site/huge", "x"), sparse("huge.tgz", "\x1f\x8b")
	declare := func(name, body string) string {
		return writeFile(t, filepath.Join(dir, name), "app \"web\" {\n run {\n command = [\"/bin/true\"]\n"+body+"\n}\n}\n")
	}

	f := newFakeAgent(t)
	for _, c := range []struct {
		want string
		args []string
	}{
		{"larger than 16 GiB", []string{"validate", declare("dir.hcl", `artifact = "./site"`)}},
		{"larger than 16 GiB", []string{"validate", declare("file.hcl", "}\nfile \"data\" {\n source = \"./site\"")}},
		{"larger than 16 GiB", []string{"artifact", "push", huge}},
		{"larger than 4 GiB", []string{"artifact", "push", archive}},
		{"larger than 4 GiB", []string{"upgrade", huge}},
		{"more than 1 MiB", []string{"fmt", huge}},
		{"more than 1 MiB", []string{"fmt", "/dev/zero"}},
		{"more than 4 MiB", []string{"join", "h1", "--token-file", huge}},
		{"more than 4 MiB", []string{"login", "127.0.0.1:1", "--token-file", huge}},
		{"more than 4 MiB", []string{"recover", "--from", dir, "--password-file", huge}},
		{"more than 64 KiB", []string{"artifact", "trust", "key", huge}},
	} {
		if r := f.run(c.args...); r.code == 0 || !strings.Contains(r.firstLine(), c.want) {
			t.Errorf("%q: %+v, want %q", c.args, r, c.want)
		}
	}

	if r := (invocation{stdin: strings.Repeat("\n", 2<<20)}).run(t, "fmt", "-"); r.code == 0 || !strings.Contains(r.errs, "standard input: it has more than") {
		t.Errorf("fmt -: %d, %q", r.code, r.errs)
	}
	env := map[string]string{"GANGLION_ADDR": "https://127.0.0.1:1", "GANGLION_CERT": huge, "GANGLION_KEY": huge, "GANGLION_CA": huge}
	if r := (invocation{env: env}).run(t, "status"); !strings.Contains(r.errs, "more than 4 MiB") {
		t.Errorf("GANGLION_CERT: %+v", r)
	}
}
