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

var update = flag.Bool("update", false, "rewrite testdata/*.hcl")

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
		Source: []byte(src), Dir: "My Shop",
		IsDir: func(path string) (bool, error) {
			if path == "plain" || path == "example.org" {
				return path != "plain", nil
			}
			return false, fs.ErrNotExist
		},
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
		if strings.Contains(text, "hunter2") && in.Dir != "" { // the fuzzer, which has no Dir, may give the value any name
			t.Errorf("a note has a secret: %s", text)
		}
	}
	if _, refused := errors.AsType[*Error](err); refused {
		return result, err
	}
	if back, parseErr := hcl.Parse("out.hcl", result.HCL); err != nil || parseErr != nil || len(back.Apps) != len(result.Intents.Apps) {
		t.Fatalf("%v, %v:\n%s", err, parseErr, result.HCL)
	}
	return result, nil
}

func example(t testing.TB, name string) string {
	src, err := os.ReadFile("testdata/" + name + ".yaml")
	if err != nil {
		t.Fatal(err)
	}
	return string(src)
}

// TestExamples converts whole files: shop to be edited, and photos to be applied as it is.
func TestExamples(t *testing.T) {
	t.Run("shop", func(t *testing.T) { testExample(t, "shop", false) })
	t.Run("photos", func(t *testing.T) { testExample(t, "photos", true) })
}

