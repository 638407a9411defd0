package model_test

import (
	"errors"
	"fmt"
	"io/fs"
	"reflect"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"unicode"
	"unicode/utf16"

	"github.com/ganglion-mesh/ganglion/internal/load/compose/model"
	"github.com/ganglion-mesh/ganglion/internal/testkit/composetest"
)

type files = map[string]string

func input(project files) model.Input {
	return model.Input{Dir: "/home/me/shop", ReadFile: func(name string) ([]byte, error) {
		if _, isDir := project[name+"/"]; isDir {
			return nil, &fs.PathError{Op: "read", Path: name, Err: syscall.EISDIR}
		}
		if text, ok := project[name]; ok {
			return []byte(text), nil
		}
		return nil, fs.ErrNotExist
	}}
}

func load(t *testing.T, in model.Input) *model.Project {
	t.Helper()
	p, err := model.Load(in)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// service is a Compose file whose service a has these keys.
func service(keys string) string { return "services:\n  a: {image: x, " + keys + "}\n" }

func TestReadsSmallProjectsAsComposeGoDoes(t *testing.T) {
	for name, project := range map[string]files{
		"anchors": {"compose.yml": "x-a: &a {image: a, user: a}\nx-b: &b {user: b, tty: true}\nservices:\n  a: {<<: [*a, *b], image: own}\n  b: *a\n"},
		"COMPOSE_FILE": {
			".env": "COMPOSE_PATH_SEPARATOR=;\nCOMPOSE_FILE=a.yaml;more/b.yaml", "a.yaml": service("user: a"),
			"more/b.yaml": service("volumes: [./x:/x]"), "compose.override.yaml": service("user: b"),
		},
		"old names":         {"docker-compose.yml": "version: '2'\n" + service("user: a"), "docker-compose.override.yml": service("user: b")},
		"a removed service": {"compose.yaml": service("") + "  b: {image: y}\n", "compose.override.yaml": "services: {b: !reset null}"},
		"include with settings": {
			"compose.yaml": "include: [{path: [p/a.yaml, p/b.yaml], project_directory: q, env_file: e}]\nservices: {a: {user: me}}",
			"p/a.yaml":     service("volumes: [./$D:/d], build: {target: t}"), "p/b.yaml": service("hostname: $D"), "e": "D=d", "q/f": "",
		},
		"extends through two files": {
			"compose.yaml": "services: {b: {extends: {file: p/a.yaml, service: a}}}",
			"p/a.yaml":     service("extends: {file: q/a.yaml, service: a}"), "p/q/a.yaml": service("volumes: [../x:/x]"),
		},
		"optional dependency": {
			"compose.yaml": service("depends_on: {b: {condition: service_started, required: false}}") + "  b: {image: y, profiles: [p], env_file: none}\n",
		},
		"shared namespace": {"compose.yaml": service("network_mode: 'service:b'") + "  b: {image: y}\n"},
		"resources": {"compose.yaml": service("networks: [n], volumes: ['vol:/v', 'C:\\d:/d:ro']") +
			"networks: {n: {external: {name: other}}, m: {external: true}}\nvolumes: {vol: {driver: local, driver_opts: {o: bind, type: none, device: ./v}}}"},
		"label file":    {"compose.yaml": service("label_file: l, labels: [a=own]"), "l": "a=1\nb=${a}2"},
		"odd variables": {"compose.yaml": service("environment: [my-key=1, 'A:B=2', 2FA=3, 'J=${J:-{}}', 'T=Cafe\u0301', 'P=5$ $1']")},
		"many variables": {"compose.yaml": service("env_file: e"), "e": func() (text string) {
			for i := range 1000 {
				text += fmt.Sprintf("V%d=%d\n", i, i)
			}
			return text
		}()},
	} {
		t.Run(name, func(t *testing.T) {
			if err := compare(t, write(t, project), nil); err != nil {
				t.Errorf("both readers refuse it: %v", err)
			}
		})
	}
}

// Each project has the secret s3cr3t in .env, unless it has a .env of its own.
func TestRefusalsNameTheLineAndNoSecret(t *testing.T) {
	laughs := "a0: &a0 [x, x, x, x, x, x, x, x, x, x]\n"
	doubling := "A=xxxxxxxx\n" + strings.Repeat("A=$A$A\n", 60)
	for i := 1; i < 10; i++ {
		laughs += fmt.Sprintf("a%d: &a%d [%s]\n", i, i, strings.Repeat(fmt.Sprintf("*a%d,", i-1), 10))
	}
	for want, project := range map[string]files{
		"the directory has no compose.yaml":                         {},
		"compose.yaml:1: invalid YAML: the line is a code fence":    {"compose.yaml": "```yaml\n" + service("") + "```"},
		"compose.yaml:3: invalid YAML: the line has a non-break":    {"compose.yaml": "services:\n  a:\n    image:\u00a0x\n    user: a"},
		"compose.yaml:2: invalid YAML":                              {"compose.yaml": "services:\n\ta: {}"},
		"compose.yaml:2: the file is not UTF-8":                     {"compose.yaml": service("user: caf\xe9")},
		"compose.yaml:1: this is not a Compose file":                {"compose.yaml": "[a]"},
		"compose.yaml:1: the file has no services; did you mean":    {"compose.yaml": "service: {a: {image: x}}"},
		"compose.yaml:3: service a has no image; did you mean":      {"compose.yaml": "services:\n  a:\n    imag: x"},
		`compose.yaml:2: the key "image" is also in line 2`:         {"compose.yaml": service("image: y")},
		"compose.yaml:2: TAG is required (pick one)":                {"compose.yaml": service("user: '${TAG:?pick one}'")},
		"compose.yaml:2: a ${…} is invalid":                         {"compose.yaml": service("user: '${A B}'")},
		`compose.yaml:2: services.a.tty is "${S}"; write true`:      {"compose.yaml": service("tty: $S")},
		`compose.yaml:2: services.a.ports has "1:${S}"`:             {"compose.yaml": service("ports: ['1:$S']")},
		`compose.yaml:2: services.a.volumes has ":/d"`:              {"compose.yaml": service("volumes: ['$NONE:/d']")},
		"compose.yaml:2: services.a.environment has an item":        {"compose.yaml": service("environment: [{A: b}]")},
		"compose.yaml:2: services.a.command has a quote":            {"compose.yaml": service(`command: a "b`)},
		"compose.yaml:2: services.a.healthcheck must be a mapping":  {"compose.yaml": service("healthcheck: none")},
		"compose.yaml:2: service a depends on ${S}, which the":      {"compose.yaml": service("depends_on: [$S]")},
		"compose.yaml:2: service a depends on itself":               {"compose.yaml": service("links: [a]")},
		`which no active profile turns on; turn on the profile "p"`: {"compose.yaml": service("depends_on: [b]") + "  b: {image: y, profiles: [p]}"},
		"compose.yaml:2: service a uses the network n":              {"compose.yaml": service("networks: [n]")},
		"compose.yaml:3: secrets.s needs the variable NONE":         {"compose.yaml": service("secrets: [s]") + "secrets: {s: {environment: NONE}}"},
		"compose.yaml:2: service a extends itself":                  {"compose.yaml": service("extends: {file: compose.yaml, service: a}")},
		`compose.yaml:2: the file "e" does not exist`:               {"compose.yaml": service("env_file: e")},
		"p/b.yaml:1: include leads back":                            {"compose.yaml": "include: [p/b.yaml]", "p/b.yaml": "include: [../compose.yaml]"},
		"compose.yaml:1: include names a remote project":            {"compose.yaml": "include: ['oci://example.com/a']"},
		".env:3: the line is invalid":                               {"compose.yaml": service(""), ".env": "A=1\n\nB=\"s3cr3t\n"},
		"the project name of the flag or of COMPOSE_PROJECT_NAME":   {"compose.yaml": service(""), ".env": "COMPOSE_PROJECT_NAME=A s3cr3t"},
		"compose.yaml: the file has more than 256 KiB":              {"compose.yaml": strings.Repeat("#", model.MaxFile+1)},
		"or an alias contains itself":                               {"compose.yaml": "a: &a [*a]"},
		"the project is too large":                                  {"compose.yaml": laughs},
		"too large with its aliases, variables":                     {"compose.yaml": service(""), ".env": doubling},
		"port ranges expanded":                                      {"compose.yaml": service("ports: [1-65535, 1-65535/udp]")},
		"more than 400 files":                                       {"compose.yaml": "include: [" + strings.Repeat("b,", 500) + "]", "b": service("")},
	} {
		if project[".env"] == "" {
			project[".env"] = "S=s3cr3t"
		}
		if _, err := model.Load(input(project)); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "s3cr3t") {
			t.Errorf("%v\nwant %s", err, want)
		}
	}
}

