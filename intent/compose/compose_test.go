package compose

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"testing"
	"unicode"
	"unicode/utf16"

	"github.com/ganglion-mesh/ganglion/intent/hcl"
)

var update = flag.Bool("update", false, "rewrite testdata/shop.hcl")

// files are the neighbours of every Compose file in these tests.
var files = map[string]string{
	".env":      "DB_PASSWORD=hunter2\nHIDDEN=amqp://u:hunter2@mq\nPLAIN=hunter\nEMPTY=\nSET=yes\n",
	"web.env":   "# the shop\nMODE=prod\nTZ=UTC\nAPI_TOKEN=hunter2\n",
	"bad.env":   "A=1\nB='hunter2\n",
	"wide.env":  "A\x00=\x001\x00",
	"utf16.env": "\xff\xfeA\x00=\x001\x00\r\x00\n\x00",
	"forms.env": "export A = 1 # one\nB='$A # x'\nC=\"$A\\n\\$A\" # c\n\nD=a#b\nE=\"two\nlines\"\nSET\nNEVER\nF: ${A}${SET}\nG=",
}

func input(src string) Input {
	return Input{
		Source: []byte(src),
		ReadFile: func(path string) ([]byte, error) {
			if text, ok := files[path]; ok {
				return []byte(text), nil
			}
			return nil, fs.ErrNotExist
		},
		LookupEnv: func(name string) (string, bool) { return "shell", name == "FROM_SHELL" },
	}
}

// convert converts a file, and checks what holds for every result.
func convert(t *testing.T, in Input) (Result, error) {
	t.Helper()
	result, err := Convert(in)
	texts := []string{fmt.Sprint(err)}
	for _, n := range result.Notes {
		texts = append(texts, n.Text)
	}
	for _, text := range texts {
		if strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) }) {
			t.Errorf("not one line of text: %q", text)
		}
	}
	if _, refused := errors.AsType[*Error](err); refused {
		return result, err
	}
	if back, parseErr := hcl.Parse("out.hcl", result.HCL); err != nil || parseErr != nil || len(back.Apps) != result.Apps {
		t.Fatalf("%v, %v:\n%s", err, parseErr, result.HCL)
	}
	return result, nil
}

func shop(t testing.TB) string {
	src, err := os.ReadFile("testdata/shop.yaml")
	if err != nil {
		t.Fatal(err)
	}
	return string(src)
}

// TestShop converts a whole file, as each editor may have saved it.
func TestShop(t *testing.T) {
	src := shop(t)
	if result, _ := convert(t, input(src)); *update {
		os.WriteFile("testdata/shop.hcl", result.HCL, 0o644)
	}
	want, _ := os.ReadFile("testdata/shop.hcl")
	windows := func(s string) string { return "\ufeff" + strings.ReplaceAll(s, "\n", "\r\n") }
	var wide []byte
	for _, unit := range utf16.Encode([]rune(windows(src))) {
		wide = append(wide, byte(unit), byte(unit>>8))
	}
	for name, text := range map[string]string{
		"plain": src, "CRLF and BOM": windows(src), "UTF-16": string(wide), "no last newline": strings.TrimSpace(src), "end marker": src + "---\n",
	} {
		in := input(text)
		if read := in.ReadFile; name != "plain" {
			in.ReadFile = func(path string) ([]byte, error) {
				b, err := read(path)
				return []byte(windows(string(b))), err
			}
		}
		if got, err := convert(t, in); err != nil || !bytes.Equal(got.HCL, want) {
			t.Errorf("%s: %v\n%s", name, err, got.HCL)
		}
	}
}