// testExample converts a file as each editor may have saved it.
func testExample(t *testing.T, name string, direct bool) {
	input := func(src string) Input {
		in := input(src)
		in.Direct = direct
		return in
	}
	src, golden := example(t, name), "testdata/"+name+".hcl"
	if result, _ := convert(t, input(src)); *update {
		os.WriteFile(golden, result.HCL, 0o644)
	}
	want, _ := os.ReadFile(golden)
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
// the services db with a port, and mq and cache without one. "a" has the image x unless it has build
// or image.
var cases = []struct{ keys, hcl, note string }{
	{`image: "registry.example.org:5000/a/b:${NEVER:-1}"`, `run { image = "registry.example.org:5000/a/b:1" } }`, ""},
	{`image: "x:${NEVER}"`, `image = "./CHANGE-ME"`, "NEVER is not set"},
	{`image: ./app.tar`, `image = "./CHANGE-ME"`, "not the name of an image"},
	{`image: null`, `image = "./CHANGE-ME"`, "add image or build"},
	{`build: .`, `image = "myshop-a"`, "docker compose build a && docker save myshop-a | ganglion image push myshop-a"},
	{`build: {context: .}, image: "shop:1"`, `image = "shop:1"`, "ganglion image push shop:1"},
	{`image: "${COMPOSE_PROJECT_NAME}/x"`, `image = "myshop/x"`, ""},
	{`image: store, command: work`, `expose = false`, "ports free for app db"},
	{`image: store`, `run { image = "store" } }`, "app db has the same image"},
	{`command: [mq, /data]`, `image = "x" args = ["mq", "/data"] }`, ""},
	{`entrypoint: [a], command: -v`, `command = ["a"] args = ["-v"]`, ""},
	{`entrypoint: null, command: b`, `image = "x" args = ["b"]`, ""},
	{`entrypoint: [], command: b`, `image = "x" command = ["b"] }`, ""},
	{`entrypoint: [""]`, `image = "x" }`, "the empty entrypoint"},
	{`command: []`, `image = "x" }`, "the empty command"},
	{`entrypoint: "", command: 'x ''a b'' "c d" e\ f ""'`, `command = ["x", "a b", "c d", "e f", ""]`, ""},
	{`entrypoint: ./run.sh`, `["./run.sh"]`, ""},
	{`entrypoint: ../run.sh`, `["CHANGE-ME"]`, "command is left out"},
	{`command: [$NEVER]`, `command = ["CHANGE-ME"] args = ["CHANGE-ME"]`, "NEVER is not set"},
	{`entrypoint: a && b`, `["a", "&&", "b"]`, "no shell"},
	{`entrypoint: a 'b`, `["CHANGE-ME"`, "a quote is not closed"},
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
	{`environment: {DB_HOST: db}`, `DB_HOST = "${app.db.port-5432.host}"`, "pass the port too"},
	{`environment: {MQ_HOST: mq}`, `MQ_HOST = "mq.main.internal"`, "list the port of mq in expose"},
	{`environment: {REDIS_HOST: cache}`, `"${app.cache.port-6379.host}"`, "pass the port too"},
	{`environment: {A: "cache:6379"}`, `"${app.cache.port-6379}"`, ""},
	{`environment: {A: "postgresql+asyncpg://u@db/x"}`, `u@${app.db.port-5432}/x"`, ""},
	{`environment: {A: "host=db user=db"}`, `"host=${app.db.port-5432.host} user=db"`, "pass the port too"},
	{`command: ["--to=db:5432", "db:5432"]`, `args = ["--to=${app.db.port-5432}", "${app.db.port-5432}"]`, ""},
	{`command: [sh, -c, "psql -h db"]`, `"psql -h ${app.db.port-5432.host}"`, "pass the port too"},
	{`command: ping db`, `["ping", "db"]`, "write db.main.internal"},
	{`environment: {A: "db:17"}`, `A = "db:17"`, "does not resolve"},
	{`environment: {A: "https://db:5432"}`, `A = "https://db:5432"`, "does not resolve"},
	{`environment: {A: "http://a:8000"}`, `A = "http://a:8000"`, "does not resolve"},
	{`environment: {A: /var/db, B: "db.example:5432", DB_USER: db}`, `{ A = "/var/db" B = "db.example:5432" DB_USER = "db" }`, ""},
	{`entrypoint: psql -h db`, `["psql", "-h", "${app.db.port-5432.host}"]`, "pass the port too"},

	{`ports: ["8053:5353/udp", 5353]`, `port "port-5353" { static = 5353 protocol = "tcp+udp" }`, "clients use 5353"},
	{`ports: ["[::1]:7000-7001:7000-7001"]`, `static = 7000 } port "port-7001"`, `host address "[::1]"`},
	{`ports: ["80:80"]`, `static = 80`, ""},
	{`ports: [10000-20000, 70000, x]`, "", "a range of at most 32"},
	{`expose: [5432]`, `static = 5432`, "need different hosts"},
	{`volumes: ["data:/srv/data/", /srv/cache]`, `volume "cache" { path = "/srv/cache" } volume "data" { path = "/srv/data" }`, "cannot be shared with app a"},
	{`volumes: ["data:/data:ro"]`, `image = "x" } }`, "cannot be shared with app a"},
	{`volumes: ['C:\x:/y']`, `volume "x" { path = "/y" }`, "starts empty"},
	{`volumes: ["./data:/var/lib/x"]`, `volume "data" { path = "/var/lib/x" }`, "starts empty"},
	{`volumes: ["~/.n8n:/home/node/.n8n"]`, `volume "n8n"`, "starts empty"},
	{`volumes: ["./example.org:/srv/example.org"]`, `volume "example-org"`, "starts empty"},
	{`volumes: [{type: bind, source: /srv/x, target: /x, bind: {create_host_path: true}}]`, `volume "x"`, "starts empty"},
	{`volumes: ["./plain:/plain"]`, `image = "x" } }`, "it is a file"},
	{`volumes: ["./a.conf:/etc/a.conf", "./Caddyfile:/etc/Caddyfile"]`, `image = "x" } }`, "it is a file"},
	{`volumes: ["./conf:/conf:z,ro", "./sql:/docker-entrypoint-initdb.d"]`, `image = "x" } }`, "into an image of your own"},
	{`volumes: ["/run/x.sock:/x.sock"]`, `image = "x" } }`, "connect over a port"},
	{`volumes: ["/:/host", "/proc:/host/proc"]`, `image = "x" } }`, "does not see the files of its host"},
	{`volumes: ["/dev/dri:/dev/dri"]`, `image = "x" } }`, "in devices"},
	{`build: ., volumes: ["./:/app"]`, `image = "myshop-a" } }`, "the source of the image"},
	{`volumes: [{type: tmpfs, target: /x}]`, `image = "x" } }`, "the tmpfs"},
	{`volumes: ["x:/a b"]`, `image = "x" } }`, "hosts refuse"},
	{`volumes: ["x:/tmp", "y:/tmp/y"]`, `volume "x" { path = "/tmp" } volume "y"`, ""},

	{`user: "1000:users", working_dir: /app`, `user = "1000:users" dir = "/app"`, ""},
	{`cap_add: [net_admin, CAP_NET_ADMIN, ALL, NET_ADMN]`, `capabilities = ["NET_ADMIN"]`, "did you mean"},
	{`devices: ["/dev/a:/dev/a", "/dev/b:/dev/c:rwm", {source: /dev/d, target: /dev/e}]`, `["/dev/a", "/dev/b:/dev/c", "/dev/d:/dev/e"]`, ""},
	{`devices: ["/dev/a:r", vendor/gpu=all]`, `["/dev/a"]`, "may read and write"},
	{`privileged: true, pid: host`, `privileged = true pid = "host"`, ""},
	{`privileged: maybe, pid: "service:db"`, `image = "x" } }`, "not true or false"},
	{`ulimits: {nofile: 65536}`, `open_files = 65536`, ""},
	{`ulimits: {nofile: {soft: 1024, hard: -1}, nproc: 5}`, `open_files = 1048576`, "ulimits.nproc is left out"},

	{`healthcheck: {test: [CMD, x], start_period: 5m}`, `grace = "5m" live = false } update { deadline = "6m35s" }`, ""},
	{`healthcheck: {interval: 5s}`, "", "the image's check applies"},
	{`healthcheck: {test: "curl http://a:80"}`, `"curl http://localhost:80"`, ""},
	{`healthcheck: {test: [CMD, ping, -h, a, "db:5432"]}`, `"-h", "localhost", "db:5432"`, "write db.main.internal"},
	{`healthcheck: {test: x, disable: true}`, `check "process" {}`, ""},
	{`healthcheck: {test: [NONE]}`, `check "process" {}`, ""},
	{`healthcheck: {disable: false}`, `image = "x" } }`, ""},
	{`depends_on: {db: {condition: service_healthy}}`, `after_timeout = "5m"`, ""},
	{`depends_on: [a, nobody, db], links: ["mq:queue"]`, `after = ["db", "mq"]`, "wait for each other"},
	{`deploy: {mode: global, replicas: 2}`, `per_host = true`, "exclude each other"},
	{`deploy: {mode: replicated-job}, restart: on-failure`, `once = true`, ""},
	{`deploy: {replicas: 0}`, `count = 0`, ""},
	{`deploy: {resources: {reservations: {memory: 1g}}}`, "", "a limit as well as a reservation"},
	{`mem_limit: 1.5gb`, `memory = "1536MiB"`, "also a reservation"},
	{`deploy: {placement: {constraints: [node.labels.in == a]}}`, "", "give the hosts a label"},
	{`profiles: [debug]`, `count = 0`, "only in a profile"},
	{`stop_signal: 3, stop_grace_period: 0s`, `signal = "SIGQUIT" grace = "1ms"`, ""},
	{`stop_signal: SIGRTMIN+3`, "", "is not known"},
	{`extends: db`, "", "docker compose config"},
	{`"a\e[2J\napp": 1`, "", `a\x1b[2J\napp is left out`},
}

func caseFile(keys string) string {
	if !strings.HasPrefix(keys, "image:") && !strings.HasPrefix(keys, "build:") {
		keys = "image: x, " + keys
	}
	return "services:\n  a: {" + keys + "}\n  db: {image: store, expose: [5432], networks: {n: {aliases: [store]}}, volumes: [\"data:/data\"]}\n" +
		"  mq: {image: mq}\n  cache: {image: \"redis:7\"}\n"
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
			if tc.note == "" && n.App == "a" {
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
	in := input(example(t, "shop"))
	in.Secrets = true
	if result, err := convert(t, in); err != nil || bytes.Count(result.HCL, []byte("hunter2")) != 2 {
		t.Errorf("%v\n%s", err, result.HCL)
	}
}

func TestJobOrService(t *testing.T) {
	const steady = `, z: {image: z, restart: always}`
	for services, want := range map[string]string{
		`a: {image: x, restart: "no"}` + steady:                                                      "job, no retry",
		`a: {image: x, restart: "no"}, z: {image: z, restart: "no"}`:                                 "service",
		`a: {image: x, restart: "no", ports: [80]}` + steady:                                         "service",
		`a: {image: x, restart: "no", healthcheck: {test: x}}` + steady:                              "service",
		`a: {image: postgres, restart: "no"}` + steady:                                               "service",
		`a: {image: x, restart: "no"}, b: {image: b, command: [-h, a]}` + steady:                     "service",
		`a: {image: x, restart: on-failure}` + steady:                                                "service",
		`a: {image: x}` + steady:                                                                     "service",
		`db_init: {image: x}`:                                                                        "job",
		`migrate: {image: x, restart: "on-failure:2"}`:                                               "job, 2 retries",
		`migrate: {image: x, restart: always}`:                                                       "service",
		`a: {image: x}, b: {image: b, depends_on: {a: {condition: service_completed_successfully}}}`: "job",
	} {
		result, err := convert(t, input("services: {"+services+"}"))
		if err != nil {
			t.Fatal(err)
		}
		got := "job"
		switch a := result.Intents.Apps[0]; {
		case !a.Once:
			got = "service"
		case a.Restart.Never:
			got += ", no retry"
		case a.Restart.Limit == 2:
			got += ", 2 retries"
		}
		if got != want {
			t.Errorf("%s: %s, want %s", services, got, want)
		}
	}
}

func direct(src string) Input {
	in := input(src)
	in.Direct = true
	return in
}

func TestDirectRefusesGaps(t *testing.T) {
	for keys, want := range map[string]string{
		`image: "x:$NEVER"`:                    "NEVER is not set",
		`image: null, extends: db`:             "docker compose config",
		`command: [a, $NEVER]`:                 "NEVER is not set",
		`entrypoint: ../a`:                     "command is left out",
		`volumes: ["$NEVER:/data"]`:            "NEVER is not set",
		`environment: {A: "$OTHER${NEVER:?}"}`: "NEVER is not set",
		`user: "${EMPTY:?}"`:                   "EMPTY is not set",
		`env_file: no.env`:                     "does not exist",
		`env_file: bad.env`:                    "line 2 is invalid",
		`environment: {A: $NEVER}`:             "",
		`command: [echo, CHANGE-ME]`:           "",
		`image: $NEVER, profiles: [debug]`:     "",
	} {
		_, err := convert(t, direct(caseFile(keys)))
		if (err == nil) != (want == "") || err != nil && (!strings.HasPrefix(err.Error(), `line 2: service "a": `) || !strings.Contains(err.Error(), want)) {
			t.Errorf("%s: %v, want %q", keys, err, want)
		}
	}
}

// TestNotesHideSecrets puts a secret into each place from which a note quotes. convert checks the notes.
func TestNotesHideSecrets(t *testing.T) {
	for _, keys := range []string{
		`image: "X $S"`, `build: ., image: $S`, `user: "a b$S"`, `working_dir: $S`, `ports: [$S]`, `stop_signal: $S`, `restart: $S`,
		`volumes: ["./$S:/x"]`, "volumes: [{type: bind,\n source: ./$S,\n target: /x}]", "devices: [{\nsource: $S}]", `pid: $S`,
		"entrypoint: ../$S,\n command: x", "healthcheck: {\ntest: [CMD, ../$S]}", `mem_limit: $S`, `env_file: $S`, `environment: {"a b": $S}`,
	} {
		result, err := convert(t, direct(caseFile(strings.ReplaceAll(keys, "$S", "$DB_PASSWORD"))))
		if notes := fmt.Sprint(result.Notes); err == nil && strings.Count(notes, "whoever reads an app") != 1 {
			t.Errorf("%s: want one note about secrets: %s", keys, notes)
		}
	}
	if result, _ := convert(t, direct(caseFile(`environment: {A: $SET}`))); strings.Contains(fmt.Sprint(result.Notes), "secret") {
		t.Errorf("no secret: %v", result.Notes)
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
		"a file cannot hold run.args":       "services: {a: {command: e\u0301}}",
		"the HCL would have more than 256 ": "services: {a: {volumes: [" + strings.Repeat("./a:/a:ro,\n", 2500) + "]}}",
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
	f.Add(example(f, "shop"), files["forms.env"], false)
	f.Add("\ufeff"+strings.ReplaceAll(example(f, "photos"), "\n", "\r\n"), files[".env"], true)
	for i, tc := range cases {
		f.Add(caseFile(tc.keys), files[".env"], i%2 == 0)
	}
	f.Fuzz(func(t *testing.T, src, env string, direct bool) {
		in := Input{Source: []byte(src), Direct: direct}
		in.ReadFile = func(string) ([]byte, error) { return []byte(env), nil }
		result, err := convert(t, in)
		if direct && !strings.Contains(src+env, "CHANGE") && bytes.Contains(result.HCL, []byte(Blank)) && !strings.Contains(fmt.Sprint(result.Notes), Blank) {
			t.Errorf("apps to apply are incomplete:\n%s", result.HCL)
		}
		if err != nil && (strings.Contains(err.Error(), "declaration:") || strings.HasPrefix(err.Error(), "HCL:")) {
			t.Errorf("invalid HCL: %v", err)
		}
	})
}
