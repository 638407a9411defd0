package hcl_test

import (
	"crypto/sha256"
	"errors"
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent/hcl"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
)

var record = flag.Bool("record", false, "write testdata/released.txt; only in a checkout of release 0.3")

// Values of every type, good and bad, that each attribute gets in turn.
var tryValues = []string{`0`, `-1`, `1.5`, `""`, `"x"`, `"0s"`, `"$${a}"`, `"${a.b}"`, `true`, `false`, `[]`, `["x", 1]`, `{ a = "b" }`, `null`}

var (
	attributeLine = regexp.MustCompile(`^\s*\w+\s+= `)
	takesList     = regexp.MustCompile(`This place takes [\w, ]+`)
)

// TestPrintedFormsMatchTheEarlierRelease holds printed forms, versions and messages against those of release 0.3.
// testdata/released.hcl sets each field of that release.
func TestPrintedFormsMatchTheEarlierRelease(t *testing.T) {
	src, err := os.ReadFile("testdata/released.hcl")
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	details := map[string]string{}
	for _, declaration := range strings.Split(string(src), "\n\n") {
		lines := strings.Split(strings.TrimSpace(declaration), "\n")
		var known []string
		for _, line := range lines {
			known = append(known, strings.Fields(line)[0])
		}
		if _, err := hcl.Parse("f.hcl", []byte(declaration)); err != nil {
			t.Fatal(err)
		}
		got = append(got, strings.Split(outcome(lines, known), "\n")...)
		for i, line := range lines {
			with := func(more ...string) string { return outcome(slices.Concat(lines[:i], more, lines[i+1:]), known) }
			var all string
			if head := attributeLine.FindString(line); head != "" {
				all = with() + with(line, line)
				for _, value := range tryValues {
					all += with(head + value)
				}
			} else if strings.HasSuffix(line, "{") {
				all = with(line, "qqq = 1") + with(line, "qqq {}") + with(line, "}", line)
			} else {
				continue
			}
			sum := fmt.Sprintf("%.6x %s %s", sha256.Sum256([]byte(all)), strings.Trim(lines[0], " {"), strings.Fields(line)[0])
			got, details[sum] = append(got, sum), all
		}
	}
	if *record {
		if err := os.WriteFile("testdata/released.txt", []byte(strings.Join(got, "\n")), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	text, _ := os.ReadFile("testdata/released.txt")
	want := strings.Split(string(text), "\n")
	if len(got) != len(want) {
		t.Fatalf("got %d lines, want %d:\n%s", len(got), len(want), strings.Join(got, "\n"))
	}
	for i := range want {
		if got[i] != want[i] && !strings.HasSuffix(want[i], `app "image" network`) { // an omitted network had another default
			t.Errorf("line %d is %q, want %q\n%s", i+1, got[i], want[i], details[got[i]])
		}
	}
}

// outcome returns the messages about a declaration, or else its versions and its printed form. Lists of
// names in messages keep only those that are known, so that later fields change nothing.
func outcome(lines, known []string) string {
	in, err := hcl.Parse("f.hcl", []byte(strings.Join(lines, "\n")))
	var text []byte
	if err == nil {
		text, err = hcl.Print(in)
	}
	for _, app := range in.Apps {
		text = fmt.Appendln(text, "version", app.Version())
	}
	if problems, ok := errors.AsType[*hcl.Error](err); ok {
		for i, p := range problems.Problems { // that release cut a message sooner, and a later field would move the cut
			later := strings.NewReplacer("no_backup, wait_for, max_delay, ", "", ", sandbox", "", "exit, failure or boot", "exit or failure")
			problems.Problems[i].Why = clip.Runes(later.Replace(p.Why), 301)
		}
		return takesList.ReplaceAllStringFunc(fmt.Sprintln(problems.Problems), func(list string) string {
			list = strings.Replace(list, ", keep_first, file, owner, mode", "", 1)  // later fields of a volume, whose names other blocks have too
			list = strings.Replace(list, ", for_checks, every, once, tries", "", 1) // likewise of a reflex
			return fmt.Sprint(slices.DeleteFunc(strings.Fields(strings.ReplaceAll(list, ",", "")), func(name string) bool { return !slices.Contains(known, name) }))
		})
	}
	return fmt.Sprintln(string(text), err)
}