// cases hold the keys of a service "a", a part of its HCL, and a part of a note. The file also has
// the services db with a port, and mq without one.
var cases = []struct{ keys, hcl, note string }{
	{`image: redis`, `command = ["CHANGE-ME"]`, "only the image has the command"},
	{`command: [server, /data]`, `["server", "/data"]`, "if the image has an ENTRYPOINT"},
	{`entrypoint: "", command: 'x ''a b'' "c d" e\ f ""'`, `["x", "a b", "c d", "e f", ""]`, ""},
	{`entrypoint: ./run.sh`, `["/CHANGE-ME/run.sh"]`, "is a path in the image"},
	{`entrypoint: a && b`, `["a", "&&", "b"]`, "no shell"},
	{`entrypoint: a 'b`, `["CHANGE-ME"]`, "a quote is not closed"},
	{`entrypoint: [sh, -c, "echo $${A}$${B}/ $$C"]`, `"echo $${A}$${B}/ $C"`, ""},
	{`entrypoint: [sh, -c, "echo $${A}b"]`, `["sh", "-c", "echo $${A}b"]`, ""},
	{`entrypoint: [echo, "$${host.name}"]`, `["echo", "$${host.name}"]`, ""},
	{`entrypoint: "x --pass ${DB_PASSWORD}"`, `["CHANGE-ME", "x", "--pass", "CHANGE-ME"]`, "--secrets prints it"},
	{`entrypoint: "x --port $NEVER"`, `["CHANGE-ME", "x", "--port", "CHANGE-ME"]`, "NEVER is not set"},

	{`environment: [A=b=c, B=, FROM_SHELL, NEVER]`, `{ A = "b=c" B = "" FROM_SHELL = "shell" }`, "NEVER is not set"},
	{`environment: {A: 010, B: 1.10, C: no, D: "%{x}", SET: }`, `{ A = "010" B = "1.10" C = "no" D = "%%{x}" SET = "yes" }`, ""},
	{`environment: {A: "${EMPTY:-1}${EMPTY-2}${NEVER-${SET}}${SET:+3}${EMPTY:+4}${SET:?x} $ 5$"}`, `A = "1yes3yes $ 5$"`, ""},
	{`environment: {A: "${NEVER:?give it}", B: b}`, `{ B = "b" }`, "NEVER is not set"},
	{`environment: {A: "${A/b/c}", B: "${B"}`, "", "is invalid"},
	{`environment: {A: "$${copy.n}", B: b}`, `"$${copy.n}"`, ""},
	{`environment: {discovery.type: x, "a b": y}`, `{ "discovery.type" = "x" }`, "not the name of an environment variable"},
	{`environment: {PORT_HTTP: 80}`, "", "set by the agent"},
	{`environment: [A: b]`, "", "write - NAME=VALUE"},
	{`environment: {A: "x$HIDDEN", PASSWORD: $PLAIN, SECRET: written}`, `{ SECRET = "written" }`, "PASSWORD looks like a secret"},
	{`env_file: forms.env`, `{ A = "1" B = "$A # x" C = "1\n$A" D = "a#b" E = "two\nlines" F = "1yes" G = "" SET = "yes" }`, ""},
	{`env_file: [{path: no.env, required: false}, ./web.env]`, `{ MODE = "prod" TZ = "UTC" }`, "API_TOKEN looks like a secret"},
	{`env_file: no.env`, "", "does not exist"},
	{`env_file: bad.env`, "", "line 2 is invalid"},
	{`env_file: utf16.env`, `{ A = "1" }`, ""},
	{`env_file: wide.env`, "", "not UTF-8"},

	{`environment: {A: "db:5432,db:5432"}`, `A = "${app.db.port-5432},${app.db.port-5432}"`, ""},
	{`environment: {A: "postgres://db:db@db/db"}`, `A = "postgres://db:db@${app.db.port-5432}/db"`, ""},
	{`environment: {A: "jdbc:postgresql://store:5432/x"}`, `A = "jdbc:postgresql://${app.db.port-5432}/x"`, ""},
	{`environment: {A: "amqp://mq"}`, `A = "amqp://${app.mq.port-5672}"`, "port 5672 is added"},
	{`environment: {PGHOST: db, PGPORT: 5432}`, `PGHOST = "${app.db.port-5432.host}" PGPORT = "${app.db.port-5432.port}"`, ""},
	{`environment: {DB_HOST: db}`, `DB_HOST = "${app.db.port-5432.host}"`, "no variable for its port"},
	{`environment: {MQ_HOST: mq}`, `MQ_HOST = "mq"`, "does not resolve"},
	{`environment: {A: "db:17"}`, `A = "db:17"`, "does not resolve"},
	{`environment: {A: "https://db:5432"}`, `A = "https://db:5432"`, "does not resolve"},
	{`environment: {A: "http://a:8000"}`, `A = "http://a:8000"`, "does not resolve"},
	{`environment: {A: /var/db, B: "db.example:5432", DB_USER: db}`, `{ A = "/var/db" B = "db.example:5432" DB_USER = "db" }`, ""},
	{`entrypoint: psql -h db`, `["psql", "-h", "db"]`, "does not resolve"},

	{`ports: ["8053:5353/udp", 5353]`, `port "port-5353" { static = 5353 protocol = "tcp+udp" }`, "write static = 8053 and service = 5353"},
	{`ports: ["[::1]:7000-7001:7000-7001"]`, `static = 7000 } port "port-7001"`, `host address "[::1]"`},
	{`ports: ["80:80"]`, `static = 80`, ""},
	{`ulimits: {nofile: 65536}`, "", "run.open_files"},
	{`ports: [10000-20000, 70000, x]`, "", "a range of at most 32"},
	{`expose: [5432]`, `static = 5432`, "need different hosts"},
	{`volumes: ["data:/srv/data/", /srv/cache]`, `volume "cache" { path = "/srv/cache" } volume "data" { path = "/srv/data" }`, "is not shared with app a"},
	{`volumes: ['C:\x:/x']`, "", `write volume "NAME" { path = "/x" }`},
	{`volumes: [{type: tmpfs, target: /x}]`, "", "mount of type"},
	{`volumes: ["x:/tmp"]`, "", "hosts refuse"},
	{`volumes: ["x:/x", "y:/x/y"]`, `volume "x"`, "lie in one another"},

	{`healthcheck: {test: [CMD, x], start_period: 5m}`, `grace = "5m" live = false } update { deadline = "6m35s" }`, ""},
	{`healthcheck: {interval: 5s}`, "", "only the image has its test"},
	{`healthcheck: {test: "curl http://a:80"}`, `"curl http://a:80"`, "write localhost"},
	{`entrypoint: x, healthcheck: {test: x, disable: true}`, `["x"] } }`, ""},
	{`entrypoint: x, healthcheck: {test: [NONE]}`, `["x"] } }`, ""},
	{`depends_on: [a, nobody, db], links: ["mq:queue"]`, `after = ["db", "mq"]`, "wait for each other"},
	{`deploy: {mode: global, replicas: 2}`, `per_host = true`, "exclude each other"},
	{`deploy: {mode: replicated-job}, restart: on-failure`, `once = true`, ""},
	{`deploy: {replicas: 0}`, `count = 0`, ""},
	{`deploy: {resources: {reservations: {memory: 1g}}}`, "", "a limit as well as a reservation"},
	{`mem_limit: 1.5gb`, `memory = "1536MiB"`, "also a reservation"},
	{`deploy: {placement: {constraints: [node.labels.in == a]}}`, "", "give the hosts a label"},
	{`profiles: [debug]`, `count = 0`, "only in a profile"},
	{`restart: "no"`, "", "always restarted"},
	{`stop_signal: 3, stop_grace_period: 0s`, `signal = "SIGQUIT" grace = "1ms"`, ""},
	{`stop_signal: SIGRTMIN+3`, "", "is not known"},
	{`extends: db`, "", "docker compose config"},
	{`"a\e[2J\napp": 1`, "", `a\x1b[2J\napp is left out`},
}

