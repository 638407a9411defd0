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

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// Bug is a seeded defect: the text Old, which occurs once in File, is replaced by New.
type Bug struct {
	Name string
	File string // below the root of the module
	Old  string
	New  string
}

// testTimeout is how long one test may take to catch one bug.
const testTimeout = 5 * time.Minute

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

// Caught builds the calling test's package once with each bug, and fails t unless one of the named tests fails an
// assertion. The tests run in the given order, so name the quick ones first. The source files are not modified.
func Caught(t *testing.T, root string, bugs []Bug, tests ...string) {
	t.Helper()
	tiertest.Slow(t, "compiles the package once for each bug")
	root, err := filepath.Abs(root) // an overlay needs absolute paths
	if err != nil {
		t.Fatal(err)
	}
	for _, b := range bugs {
		t.Run(b.Name, func(t *testing.T) {
			overlay, binary := writeOverlay(t, filepath.Join(root, b.File), b), filepath.Join(t.TempDir(), "test")
			build := exec.CommandContext(t.Context(), "go", "test", "-c", "-tags=heavy", "-o", binary, "-vet=off", "-ldflags=-s -w", "-overlay", overlay, ".")
			if out, err := build.CombinedOutput(); err != nil {
				t.Fatalf("build: %v\n%s", err, out)
			}
			if !slices.ContainsFunc(tests, func(test string) bool { return testCatchesBug(t, binary, test) }) {
				t.Error("not caught")
			}
		})
	}
}

// testCatchesBug runs one test of the binary, and reports whether it fails an assertion. Any other failure, such as a
// timeout, ends t.
func testCatchesBug(t *testing.T, binary, test string) bool {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), binary, "-test.failfast", "-test.timeout="+testTimeout.String(), "-test.run=^"+test+"$").CombinedOutput()
	if err == nil {
		return false
	}
	if !strings.Contains(string(out), "--- FAIL: ") {
		t.Fatalf("%s fails, but not by a check: %v\n%.400s", test, err, out)
	}
	t.Logf("caught by %s", test)
	return true
}

// writeOverlay writes a go build overlay that puts the bug into the file at path, and returns the overlay's path.
func writeOverlay(t *testing.T, path string, b Bug) string {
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