func TestInterpolatedPartsRecordTheirVariables(t *testing.T) {
	in := input(files{
		"compose.yaml": service(`command: 'run -p"$PW" $FLAGS', env_file: [{path: raw, format: raw}], environment: [URL, 'K=a${KEY}b', 'D=${NONE:-d}'], secrets: [s]`) +
			"secrets: {s: {environment: PW}}",
		".env": "PW='p w'\nURL=db://${PW}\nFLAGS=-a -b", "raw": `RAW="$PW" # all`,
	})
	in.LookupEnv = func(name string) (string, bool) { value, ok := files{"KEY": "k"}[name]; return value, ok }
	root := load(t, in).Root
	a, pw := root.Get("services", "a"), model.TextSegment{Text: "p w", Variable: "PW", File: ".env"}
	for n, want := range map[*model.Node][]model.TextSegment{
		a.Get("command").Items[0]:           nil,
		a.Get("command").Items[1]:           {{Text: "-p"}, pw},
		a.Get("command").Items[3]:           {{Text: "-b", Variable: "FLAGS", File: ".env", Piece: true}},
		a.Get("environment", "URL"):         {{Text: "db://", Variable: "URL", File: ".env", Piece: true}, pw},
		a.Get("environment", "K"):           {{Text: "a"}, {Text: "k", Variable: "KEY"}, {Text: "b"}},
		a.Get("environment", "D"):           nil,
		a.Get("environment", "RAW"):         {{Text: `"$PW" # all`, Variable: "RAW", File: "raw"}},
		root.Get("secrets", "s", "content"): {pw},
	} {
		if !reflect.DeepEqual(n.Parts, want) {
			t.Errorf("%s %q: %+v, want %+v", n.Key, n.Text, n.Parts, want)
		}
	}
}

