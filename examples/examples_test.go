package examples

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/hcl"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// known lists the examples. One that is not here fails the test.
var known = []string{
	"hello", "per-host", "placement", "lifecycle", "checks", "web", "blue-green", "singleton",
	"schedule", "once", "services", "secrets", "files", "own-network", "reflexes",
}

// live lists the live programs. They have no file form, and have tests of their own.
var live = []string{"live-queue", "live-tenants", "live-load", "live-hours", "live-sites", "live-sleep"}

func names(t *testing.T) []string {
	t.Helper()
	entries, err := os.ReadDir(".")
	if err != nil {
		t.Fatal(err)
	}
	var dirs []string
	for _, e := range entries {
		// they have one form, and run in the integration tests
		hasOneForm := slices.Contains([]string{"cookbook", "symptoms", "watchdogs", "shop", "redis-sentinel", "postgres", "ship-logs"}, e.Name())
		if e.IsDir() && !hasOneForm && !slices.Contains(live, e.Name()) {
			dirs = append(dirs, e.Name())
		}
	}
	if want := slices.Sorted(slices.Values(known)); !slices.Equal(dirs, want) {
		t.Errorf("examples %q, known to this test are %q", dirs, want)
	}
	return dirs
}

func TestHCLExamplesAreValid(t *testing.T) {
	for _, name := range names(t) {
		in, err := hcl.ParsePath(name)
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		if normal := in.Normalize(); normal.Validate() != nil {
			t.Errorf("%s: not valid with defaults: %v", name, normal.Validate())
		}
	}
}

// TestGoExamplesMatchTheirHCLFiles runs each Go form as a user would, and compares its output with the
// file form beside it.
func TestGoExamplesMatchTheirHCLFiles(t *testing.T) {
	tiertest.Slow(t, "compiles programs")
	bin := t.TempDir()
	if out, err := exec.Command("go", "build", "-o", bin+string(filepath.Separator), "./...").CombinedOutput(); err != nil {
		t.Fatalf("build: %v\n%s", err, out)
	}
	for _, name := range names(t) {
		var errs bytes.Buffer
		cmd := exec.Command(filepath.Join(bin, name))
		cmd.Stderr = &errs
		out, err := cmd.Output()
		if err != nil {
			t.Errorf("%s: %v\n%s", name, err, &errs)
			continue
		}
		got, err := intent.ParseJSON(out)
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		want, err := hcl.ParsePath(name)
		if err != nil {
			t.Fatal(err)
		}
		if !reflect.DeepEqual(got, want) {
			t.Errorf("%s: the forms differ: %+v", name, intent.Diff(want, got))
		}
	}
}

// TestReadmeNamesEveryExample keeps the table complete.
func TestReadmeNamesEveryExample(t *testing.T) {
	readme, err := os.ReadFile("README.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range slices.Concat(known, live) {
		if !strings.Contains(string(readme), "| `"+name+"` |") {
			t.Errorf("%s is not in the table", name)
		}
	}
}

// TestWebExampleMatchesTheOneInTheReference checks that the web example matches the one in the reference.
func TestWebExampleMatchesTheOneInTheReference(t *testing.T) {
	reference, err := os.ReadFile("../intent/hcl/testdata/interface.hcl")
	if err != nil {
		t.Fatal(err)
	}
	web, err := os.ReadFile("web/web.hcl")
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.HasSuffix(web, reference) {
		t.Error("web/web.hcl is not the example of the reference")
	}
}

// TestReadmeGoExcerptMatchesTheLiveQueueExample checks that the Go code on the front page is part of that example.
func TestReadmeGoExcerptMatchesTheLiveQueueExample(t *testing.T) {
	page, err := os.ReadFile("../README.md")
	if err != nil {
		t.Fatal(err)
	}
	code, err := os.ReadFile("live-queue/main.go")
	if err != nil {
		t.Fatal(err)
	}
	_, rest, _ := strings.Cut(string(page), "```go excerpt\n")
	if excerpt, _, _ := strings.Cut(rest, "```"); excerpt == "" || !strings.Contains(string(code), excerpt) {
		t.Errorf("live-queue/main.go lacks the excerpt of README.md:\n%s", excerpt)
	}
}
