package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/client"
)

const composeText = "services:\n  web:\n    image: shop\n    entrypoint: shop --port ${PORT} --mode ${MODE}\n    env_file: web.env\n    attach: true\n"

// inComposeProject makes a directory with a Compose file the current one.
func inComposeProject(t *testing.T) {
	t.Helper()
	t.Chdir(t.TempDir())
	os.Mkdir("shop", 0o700)
	for name, text := range map[string]string{"docker-compose.yml": composeText, ".env": "PORT=8000\nMODE=dev\n", "web.env": "TOKEN=hunter2\n"} {
		if err := os.WriteFile(filepath.Join("shop", name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// readSource reads PATH as apply, plan and validate do, and stops before any image is resolved.
func readSource(t *testing.T, path, stdin string) result {
	var errs strings.Builder
	c := &cli{in: strings.NewReader(stdin), errs: &errs, env: func(string) (string, bool) { return "", false }}
	d, err := c.mesh().LoadWith(t.Context(), path, client.LoadOptions{Offline: true})
	if err != nil {
		t.Errorf("read %s: %v", path, err)
	}
	return result{out: declarationCounts(d.Intents), errs: errs.String()}
}

func TestComposeCommandConvertsAProjectToHCL(t *testing.T) {
	inComposeProject(t)
	shell := invocation{env: map[string]string{"MODE": "prod"}}
	got := shell.run(t, "compose", "shop/docker-compose.yml")
	if got.code != 0 || !strings.Contains(got.out, `["shop", "--port", "8000", "--mode", "prod"]`) || strings.Contains(got.out+got.errs, "hunter2") ||
		!strings.Contains(got.errs, "no effect: attach") {
		t.Errorf("%+v", got)
	}
	if back := readSource(t, "-", got.out); back.out != "1 app" {
		t.Errorf("read the HCL: %+v", back)
	}
	if dir := shell.run(t, "compose", "shop"); dir != got {
		t.Errorf("a directory: %+v", dir)
	}
	t.Chdir("shop")
	if piped := (invocation{env: shell.env, stdin: composeText}).run(t, "compose", "-"); piped.out != got.out {
		t.Errorf("standard input: %+v", piped)
	}
	os.WriteFile("docker-compose.override.yml", []byte("services: {web: {image: other}}"), 0o600)
	if got := shell.run(t, "compose", "-f", "docker-compose.yml"); !strings.Contains(got.out, `= "shop"`) {
		t.Errorf("-f reads the override file: %+v", got)
	}
	if got := shell.run(t, "compose", "--secrets"); !strings.Contains(got.out, "hunter2") || !strings.Contains(got.out, `"other"`) {
		t.Errorf("--secrets: %+v", got)
	}
}

func TestUnmodifiedComposeFileIsAccepted(t *testing.T) {
	inComposeProject(t)
	check := func(got result, name string) {
		t.Helper()
		if got.out != "1 app" || got.errs != "these keys have no effect: attach\n" {
			t.Errorf("%s: %+v", name, got)
		}
	}
	check(readSource(t, "shop/docker-compose.yml", ""), "shop/docker-compose.yml")
	check(readSource(t, "shop", ""), "shop/docker-compose.yml")
	t.Chdir("shop")
	windows := "\ufeff" + strings.ReplaceAll(composeText, "\n", "\r\n")
	check(readSource(t, "-", windows), "standard input")
	os.WriteFile("stack.yaml", []byte(windows), 0o600)
	check(readSource(t, "stack.yaml", ""), "stack.yaml")

	os.WriteFile("compose.override.yaml", []byte("services: {db: {image: db}}"), 0o600)
	if got := readSource(t, "docker-compose.yml", ""); got.out != "2 apps" {
		t.Errorf("override: %+v", got)
	}
	os.Remove(".env")
	if got := (invocation{}).run(t, "validate", "."); got.code != 0 || !strings.Contains(got.errs, "docker-compose.yml:4: PORT is not set") {
		t.Errorf("an unset variable: %+v", got)
	}
	os.WriteFile("apps.hcl", nil, 0o600)
	if got := (invocation{}).run(t, "validate", "."); !strings.Contains(got.out, "declares nothing") {
		t.Errorf("HCL comes first: %+v", got)
	}
}

func TestComposeReadsFilesBesideTheComposeFile(t *testing.T) {
	inComposeProject(t)
	os.Mkdir("shop/a.org", 0o700)
	os.WriteFile("shop/conf", nil, 0o600)
	os.WriteFile("shop/compose.yaml", []byte("services:\n  web: {build: ., volumes: [./a.org:/a.org, ./conf:/conf]}\n"), 0o600)
	got := invocation{}.run(t, "compose", "shop")
	if !strings.Contains(got.out, `= "shop-web"`) || !strings.Contains(got.out, `volume "a-org"`) || !strings.Contains(got.out, `file   = "conf"`) {
		t.Errorf("%+v", got)
	}
}

func TestHCLMayHoldAComposeFile(t *testing.T) {
	src := "app \"a\" {\n  run {\n    command = [\"a\", <<EOF\nservices:\nEOF\n    ]\n  }\n}\n"
	if got := (invocation{stdin: src}).run(t, "validate", "-"); got.code != 0 {
		t.Errorf("%+v", got)
	}
}

func TestDockerComposeSubcommandsGetHints(t *testing.T) {
	inComposeProject(t)
	for typed, hint := range map[string]string{
		"up -f compose.yaml": "use ganglion apply compose.yaml",
		"compose up":         "ganglion compose FILE > apps.hcl",
		"compose":            "name the Compose file",
		"compose nosuch.yml": `"nosuch.yml" does not exist`,
		"compose shop/.env":  "shop/.env:1: this is not a Compose file",
	} {
		got := invocation{}.run(t, strings.Fields(typed)...)
		if got.code != exitUsage || !strings.Contains(got.firstLine(), hint) || got.out != "" {
			t.Errorf("%s: %+v, want %s", typed, got, hint)
		}
	}
}
