package model_test

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// spellings holds values for each key of a service, in the short and in the long syntax.
var spellings = [][]string{
	{"command", `serve --name "a b" $WORD`, `[run, "${EMPTY:-x y}", '$$HOME']`, `""`, `[]`, `null`, `sh -c 'a && b' ${WORDS} \" ''`, `a $$(b c) 2>d`},
	{"entrypoint", `/init`, `["/bin/sh", "-c"]`, `""`},
	{
		"environment", `[A=1, WORD, UNSET, "B=${WORD}=x", "${WORD}_X=", A=2]`,
		`{A: 1.10, B: yes, C: true, D: 0x10, WORD: null, E: "${UNSET-${WORD:+y}}"}`, `{F: "$WORDS $", LINE: null}`,
	},
	{"env_file", `one.env`, `[two.env, one.env]`, `[{path: none.env, required: false}, ./two.env]`},
	{
		"ports", `[80, "8080:80", "127.0.0.1::81/udp"]`, `["[::1]:98-101:8-11", "${PORT}:80", "70-72:7"]`,
		`[{target: 80, published: "8080", name: web}, {target: 9, mode: host}]`,
	},
	{"expose", `["80", "90-92/udp"]`, `["80", "81"]`},
	{"volumes", `[data:/data, ./conf/../etc:/etc/app/:ro]`, `[/anonymous, "~/music:/music:z,rslave", "..:/up", "data:/data:nocopy"]`,
		`[{type: bind, source: html, target: /data, read_only: "${YES}"}, {type: tmpfs, target: /t, tmpfs: {size: 1m, mode: 0700}}]`,
		`[{type: volume, source: data, target: /TV Shows, volume: {subpath: tv}}]`},
	{"tmpfs", `/run`, `[/run, "/tmp:size=1m"]`},
	{"dns", `1.1.1.1`, `["${EMPTY}", 9.9.9.9]`},
	{"networks", `[back]`, `[default, back]`, `{back: {aliases: [x, "${WORD}"]}}`, `{back: {aliases: [x, z]}, default: null}`},
	{"depends_on", `[db]`, `["${DB:-db}"]`, `{db: {condition: service_healthy, restart: true}}`, `{db: {condition: service_started, required: false}}`},
	{"links", `[db]`, `["db:database"]`},
	{"volumes_from", `["db:ro"]`, `["container:x"]`},
	{"labels", `[a=1, b]`, `{a: 2, c: "${WORD}"}`},
	{"sysctls", `[net.core.somaxconn=1]`, `{net.core.somaxconn: 2, net.ipv4.ip_forward: 1}`},
	{"ulimits", `{nofile: 10}`, `{nofile: {soft: 1, hard: 2}, memlock: -1}`},
	{"extra_hosts", `["a:10.0.0.1", "b=[::1]"]`, `{c: host-gateway, d: [10.0.0.2, "::2"]}`},
	{"secrets", `[pw]`, `[{source: pw, target: /pw, mode: 0440}, token]`},
	{"configs", `[site]`, `[{source: site, target: /etc/site, mode: "0400", uid: "1"}]`},
	{"devices", `[/dev/a]`, `["/dev/b:/dev/a:r", /dev/c:/dev/d]`},
	{"build", `.`, `{context: ./app, args: [A=1, WORD, UNSET]}`, `{dockerfile: Other, args: {A: 2}, target: dev}`, `https://example.com/a.git`},
	{"healthcheck", `{test: "curl $$HOST", interval: 1d}`, `{test: [CMD, ok], retries: "${PORT}"}`, `{disable: true}`},
	{"logging", `{driver: local, options: {a: "1"}}`, `{driver: none}`, `{options: {b: "2"}}`},
	{"deploy", `{replicas: 2, labels: [a=b]}`, `{resources: {limits: {cpus: 0.5, memory: 1G}}, placement: {constraints: [a==b]}}`},
	{"cap_add", `[CHOWN, KILL]`, `[KILL, KILL, MKNOD]`},
	{"security_opt", `[a, b]`, `[b, c]`},
	{"profiles", `[full]`, `[debug]`, `[debug, full]`},
	{"read_only", `true`, `"${YES}"`, `"off"`},
	{"user", `"${PORT}:0"`, `nobody`},
}

