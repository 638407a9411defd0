// Package mutanttest seeds bugs into the source of this module, one at a time, and
// has the tests of a package catch them.
package mutanttest

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/tiertest"
)

// Bug is a defect: Old, which occurs once in the file, is replaced by New.
type Bug struct {
	Name string
	File string // below the root of the module
	Old  string
	New  string
}

// patience is how long one test may take to catch one bug.
const patience = 5 * time.Minute

// Fit fails t unless the Old text of each bug occurs exactly once in its file. Root is the
// root of the module, seen from the test.
func Fit(t *testing.T, root string, bugs []Bug) {
	t.Helper()
	for _, b := range bugs {
		src, err := os.ReadFile(filepath.Join(root, b.File))
		if err != nil {
			t.Fatal(err)
		}
		if n := strings.Count(string(src), b.Old); n != 1 {
			t.Errorf("%s: %q stands %d times in %s", b.Name, b.Old, n, b.File)
		}
	}
}

// Caught builds the package of the test once with each bug, and fails t unless one of
// the tests with these names fails by a check of its own. They run in the given order, so name
// the quick ones first. Files of the source are left as they are.
func Caught(t *testing.T, root string, bugs []Bug, tests ...string) {
	t.Helper()
	tiertest.Slow(t, "compiles the package once for each bug")
	root, err := filepath.Abs(root) // an overlay needs absolute paths
	if err != nil {
		t.Fatal(err)
	}
	for _, b := range bugs {
		t.Run(b.Name, func(t *testing.T) {
			overlay, binary := seed(t, filepath.Join(root, b.File), b), filepath.Join(t.TempDir(), "test")
			build := exec.CommandContext(t.Context(), "go", "test", "-c", "-o", binary, "-vet=off", "-ldflags=-s -w", "-overlay", overlay, ".")
			if out, err := build.CombinedOutput(); err != nil {
				t.Fatalf("build: %v\n%s", err, out)
			}
			if !slices.ContainsFunc(tests, func(test string) bool { return catches(t, binary, test) }) {
				t.Error("not caught")
			}
		})
	}
}

// catches reports whether a test of the binary fails by a check. Any other failure ends t.
func catches(t *testing.T, binary, test string) bool {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), binary, "-test.failfast", "-test.timeout="+patience.String(), "-test.run=^"+test+"$").CombinedOutput()
	if err == nil {
		return false
	}
	if !strings.Contains(string(out), "--- FAIL: ") {
		t.Fatalf("%s fails, but not by a check: %v\n%.400s", test, err, out)
	}
	t.Logf("caught by %s", test)
	return true
}

// seed returns the path of an overlay that has the bug in the file at path.
func seed(t *testing.T, path string, b Bug) string {
	t.Helper()
	src, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	patched := filepath.Join(dir, filepath.Base(path))
	if err := os.WriteFile(patched, []byte(strings.Replace(string(src), b.Old, b.New, 1)), 0o600); err != nil {
		t.Fatal(err)
	}
	text, err := json.Marshal(map[string]any{"Replace": map[string]string{path: patched}})
	if err != nil {
		t.Fatal(err)
	}
	overlay := filepath.Join(dir, "overlay.json")
	if err := os.WriteFile(overlay, text, 0o600); err != nil {
		t.Fatal(err)
	}
	return overlay
}
