package main

import (
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// sample is a package whose tests append their names to the file ran.
const sample = `package p

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

var tiertest struct{ Timed func(*testing.T) }

func ran(name string) {
	dir, _ := os.Getwd()
	f, _ := os.OpenFile("../ran", os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644)
	fmt.Fprintln(f, dir[strings.LastIndex(dir, "/")+1:]+"."+name)
	f.Close()
}

func TestBuildIt(t *testing.T) { ran("build") }
func TestFast(t *testing.T)    { tiertest.Timed = func(*testing.T) {}; tiertest.Timed(t); ran("timed") }
func TestFastest(t *testing.T) {
	ran("rest")
	t.Run("it's (1)", func(t *testing.T) {
		t.Log("a log\nof two lines")
		if _, err := os.Stat("fail"); err == nil {
			t.Errorf("seed %s:\n%s", os.Getenv("RAPID_SEED"), strings.Repeat("a long assertion\n", 200)+"its end")
		}
		t.Log("a later log")
	})
}
`

func TestRunnerRunsStagesAndReportsFailures(t *testing.T) {
	tiertest.Slow(t, "compiles a module")
	dir := t.TempDir()
	err := os.CopyFS(dir, fstest.MapFS{
		"go.mod":                    {Data: []byte("module " + strings.TrimSuffix(module, "/") + "\n\ngo 1.26\n")},
		"intent/p_test.go":          {Data: []byte(sample)},
		"intent/fail":               {},
		"new/p_test.go":             {Data: []byte(sample)},
		"integration/new/p_test.go": {Data: []byte(strings.Replace(sample, "../ran", "../../ran", 1))},
	})
	if err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	r := runner{dir: dir, seed: 7, report: &report{out: &out, sources: os.DirFS(dir)}}
	if r.run(t.Context(), []string{"./..."}, []string{"prebuild", "pure", "realtime", "timed"}) {
		t.Error("the run passed, but a test failed")
	}

	ran, _ := os.ReadFile(filepath.Join(dir, "ran"))
	got := strings.Fields(string(ran))
	for atOnce := range slices.Chunk(got, 3) {
		slices.Sort(atOnce)
	}
	if want := strings.Fields("intent.build new.build new.build intent.rest new.rest new.rest intent.timed new.timed new.timed"); !slices.Equal(got, want) {
		t.Errorf("ran %v, want %v", got, want)
	}
	before, end, _ := strings.Cut(out.String(), "slowest tests:")
	if !strings.Contains(before, "ok  \t"+module+"new\t") || !strings.Contains(before, "a later log") {
		t.Errorf("Go's summary or the failed test's log is missing:\n%s", before)
	}
	for _, row := range []string{"link", "prebuild", "pure", "realtime", "timed", "new", "integration/new TestFastest"} {
		if !regexp.MustCompile(`(?m)^ +[0-9.]+s +[0-9.]+s ` + row + `$`).MatchString(end) {
			t.Errorf("the wall and CPU time of %s are missing:\n%s", row, end)
		}
	}
	if r.report.cpuOf(link) == 0 || !strings.Contains(end, "\n8 passed, 1 failed, 0 skipped\n") {
		t.Errorf("the links took no CPU time, or the count is wrong:\n%s", end)
	}
	if strings.Count(end, "FAIL") != 1 || strings.Count(end, "a long assertion") != 200 || !strings.Contains(end, "its end") || strings.Contains(end, " log") {
		t.Errorf("want one failure at the end, with its whole assertion and no log:\n%s", end)
	}

	_, repeat, _ := strings.Cut(end, "repeat: ")
	again := exec.Command("sh", "-c", repeat)
	again.Dir = dir
	if text, err := again.CombinedOutput(); err == nil || !strings.Contains(string(text), "seed 7:") {
		t.Errorf("%s does not repeat the failure: %v\n%s", repeat, err, text)
	}
}

func TestFailedStepIsRepeatedAtTheEnd(t *testing.T) {
	var out strings.Builder
	r := runner{dir: ".", report: &report{out: &out}}
	r.step(t.Context(), "sh", "-c", "echo finding; exit 3")
	if want := "\nFAIL: exit status 3\nfinding\nrepeat: sh -c 'echo finding; exit 3'\n"; r.report.end() || !strings.HasSuffix(out.String(), want) {
		t.Errorf("printed\n%s\nwant a failure, and at the end\n%s", &out, want)
	}
}

func TestIdlePriority(t *testing.T) {
	tiertest.Heavy(t, "runs ps")
	if got, err := (runner{idle: true}).output(t.Context(), "sh", "-c", "ps -o nice= -p $$"); strings.TrimSpace(got) != "19" {
		t.Errorf("the nice value is %q (%v), want 19", got, err)
	}
}

func TestListedJobsExist(t *testing.T) {
	tiertest.Slow(t, "reads all tests")
	pkgs, err := list("../..", []string{"./..."})
	if err != nil {
		t.Fatal(err)
	}
	jobs := slices.Concat(runner{}.jobs(pkgs, pure), runner{}.jobs(pkgs, realtime))
	for _, name := range slices.AppendSeq(slices.Clone(long), maps.Keys(heavy)) {
		if !slices.ContainsFunc(jobs, func(j job) bool { return j.name == name || j.dir == name }) {
			t.Errorf("there is no job %s", name)
		}
	}
}