func caseFile(keys string) string {
	return "services:\n  a: {" + keys + "}\n  db: {entrypoint: db, expose: [5432], networks: {n: {aliases: [store]}}, volumes: [\"data:/data\"]}\n  mq: {entrypoint: mq}\n"
}

func TestKeys(t *testing.T) {
	for _, tc := range cases {
		result, err := convert(t, input(caseFile(tc.keys)))
		if err != nil {
			t.Errorf("%s: %v", tc.keys, err)
			continue
		}
		_, app, _ := strings.Cut(string(result.HCL), "\napp \"a\"")
		app, _, _ = strings.Cut(app, "\n\n")
		if app = strings.Join(strings.Fields(app), " "); !strings.Contains(app, tc.hcl) {
			t.Errorf("%s:\n got %s\nwant %s", tc.keys, app, tc.hcl)
		}
		found := tc.note == ""
		for _, n := range result.Notes {
			found = found || strings.Contains(n.Text, tc.note)
			if tc.note == "" && n.App == "a" && !strings.Contains(n.Text, "only the image has the command") {
				t.Errorf("%s: unexpected note: %s", tc.keys, n.Text)
			}
		}
		if !found {
			t.Errorf("%s: no note has %q: %v", tc.keys, tc.note, result.Notes)
		}
		if strings.Contains(string(result.HCL), "hunter") {
			t.Errorf("%s: a secret is printed:\n%s", tc.keys, result.HCL)
		}
	}
}

