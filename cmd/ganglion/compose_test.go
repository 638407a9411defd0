package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const composeText = "services:\n  web:\n    image: shop\n    entrypoint: shop --port ${PORT} --mode ${MODE}\n    env_file: web.env\n"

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

func TestCompose(t *testing.T) {
	inComposeProject(t)
	shell := invocation{env: map[string]string{"MODE": "prod"}}
	got := shell.run(t, "compose", "shop/docker-compose.yml")
	if got.code != 0 || !strings.Contains(got.out, `["shop", "--port", "8000", "--mode", "prod"]`) || strings.Contains(got.out+got.errs, "hunter2") ||
		!strings.Contains(got.errs, `shop/docker-compose.yml:3: web: image "shop" is left out`) {
		t.Errorf("%+v", got)
	}
	if valid := (invocation{stdin: got.out}).run(t, "validate", "-"); valid.code != 0 {
		t.Errorf("validate: %+v", valid)
	}
	if dir := shell.run(t, "compose", "shop"); dir != got {
		t.Errorf("a directory: %+v", dir)
	}
	t.Chdir("shop")
	if piped := (invocation{env: shell.env, stdin: composeText}).run(t, "compose", "-"); piped.out != got.out {
		t.Errorf("standard input: %+v", piped)
	}
	os.WriteFile("docker-compose.override.yml", nil, 0o600)
	if got := shell.run(t, "compose", "--secrets"); !strings.Contains(got.out, "hunter2") || !strings.Contains(got.errs, "docker-compose.override.yml: the file is not read") {
		t.Errorf("--secrets: %+v", got)
	}
}

func TestHCLMayHoldAComposeFile(t *testing.T) {
	src := "app \"a\" {\n  run {\n    command = [\"a\", <<EOF\nservices:\nEOF\n    ]\n  }\n}\n"
	if got := (invocation{stdin: src}).run(t, "validate", "-"); got.code != 0 {
		t.Errorf("%+v", got)
	}
}

func TestComposeHints(t *testing.T) {
	inComposeProject(t)
	for typed, hint := range map[string]string{
		"apply shop/docker-compose.yml": "ganglion compose shop/docker-compose.yml > apps.hcl",
		"validate shop":                 "ganglion compose shop/docker-compose.yml > apps.hcl",
		"apply -":                       "ganglion compose - > apps.hcl",
		"up -f compose.yaml":            "ganglion compose compose.yaml > apps.hcl",
		"compose up":                    "ganglion compose FILE > apps.hcl",
		"compose":                       "name the file",
		"compose nosuch.yml":            "compose nosuch.yml: no such file",
		"compose shop/.env":             "compose shop/.env: the file has no services",
	} {
		got := invocation{stdin: composeText}.run(t, strings.Fields(typed)...)
		if got.code != exitUsage || !strings.Contains(got.firstLine(), hint) || got.out != "" {
			t.Errorf("%s: %+v, want %s", typed, got, hint)
		}
	}
}
