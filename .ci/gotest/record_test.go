package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"pgregory.net/rapid"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// sampleOfTiers is a package whose tests append their names to the file bin/ran. The test gives it the constant full.
const sampleOfTiers = `package p

import (
	"fmt"
	"os"
	"testing"
	"testing/synctest"
)

func ran(t *testing.T) {
	f, _ := os.OpenFile("../bin/ran", os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644)
	fmt.Fprintln(f, t.Name())
	f.Close()
}

func heavy(t *testing.T) {
	if !full {
		t.Skip("` + tiertest.NoteHeavy + `is slow")
	}
}

func TestMission(t *testing.T) { ran(t) }
func TestWhole(t *testing.T)   { ran(t) }
func TestHeavy(t *testing.T)   { heavy(t); ran(t) }
func TestBubble(t *testing.T)  { synctest.Test(t, func(t *testing.T) { heavy(t); ran(t) }) }
func TestPart(t *testing.T)    { ran(t); t.Run("heavy", heavy) }
func TestSeeds(t *testing.T)   { ran(t); t.Run("seeds", func(t *testing.T) { t.Log("` + tiertest.NoteReduced + `") }) }
func TestRapid(t *testing.T)   { ran(t); t.Log("` + rapidNote + `20 tests") }
`

func TestSecondStageRunsTestsThatTheQuickStageSkipped(t *testing.T) {
	tiertest.Slow(t, "compiles a module")
	dir := t.TempDir()
	err := os.CopyFS(dir, fstest.MapFS{
		"go.mod":          {Data: []byte("module " + strings.TrimSuffix(module, "/") + "\n\ngo 1.26\n")},
		"p/p_test.go":     {Data: []byte(sampleOfTiers)},
		"p/heavy_test.go": {Data: []byte("//go:build heavy\n\npackage p\n\nconst full = true\n")},
		"p/quick_test.go": {Data: []byte("//go:build !heavy\n\npackage p\n\nconst full = false\n")},
	})
	if err != nil {
		t.Fatal(err)
	}
	// run runs stages. It expects these tests in any order, and returns the last one and the output.
	run := func(rest bool, stages, want string) (last, output string) {
		t.Helper()
		var out strings.Builder
		r := runner{dir: dir, seed: 1, rest: rest, report: &report{out: &out, sources: os.DirFS(dir), all: true}}
		passed := r.run(t.Context(), []string{"./..."}, strings.Fields(stages))
		text, _ := os.ReadFile(filepath.Join(dir, "bin/ran"))
		os.Remove(filepath.Join(dir, "bin/ran"))
		ran := strings.Fields(string(text))
		if got := strings.Join(slices.Sorted(slices.Values(ran)), " "); !passed || got != want {
			t.Fatalf("%s ran %s, want %s\n%s", stages, got, want, &out)
		}
		return ran[len(ran)-1], out.String()
	}

	last, out := run(false, "quick mission", "TestMission TestPart TestRapid TestSeeds TestWhole")
	if last != "TestMission" {
		t.Errorf("%s ran last", last)
	}
	for _, want := range []string{"(1 of 1)\n", "make test-all adds", "the 2 skipped tests", "cases of 3 tests", "\n5 passed, 0 failed, 2 skipped\n"} {
		if !strings.Contains(out, want) {
			t.Errorf("the output lacks %q:\n%s", want, out)
		}
	}
	run(true, "realtime mission", "TestBubble TestHeavy TestPart TestRapid TestSeeds")

	if err := os.WriteFile(filepath.Join(dir, "p/new.go"), []byte("package p\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	run(true, "realtime mission", "TestBubble TestHeavy TestMission TestPart TestRapid TestSeeds TestWhole")
}

// The record would take a property for whole if rapid changed its words.
func TestRapidStillLogsTheExpectedMessage(t *testing.T) {
	if os.Getenv("GOTEST_CHILD") != "" {
		rapid.Check(t, func(*rapid.T) {})
		return
	}
	child := exec.Command(os.Args[0], "-test.v", "-test.run=^"+t.Name()+"$")
	child.Env = append(os.Environ(), "GOTEST_CHILD=1")
	if out, err := child.CombinedOutput(); err != nil || !strings.Contains(string(out), rapidNote) {
		t.Errorf("want %q in the output (%v):\n%s", rapidNote, err, out)
	}
}
