package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

func TestInterruptedLongRunsResume(t *testing.T) {
	tiertest.Slow(t, "runs make and git")
	const makefile = `
good:   ; @echo good >>bin/ran
bad:    ; @echo bad >>bin/ran; test -e bin/fixed
skips:  ; @echo skips >>bin/ran; test -e bin/fixed || echo '--- SKIP: TestRoot (0.00s)'
`
	const commit = "git add . && git -c user.name=t -c user.email=t@example.com -c commit.gpgsign=false commit -qm t"
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "Makefile"), []byte(makefile), 0o644); err != nil {
		t.Fatal(err)
	}
	for _, step := range []struct {
		before, ran string
		passed      bool
	}{
		{"git init -q; mkdir bin; echo bin >.gitignore; " + commit, "bad good skips", false},
		{"true", "bad skips", false},
		{"touch bin/fixed", "bad skips", true},
		{"true", "", true},
		{"echo 1 >new", "bad good skips", true},
		{commit, "bad good skips", true},
		{"echo 2 >new", "bad good skips", true},
	} {
		if err := tiertest.Run(dir, "sh", "-ec", step.before+"; : >bin/ran"); err != nil {
			t.Fatal(err)
		}
		var out strings.Builder
		passed := runner{dir: dir, report: &report{out: &out}}.trials(t.Context(), []string{"bad", "good", "skips"})
		log, _ := os.ReadFile(filepath.Join(dir, "bin/ran"))
		if ran := strings.Join(strings.Fields(string(log)), " "); passed != step.passed || ran != step.ran {
			t.Fatalf("after %q: ran %q, passed %v; want %q, %v\n%s", step.before, ran, passed, step.ran, step.passed, &out)
		}
	}
}
