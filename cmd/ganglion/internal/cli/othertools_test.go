package cli

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent/hcl"
)

// TestCommandsOfOtherToolsGetHints: a command of another tool gets a hint with the matching ganglion
// command and the user's arguments.
func TestCommandsOfOtherToolsGetHints(t *testing.T) {
	for typed, want := range map[string]string{
		"up":                                "use ganglion apply PATH",
		"up -d web.hcl":                     "use ganglion apply web.hcl",
		"deploy web.hcl":                    "use ganglion apply web.hcl",
		"deploy":                            "use ganglion apply PATH",
		"run web.hcl":                       "use ganglion apply web.hcl",
		"down":                              "use ganglion stop PROJECT, or to remove it with its volumes ganglion delete PROJECT",
		"down web":                          "use ganglion stop web, or to remove it with its volumes ganglion delete web",
		"rm web":                            "use ganglion delete web, or for a host ganglion remove web",
		"inspect web":                       "use ganglion status web (its copies), ganglion show web (its declaration) or ganglion why web",
		"describe pod/web":                  "use ganglion status web (its copies)",
		"describe pod web":                  "use ganglion status web (its copies)",
		"get pods":                          "use ganglion status",
		"get pods -n x":                     "use ganglion status",
		"get nodes":                         "use ganglion hosts",
		"get app web":                       "use ganglion status web",
		"undo web":                          "use ganglion rollback web",
		"cordon box1":                       "use ganglion drain box1, which also moves its copies",
		"uncordon box1":                     "use ganglion undrain box1",
		"job run web.hcl":                   "use ganglion apply web.hcl",
		"job status web":                    "use ganglion status web",
		"job revert web 3":                  "use ganglion rollback web",
		"job":                               "use ganglion apply PATH, or ganglion status",
		"node status":                       "use ganglion hosts",
		"node drain -enable box1":           "use ganglion drain box1",
		"rollout undo deployment/web":       "use ganglion rollback web",
		"apply --dry-run web.hcl":           "unknown flag: --dry-run: use ganglion plan web.hcl",
		"apply web.hcl --dry-run":           "use ganglion plan web.hcl",
		"drain box1 --dry-run":              "use ganglion plan --drain box1",
		"remove --dry-run box1":             "use ganglion plan --lose box1",
		"rollback --dry-run web":            "use ganglion diff web",
		"delete web --dry-run":              "ganglion plan shows",
		"apply --earlier compose.yaml":      "write --convert in its place",
		"compose --earlier":                 "leave the flag out",
		"apply . --new":                     "leave it out",
		"events -n 2":                       "--since 10m",
		"events --tail 2":                   "--since 10m",
		"status -n prod":                    "a mesh has no namespaces",
		"status -w":                         "use ganglion status -f",
		"status --all":                      "ganglion status lists all apps",
		"status web --since 5m":             "ganglion logs, events and reflex history take --since",
		"rm we\tb":                          `use ganglion delete we b`,
		"rm " + strings.Repeat("x", 10_000): "use ganglion delete " + strings.Repeat("x", 79) + "…",
	} {
		got := invocation{}.run(t, strings.Fields(typed)...)
		if got.code != exitUsage || !strings.Contains(got.firstLine(), want) || got.out != "" {
			t.Errorf("%.60s: exit %d, %q; want in it %q", typed, got.code, got.errs, want)
		}
	}
	if got := (invocation{}).run(t,
		"rm", "a\nb"); got.firstLine() != `ganglion has no command "rm": use ganglion delete "a\nb", or for a host ganglion remove "a\nb"` {
		t.Errorf("text that is no word: %q", got.errs)
	}
}

// TestHintsNameExistingCommands: every command in a hint exists.
func TestHintsNameExistingCommands(t *testing.T) {
	root := rootCommand(&cli{})
	exists := map[string]bool{}
	for _, cmd := range root.Commands() {
		exists[cmd.Name()] = cmd.IsAvailableCommand()
	}
	check := func(of, hint string) {
		for _, part := range strings.Split(hint, "ganglion ")[1:] {
			if name, _, _ := strings.Cut(strings.TrimRight(part, ","), " "); !exists[name] {
				t.Errorf("%s: there is no command %q in: %s", of, name, hint)
			}
		}
	}
	for word, says := range foreignCommandHints {
		if exists[word] {
			t.Errorf("%s is a command of its own", word)
		}
		check(word, says([]string{"x"}))
	}
	for _, group := range []map[string]func([]string) string{jobCommandHints, nodeCommandHints} {
		for word, says := range group {
			check(word, says([]string{"x"}))
		}
	}
}

// TestReadOnlyCommandsHaveAliases: synonyms of read-only commands work.
func TestReadOnlyCommandsHaveAliases(t *testing.T) {
	f := newFakeAgent(t)
	f.answer("GET /v1/status", []topology.AppStatus{})
	f.answer("GET /v1/hosts", []api.Host{})
	for alias, command := range map[string]string{
		"ps": "status", "ls": "status", "list": "status", "nodes": "hosts", "status --json": "status -o json", "ps --json": "status -o json",
	} {
		got, want := f.run(strings.Fields(alias)...), f.run(strings.Fields(command)...)
		if got != want || got.code != 0 {
			t.Errorf("%s: %+v, and %s: %+v", alias, got, command, want)
		}
	}
}