func TestSecretsOnRequest(t *testing.T) {
	in := input(shop(t))
	in.Secrets = true
	if result, err := convert(t, in); err != nil || bytes.Count(result.HCL, []byte("hunter2")) != 2 {
		t.Errorf("%v\n%s", err, result.HCL)
	}
}

func TestRenamedServicesStayApart(t *testing.T) {
	result, err := convert(t, input("services: {a_b: {}, a-b: {}, A.B: {depends_on: [a_b]}, _: {}, 3d: {expose: [8000]}, z: {entrypoint: [x, \"3d:8000\"]}}"))
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{`app "a-b"`, `app "a-b-3" {` + "\n" + `  after = ["a-b-2"]`, `app "app"`, `"$${app.3d.port-8000}"`} {
		if !bytes.Contains(result.HCL, []byte(want)) {
			t.Errorf("no %s in\n%s", want, result.HCL)
		}
	}
}

func TestCycleIsBroken(t *testing.T) {
	result, err := convert(t, input("services: {a: {depends_on: [b]}, b: {depends_on: [c]}, c: {depends_on: [a]}}"))
	if err != nil || bytes.Count(result.HCL, []byte("after = ")) != 2 || !strings.Contains(fmt.Sprint(result.Notes), "wait for each other") {
		t.Errorf("%v\n%s", err, result.HCL)
	}
}

func TestRefusals(t *testing.T) {
	bomb := "x-0: &a0 [x, x]\n"
	for i := 1; i < 12; i++ {
		bomb += fmt.Sprintf("x-%d: &a%[1]d [%s]\n", i, strings.Repeat(fmt.Sprintf("*a%d,", i-1), 9))
	}
	for want, src := range map[string]string{
		"has no services":                   "",
		"below the key services":            "web: {image: x}",
		"line 2: invalid YAML":              "services:\n\tweb: {}",
		"line 3: the key \"a\" is also in":  "services:\n  a: {}\n  a: {}",
		"line 3: a second YAML document":    "services: {a: {}}\n---\nservices: {b: {}}",
		"more than 256 KiB; split it":       "services: {a: {}}\n" + strings.Repeat("#", MaxFile),
		"too large with its aliases":        bomb,
		"an alias contains itself":          "services: &s {a: *s}",
		"merges only mappings":              "services: {<<: a}",
		"entries have no equivalent":        "services: {a: {ports: [" + strings.Repeat("x,", maxNotes+1) + "]}}",
		"a file cannot hold run.command":    "services: {a: {command: e\u0301}}",
		"the HCL would have more than 256 ": "services: {a: {volumes: [" + strings.Repeat("./a:/a,\n", 1800) + "]}}",
	} {
		if _, err := convert(t, input(src)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
	in := input("services: {a: {}}")
	in.ReadFile = func(string) ([]byte, error) { return []byte("A=x\n" + strings.Repeat("A=$A$A\n", 100)), nil }
	if _, err := convert(t, in); err == nil || !strings.Contains(err.Error(), "variables expand to more than") {
		t.Errorf("variables that double: %v", err)
	}
}

// FuzzConvert checks that a file is either refused for a cause in the file, or gives valid HCL.
func FuzzConvert(f *testing.F) {
	f.Add(shop(f), files["forms.env"])
	for _, tc := range cases {
		f.Add(caseFile(tc.keys), files[".env"])
	}
	f.Fuzz(func(t *testing.T, src, env string) {
		in := input(src)
		in.ReadFile = func(string) ([]byte, error) { return []byte(env), nil }
		if _, err := convert(t, in); err != nil && (strings.Contains(err.Error(), "declaration:") || strings.HasPrefix(err.Error(), "HCL:")) {
			t.Errorf("invalid HCL: %v", err)
		}
	})
}