func TestValuesRecordTheirPositionAndPathsStayRelative(t *testing.T) {
	p := load(t, input(files{
		"compose.yaml":          "services:\n  a:\n    extends: {file: lib/b.yaml, service: b}\n    volume: [x]\n    volumes: ['.:/a', '~/m:/b', '/srv/:/c']\n",
		"compose.override.yaml": "netwroks: {}\nservices: {a: {user: $NONE, command: a && b, volumes: [v:/v], environment: {V: 1.10}}}",
		"lib/b.yaml":            "services:\n  unused: {bogus: 1}\n  b:\n    build: ../..\n    volumes: ['./d:/d']\n    healthcheck: {intervall: 1s}\n",
	}))
	a := p.Root.Get("services", "a")
	var got []string
	for _, n := range append([]*model.Node{a.Get("build")}, a.Get("volumes").Items...) {
		got = append(got, fmt.Sprintf("%s:%d %s%s", n.File, n.Line, n.Get("context"), n.Get("source")))
	}
	for _, u := range p.Unknown {
		got = append(got, fmt.Sprint(u))
	}
	for _, w := range p.Warnings {
		got = append(got, strings.Join(strings.Fields(w.Error())[:5], " "))
	}
	const want = `lib/b.yaml:4 ..
lib/b.yaml:5 ./lib/d
compose.yaml:5 .
compose.yaml:5 ~/m
compose.yaml:5 /srv/
compose.override.yaml:2 v
{{lib/b.yaml 6} a healthcheck.intervall interval}
{{compose.yaml 4} a volume volumes}
{{compose.override.yaml 1}  netwroks networks}
compose.override.yaml:2: NONE is not set
compose.override.yaml:2: services.a.command ends at its
compose.override.yaml:2: services.a.environment.V is a number
compose.override.yaml:2: the volume "v" is`
	if text := strings.Join(got, "\n"); text != want {
		t.Errorf("got\n%s\nwant\n%s", text, want)
	}
}

