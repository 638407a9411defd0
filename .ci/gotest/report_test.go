package main

import (
	"errors"
	"io"
	"strings"
	"testing"
	"testing/fstest"
	"testing/iotest"
)

// reportOf returns what gotest prints for one package's events.
func reportOf(events string, exit error, from origin, all bool) (text string, good bool) {
	var out strings.Builder
	r := &report{out: &out, all: all, sources: fstest.MapFS{}}
	r.read(io.MultiReader(strings.NewReader(events), iotest.ErrReader(exit)), from)
	good = r.end()
	return out.String(), good
}

func TestSkippedTestsAreReported(t *testing.T) {
	const events = `{"Action":"output","Test":"TestRoot","Output":"    a_test.go:3: needs root\n"}
{"Action":"skip","Test":"TestRoot"}
{"Action":"output","Output":"PASS\n"}
{"Action":"output","Output":"ok  \ta\t0.1s\n"}
`
	for _, c := range []struct {
		name      string
		from      origin
		all, good bool
		want      string
	}{
		{"skips are allowed", origin{dir: "a"}, false, true, "skipped: a TestRoot: needs root\nok  \ta\t0.1s\n"},
		{"the test must run", origin{dir: "a"}, true, false, "FAIL: a TestRoot\n    must run, but skipped: needs root\n"},
		{"the table allows it", origin{dir: "internal/workload/systemd"}, true, true, "skipped, as it may: internal/workload/systemd TestRoot: needs root\n"},
		{"quick tier", origin{dir: "a", build: quickBuild}, true, true, "skipped: a TestRoot: needs root\nok  \ta\t0.1s\n"},
		{"race detector", origin{dir: "a", build: raceBuild}, true, true, "ok  \ta\t0.1s\n"},
	} {
		if got, good := reportOf(events, io.EOF, c.from, c.all); good != c.good || !strings.Contains(got, c.want) {
			t.Errorf("%s: good %v, printed\n%s\nwant\n%s", c.name, good, got, c.want)
		}
	}
}

func TestFailuresWithoutAFailedTest(t *testing.T) {
	for events, want := range map[string]string{
		`{"Action":"output","Test":"T","Output":"panic: test timed out\n"}
{"Action":"output","Output":"FAIL\tp\t1s\n"}`: "\nFAIL: p T\npanic: test timed out\nrepeat: go test -run '^T$' ./p\n",
		`{"Action":"build-output","Output":"x.go:1: no\n"}`: "\nFAIL: p\nx.go:1: no\nexit status 1\nrepeat: go test ./p\n",
		"go: no such flag\n": "\nFAIL: p\ngo: no such flag\nexit status 1\nrepeat: go test ./p\n",
	} {
		got, good := reportOf(events, errors.New("exit status 1"), origin{dir: "p", command: "go test"}, false)
		if good || !strings.HasSuffix(got, want) {
			t.Errorf("%s: good %v, printed\n%s\nwant at the end\n%s", events, good, got, want)
		}
	}
}

func TestSlowestTestsComeFirst(t *testing.T) {
	got, _ := reportOf(`{"Action":"pass","Test":"A","Elapsed":1}
{"Action":"pass","Test":"B/x","Elapsed":2}
{"Action":"pass","Test":"B","Elapsed":2.5}`, io.EOF, origin{dir: "p"}, false)
	if want := "slowest tests:\n    2.5s p B\n    1.0s p A\n2 passed, 0 failed, 0 skipped\n"; got != want {
		t.Errorf("printed\n%s\nwant\n%s", got, want)
	}
}
