package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/load"
)

const appWithVariables = `
variable "key" {}
variable "env" { default = "staging" }
app "web" {
  name = "web-${var.env}"
  run {
    command = ["sleep", "--key=${var.key}"]
    env     = { KEY = var.key }
  }
  file "conf" { content = "key ${var.key}\n" }
}`

func TestCommandsOfAPipelinePrintValuesOnlyIfAsked(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 1, Uncounted: true}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		for _, tc := range []struct {
			line  string
			shows bool
		}{
			{line: "plan - --var key=marked-1"},
			{line: "apply - --var key=marked-1"},
			{line: "plan - --var key=marked-2"},
			{line: "plan - --var key=marked-2 -o json"},
			{line: "plan - --var key=marked-2 --verbose", shows: true},
			{line: "apply - --var key=marked-2"},
			{line: "apply - --var key=marked-3 -o json"},
			{line: "rollback web-staging"},
			{line: "apply - --var key=marked-4 --verbose", shows: true},
			{line: "rollback web-staging --verbose", shows: true},
			{line: "show web-staging", shows: true},
		} {
			got, _ := onMesh(t, m, appWithVariables, strings.Fields(tc.line)...)
			if got.code == exitFailed || !strings.Contains(got.out, "KEY") || strings.Contains(got.out+got.errs, "marked-") != tc.shows {
				t.Errorf("%s: exit %d:\n%s%s", tc.line, got.code, got.out, got.errs)
			}
		}

		got, _ := onMesh(t, m, strings.Replace(appWithVariables, "run {", "schedule = var.key\nrun {", 1), "apply", "-", "--var", "key=marked-5")
		if !strings.Contains(got.errs, "[variable key]") || strings.Contains(got.errs, "marked-") {
			t.Errorf("the error about a value: %s", got.errs)
		}
	})
}

func TestMessagesMaskTheVariablesOfAProjectButNotItsNames(t *testing.T) {
	dir := t.TempDir()
	for name, text := range map[string]string{
		"compose.yaml": "name: shop\nservices:\n  web:\n    image: web:${TAG}\n    working_dir: /${PLACE}\n    env_file: web.env\n    command: [run, \"${STRIPE_SK}\"]\n",
		".env":         "TAG=release-7\nSTRIPE_SK=marked-1\nPLACE=marked-2\n",
		"web.env":      "SEED='marked\"3'\n",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	d, err := client.New(client.Config{}).LoadWith(t.Context(), dir, client.LoadOptions{Offline: true})
	if err != nil {
		t.Fatal(err)
	}

	var out, errs strings.Builder
	c := &cli{out: &out, errs: &errs, env: func(string) (string, bool) { return "", false }}
	c.hideValues()
	c.maskVariablesOf(d)
	printWarnings(c, `web:release-7 wrote: marked-1, marked"3, "marked\"3"`)
	if want := `warning: web:release-7 wrote: [variable STRIPE_SK], [variable SEED], "[variable SEED]"` + "\n"; errs.String() != want {
		t.Errorf("got %q, want %q", &errs, want)
	}
	printChanges(c, intent.Diff(intent.Intents{}, d.Intents))
	if text := out.String(); strings.Contains(text, "marked") || !strings.Contains(text, "run.dir") || !strings.Contains(text, "web:release-7") {
		t.Errorf("the changes:\n%s", text)
	}
}

func TestMessagesMaskTheEnvironmentThatAGoProgramHasUsed(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "main.go"), []byte("package main"), 0o600); err != nil || !load.IsGoProgram(dir) {
		t.Fatalf("no Go program: %v", err)
	}
	t.Setenv("USED", "marked<1>")
	t.Setenv("UNUSED", "marked-2")
	app := virtual.App("web", 1)
	app.Run.Env = map[string]string{"URL": "postgres://web:marked<1>@db"}

	c := &cli{}
	c.hideValues()
	c.maskVariablesOf(client.Declaration{Path: dir, Intents: intent.Intents{Apps: []intent.App{app}}})
	if got := c.values.mask("marked<1> marked-2"); got != "[variable USED] marked-2" {
		t.Errorf("masked as %q", got)
	}
}