func TestOptionsAndEnvironmentChooseProjectNameFilesAndProfiles(t *testing.T) {
	project := files{
		"compose.yaml": service("user: $U, profiles: [p]") + "  b: {image: y}", "sub/c.yaml": service("user: $U, build: ."),
		".env/": "", "e": "U=e\nCOMPOSE_PROFILES=p", "sub/.env": "U=sub",
	}
	for want, c := range map[string]struct {
		in  model.Input
		env map[string]string
	}{
		"shop 1  ":        {},
		"mine 0  ":        {in: model.Input{Name: "mine", Profiles: []string{"p"}}, env: files{"COMPOSE_PROJECT_NAME": "other"}},
		"shop 0 e ":       {in: model.Input{EnvFiles: []string{"e"}}},
		"other 0 e ":      {env: files{"COMPOSE_ENV_FILES": "sub/.env,e", "COMPOSE_PROJECT_NAME": "other"}},
		"sub 0 sub ./sub": {env: files{"COMPOSE_FILE": "sub/c.yaml"}},
		"shop 0  .":       {in: model.Input{Files: []string{"sub/c.yaml"}}},
	} {
		c.in.Dir, c.in.ReadFile = input(project).Dir, input(project).ReadFile
		c.in.LookupEnv = func(name string) (string, bool) { value, ok := c.env[name]; return value, ok }
		p := load(t, c.in)
		a := p.Root.Get("services", "a")
		if got := fmt.Sprintf("%s %d %s %s", p.Name, len(p.Inactive), a.Get("user"), a.Get("build", "context")); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestReadsCommonFileEncodings(t *testing.T) {
	for name, save := range map[string]func(string) string{
		"BOM":  func(s string) string { return "\ufeff" + s },
		"CRLF": func(s string) string { return strings.ReplaceAll(s, "\n", "\r\n") },
		"UTF-16": func(s string) string {
			var out []byte
			for _, unit := range utf16.Encode([]rune("\ufeff" + s)) {
				out = append(out, byte(unit), byte(unit>>8))
			}
			return string(out)
		},
	} {
		p := load(t, input(files{"compose.yaml": save(service("user: $A$B")), ".env": save("A=\"é\nx\"\nB=Cafe\u0301\n")}))
		if got := p.Root.Get("services", "a", "user").Text; got != "é\nxCafe\u0301" {
			t.Errorf("%s: %q", name, got)
		}
	}
}

// FuzzLoad: Load returns a sound tree, or one printable line.
func FuzzLoad(f *testing.F) {
	for _, s := range spellings {
		for _, value := range s[1:] {
			keys := fmt.Sprintf("services:\n  db: {image: x}\n  a:\n    image: x\n    %s: %s\n", s[0], value)
			f.Add(keys+"    extends: {file: b, service: a}\ninclude: [b]", keys, "WORD='a b'\nexport PORT=\"8${X:-0}\"")
		}
	}
	f.Fuzz(func(t *testing.T, main, other, env string) {
		p, err := model.Load(input(files{"compose.yaml": main, "b": other, ".env": env, "one.env": env}))
		if err != nil {
			problem, ok := errors.AsType[*model.Problem](err)
			if !ok || strings.ContainsFunc(problem.Text, func(r rune) bool { return !unicode.IsPrint(r) }) {
				t.Fatalf("%q", err)
			}
			return
		}
		checkTree(t, p.Root)
	})
}

func checkTree(t *testing.T, n *model.Node) {
	var text string
	for _, p := range n.Parts {
		text += p.Text
	}
	keys := map[string]bool{}
	for _, e := range n.Entries {
		keys[e.Key] = true
	}
	forms := 0
	for _, is := range []bool{n.Scalar, n.Null, len(n.Items) > 0, len(n.Entries) > 0} {
		if is {
			forms++
		}
	}
	if n.Parts != nil && text != n.Text || forms > 1 || len(keys) < len(n.Entries) {
		t.Fatalf("%+v", *n)
	}
	for _, e := range n.All() {
		checkTree(t, e)
	}
}

// FuzzShortSyntax: if both readers take a value in a short syntax, they read the same.
func FuzzShortSyntax(f *testing.F) {
	drive := regexp.MustCompile(`(^|:)[a-zA-Z]:|^.?.?$`)
	keys := []string{"command: %q", "ports: [%q]", "volumes: [%q]", "extra_hosts: [%q]", "devices: [%q]", "environment: [%q]"}
	for i, seed := range []string{`a "b c" \d`, "1.2.3.4:1-2:3-4/udp", "./a:/b:ro", "a=::1", "/a:/b:r", "A=b=c"} {
		f.Add(uint8(i), seed)
	}
	f.Fuzz(func(t *testing.T, key uint8, value string) {
		if strings.ContainsFunc(value, func(r rune) bool { return r < ' ' || r > '~' || r == '$' }) || len(value) > 100 || drive.MatchString(value) {
			t.Skip("not plain text, or too short, or Compose takes a part for a Windows drive")
		}
		project := files{"compose.yaml": service(fmt.Sprintf(keys[int(key)%len(keys)], value))}
		dir := write(t, project)
		_, refused := composetest.Load(dir, nil)
		if _, err := model.Load(input(project)); err == nil && refused == nil {
			_ = compare(t, dir, nil) // neither refuses it
		}
	})
}