// TestNonComposeYAMLIsExplained: a manifest gets one message, with equivalent apps that
// can be applied.
func TestNonComposeYAMLIsExplained(t *testing.T) {
	for name, tc := range map[string]struct{ src, line, hcl string }{
		"web.yml": {`
apiVersion: apps/v1
kind: Deployment
metadata: { name: web, labels: { app: web } }
spec:
  replicas: 2
  template:
    spec:
      containers:
        - name: web
          image: nginx
          command: ["/usr/sbin/nginx"]
          args: ["-g", "daemon off;"]
          env: [{ name: MODE, value: prod }]
          ports: [{ containerPort: 80 }]
---
apiVersion: v1
kind: Service
metadata: { name: web }
spec: { ports: [{ port: 80 }] }
---
apiVersion: batch/v1
kind: CronJob
metadata: { name: Night_Job }
spec:
  schedule: "0 3 * * *"
  jobTemplate: { spec: { template: { spec: { containers: [{ image: x, command: ["/bin/night"] }] } } } }
`, "Begin with this", `app "web" {
  count = 2
  run {
    image   = "nginx"
    command = ["/usr/sbin/nginx"]
    args    = ["-g", "daemon off;"]
    env = {
      MODE = "prod"
    }
  }
  port "http" {
    static = 80
  }
}

app "night-job" {
  schedule = "0 3 * * *"
  run {
    image   = "x"
    command = ["/bin/night"]
  }
}
`},
		"other.yaml":  {"a: [1, 2]\n", "see ganglion apply --help", ""},
		"broken.yaml": {"a: [1, 2\n\x00", "see ganglion apply --help", ""},
	} {
		path := filepath.Join(t.TempDir(), name)
		if err := os.WriteFile(path, []byte(tc.src), 0o600); err != nil {
			t.Fatal(err)
		}
		got := invocation{}.run(t, "apply", path)
		if got.code != exitUsage || !strings.Contains(got.firstLine(), tc.line) {
			t.Errorf("%s: exit %d, %s", name, got.code, got.errs)
		}
		_, text, _ := strings.Cut(got.errs, "\n\n")
		want(t, name, text, tc.hcl)
	}
}

// TestFmtRewritesHCL: fmt rewrites unformatted HCL, and refuses other files.
func TestFmtRewritesHCL(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "web.hcl")
	const ugly, fine = "app \"a\" {\n run {\ncommand=[\"a\"]\n  user   =  \"x\" # who\n }\n}\n", "app \"a\" {\n  run {\n    command = [\"a\"]\n    user    = \"x\" # who\n  }\n}\n"
	write := func(text string) {
		t.Helper()
		if err := errors.Join(os.WriteFile(file, []byte(text), 0o640), os.Chmod(file, 0o640)); err != nil { // whatever the umask
			t.Fatal(err)
		}
	}
	write("a = <<EOT \nb\nEOT\n")
	want(t, "a space after the start of a heredoc", (invocation{}).run(t, "fmt", file).out, file+"\n")
	write(ugly)
	if got := (invocation{}).run(t, "fmt", "--check", dir); got.code != 1 || got.out != file+"\n" || !strings.Contains(got.errs, "run ganglion fmt "+dir) {
		t.Errorf("--check: %+v", got)
	}
	if got := (invocation{}).run(t, "fmt", file); got.code != 0 || got.out != file+"\n" {
		t.Errorf("%+v", got)
	}
	b, _ := os.ReadFile(file)
	want(t, "file", string(b), fine)
	if info, err := os.Stat(file); err != nil || info.Mode().Perm() != 0o640 {
		t.Errorf("mode %v, %v", info.Mode(), err)
	}
	if got := (invocation{}).run(t, "fmt", dir); got != (result{}) {
		t.Errorf("a second time: %+v", got)
	}
	if got := (invocation{stdin: ugly}).run(t, "fmt", "-"); got != (result{out: fine}) {
		t.Errorf("standard input: %+v", got)
	}
	write("services:\n  web:\n")
	if got := (invocation{}).run(t, "fmt", file); got.code != exitUsage || !strings.Contains(got.errs, "web.hcl:1") {
		t.Errorf("no HCL: %+v", got)
	}
}

func TestValidateCommandReportsValidAndInvalidFiles(t *testing.T) {
	for args, tc := range map[string]struct {
		code int
		text string
	}{
		"testdata/web.hcl": {0, "testdata/web.hcl is valid: it declares 1 app"},
		"nosuch.hcl":       {exitUsage, "no such file"},
		"testdata/both":    {exitUsage, "holds both"},
	} {
		got := invocation{}.run(t, "validate", args)
		if got.code != tc.code || !strings.Contains(got.out+got.errs, tc.text) {
			t.Errorf("%s: %+v, want %s", args, got, tc.text)
		}
	}
	if _, err := hcl.ParsePath("testdata/web.hcl"); err != nil {
		t.Error(err)
	}
}

func TestSinceTakesDays(t *testing.T) {
	f := newFakeAgent(t)
	f.answer("GET /v1/status", web(topology.AppSteady, "v1"))
	for command, path := range map[string]string{"logs web": "/v1/logs/web", "events": "/v1/events"} {
		f.answer("GET "+path, lines{})
		for typed, sent := range map[string]string{"1d": "24h0m0s", "2d12h": "60h0m0s", "0.5d": "12h0m0s", "10m": "10m0s"} {
			got := f.run(strings.Fields(command + " --since " + typed)...)
			if r, _ := f.request(path); got.code != 0 || r.URL.Query().Get("since") != sent {
				t.Errorf("%s --since %s: %+v, sent %s", command, typed, got, r.URL)
			}
		}
	}
	for _, typed := range []string{"d", "-1d", "1month", "999999d"} {
		if got := f.run("events", "--since", typed); got.code != exitUsage {
			t.Errorf("--since %s: %+v", typed, got)
		}
	}
}