type generator struct{ *rand.Rand }

func (g generator) one(of ...string) string { return of[g.IntN(len(of))] }

// service returns a service with some of the spellings. later allows the tags for a later file.
func (g generator) service(name, more string, later bool) string {
	text := fmt.Sprintf("  %s:\n    image: ${REGISTRY}%s\n%s", name, g.one("a", "b"), more)
	for _, s := range spellings {
		if g.IntN(4) > 0 {
			continue
		}
		value := g.one(s[1:]...)
		if later && strings.ContainsAny(value[:1], "[{") {
			value = g.one("", "", "", "!override ", "!reset ") + value
		}
		text += fmt.Sprintf("    %s: %s\n", s[0], value)
	}
	return text
}

func (g generator) envFile() string {
	var text string
	for range g.IntN(6) {
		text += g.one("", "export ", "  ") + g.one("A", "LINE", "WORD", "G.h-i") + g.one("=", " = ", ": ") +
			g.one(`plain # note`, `a#b`, `'$WORD \' \n'`, `"${A:-none}\t\$B \"q\" \\ \x \0101" # note`, "\"two\nlines\"", ``, `$$ ${LINE} $PORT`) +
			g.one("\n", "\n\n# note\n", "\nWORDS\n")
	}
	return text
}

func (g generator) project() map[string]string {
	const rest = "volumes: {data: null}\nnetworks: {back: {internal: true}}\n" +
		"secrets: {pw: {file: pw.txt}, token: {environment: WORD}}\nconfigs: {site: {content: 'port $PORT'}}\n"
	files := map[string]string{
		".env": "WORD=word\nWORDS=\"x 'y z'\"\nEMPTY=\nYES=yes\nPORT=88\n" +
			g.one("", "COMPOSE_PROFILES=full\n", "COMPOSE_PROFILES=*\n", "COMPOSE_PROJECT_NAME=other\n"),
		"lib/base.yaml": "services:\n" + g.service("root", "", false) + g.service("base", g.one("", "    extends: root\n"), true),
		"sub/part.yaml": "services:\n" + g.service("part", "", false),
		"sub/.env":      "REGISTRY=sub/\nWORD=ignored\n",
		"compose.yaml": g.one("", "name: My_${WORD}\n") + g.one("", "include: [sub/part.yaml]\n") + rest + "services:\n  db: {image: db}\n" +
			g.service("web", g.one("", "    extends: {file: lib/base.yaml, service: base}\n"), true) +
			g.service("worker", g.one("", "    extends: web\n"), true),
	}
	for _, dir := range []string{"", "lib/", "sub/"} {
		files[dir+"one.env"], files[dir+"two.env"] = g.envFile(), g.envFile()
	}
	switch override := "services:\n" + g.service(g.one("web", "worker", "part"), "", true); g.IntN(3) {
	case 0:
		files["compose.override.yaml"] = override
	case 1:
		files["compose.yaml"] += "---\n" + override
	}
	return files
}

func write(t testing.TB, files map[string]string) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "Shop 1")
	for name, text := range files {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func TestReadsRandomProjectsAsComposeGoDoes(t *testing.T) {
	refused, seeds := 0, tiertest.Seeds(t, 200)
	for _, seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			g := generator{rand.New(rand.NewPCG(seed, 0))}
			files := g.project()
			t.Cleanup(func() {
				for name, text := range files {
					if t.Failed() {
						t.Logf("%s:\n%s", name, text)
					}
				}
			})
			if compare(t, write(t, files), map[string]string{g.one("WORD", "OTHER"): "shell"}) != nil {
				refused++
			}
		})
	}
	if refused > len(seeds)/10 {
		t.Errorf("both readers refuse %d of %d projects, which proves little", refused, len(seeds))
	}
}
