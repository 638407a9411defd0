package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"testing/fstest"
)

// TestLintDropsCachedResultsAfterTheCacheMoves runs .ci/lint with a stand-in for the linter. Results from another
// place name files by the old path, which no exclusion of .golangci.yml matches.
func TestLintDropsCachedResultsAfterTheCacheMoves(t *testing.T) {
	script, err := filepath.Abs("../lint")
	if err != nil {
		t.Fatal(err)
	}
	checkout := t.TempDir()
	if err := os.CopyFS(checkout, fstest.MapFS{"go.mod": {}, ".ci/run": {}, ".golangci.yml": {}}); err != nil {
		t.Fatal(err)
	}
	// lint adds one result to the linter's cache, and returns all of them.
	lint := func(cache, result string) string {
		const linter = `mkdir -p "$GOLANGCI_LINT_CACHE"; cd "$GOLANGCI_LINT_CACHE"; printf %s "$0" >>results; cat results`
		cmd := exec.Command(script, "sh", "-ec", linter, result)
		cmd.Dir, cmd.Env = checkout, append(os.Environ(), "GANGLION_TEST_CACHE="+cache)
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		return string(out)
	}

	cache, moved := t.TempDir(), filepath.Join(t.TempDir(), "moved")
	lint(cache, "a")
	if got := lint(cache, "b"); got != "ab" {
		t.Errorf("the second run has the results %q, want those of both runs", got)
	}
	if err := os.Rename(cache, moved); err != nil {
		t.Fatal(err)
	}
	if got := lint(moved, "c"); got != "c" {
		t.Errorf("the run after the move has the results %q, want only its own", got)
	}
}
