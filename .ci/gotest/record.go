package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// rapidNote is what rapid logs for a property that has held. With -short it has drawn fewer cases.
const rapidNote = "[rapid] OK, passed "

// quickResults says how much of each test the quick tier has run. A name is a package and a test.
type quickResults struct {
	whole, reduced []string        // tests that passed
	heavy          int             // tests that were left to the full tier
	incomplete     map[string]bool // tests of which a part did not run
}

// add takes the end of a test or a subtest, with its output. Subtests end before their test.
func (q *quickResults) add(dir string, e event, said string) {
	test, _, isSubtest := strings.Cut(e.Test, "/")
	name := dir + " " + test
	if e.Action == "skip" || strings.Contains(said, tiertest.NoteReduced) || strings.Contains(said, rapidNote) {
		if q.incomplete == nil {
			q.incomplete = map[string]bool{}
		}
		q.incomplete[name] = true
	}

	switch {
	case isSubtest:
	case e.Action == "skip" && strings.Contains(said, tiertest.NoteHeavy):
		q.heavy++
	case e.Action == "pass" && q.incomplete[name]:
		q.reduced = append(q.reduced, name)
	case e.Action == "pass":
		q.whole = append(q.whole, name)
	}
}

// whatIsLeft names what the full tier adds.
func (q *quickResults) whatIsLeft() string {
	return fmt.Sprintf(`make test-all adds, in about 40 minutes and best as root on Debian:
  - the %d skipped tests that are slow or timed, or need root, outside programs or the last release:
    real hosts with systemd, containers, the ingress, backups, the packages
  - all seeds and cases of %d tests that ran in part
  - go vet and golangci-lint
`, q.heavy, len(q.reduced))
}

// recordPath is the file that lists the tests that the quick tier has run whole. It begins with
// recordHeading.
func (r runner) recordPath() string { return filepath.Join(r.dir, "bin", "passed-whole.txt") }

func (r runner) recordHeading() string { return fmt.Sprintf("sources %s, seed %d", r.digest, r.seed) }

// saveRecord writes the record of the quick tier. Flags may have chosen subtests, so a run with flags records no test.
func (r runner) saveRecord() {
	lines := []string{r.recordHeading()}
	if len(r.flags) == 0 {
		lines = append(lines, r.report.quick.whole...)
	}
	path := r.recordPath()
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(strings.Join(lines, "\n")+"\n"), 0o644)); err != nil {
		r.report.print(fmt.Sprintf("record the tests that passed: %v\n", err))
	}
}

// leaveOutRecorded removes from pkgs the tests that the quick tier has run whole on the present sources.
func (r runner) leaveOutRecorded(pkgs []pkg) {
	text, _ := os.ReadFile(r.recordPath()) // without a record, all tests run
	lines := strings.Split(string(text), "\n")
	if lines[0] != r.recordHeading() {
		r.report.print("make test has not run on these sources with this seed, so all tests run now\n")
		return
	}
	for _, p := range pkgs {
		for s, tests := range p.tests {
			p.tests[s] = slices.DeleteFunc(tests, func(test string) bool { return slices.Contains(lines, p.dir+" "+test) })
			if len(p.tests[s]) == 0 {
				delete(p.tests, s)
			}
		}
	}
}
