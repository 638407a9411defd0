package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/shellquote"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

const module = "github.com/ganglion-mesh/ganglion/"

// event is one line of go test -json.
type event struct {
	Action, Test, Output string
	Elapsed              float64
}

// origin describes the command of go test that wrote a stream of events.
type origin struct {
	dir     string // of its package
	command string // without the package and the selection of tests
	build   build
}

// repeat returns the command that runs one test again, or the package if test is empty.
func (o origin) repeat(test string) string {
	if test == "" {
		return o.command + " ./" + o.dir
	}
	levels := strings.Split(test, "/")
	for i, name := range levels {
		levels[i] = "^" + regexp.QuoteMeta(name) + "$"
	}
	return o.command + " " + shellquote.Join("-run", strings.Join(levels, "/"), "./"+o.dir)
}

type failure struct{ name, text, repeat string }

func (f failure) String() string {
	return fmt.Sprintf("FAIL: %s\n%srepeat: %s\n", f.name, f.text, f.repeat)
}

// report prints the results of commands that may run at the same time.
type report struct {
	sources fs.FS // the module
	all     bool  // a test may skip only if maySkip allows it

	mu              sync.Mutex
	out             io.Writer
	failures        []failure
	passed, skipped int // tests, without their subtests
	quick           quickResults
	costs
}

func (r *report) print(text string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	fmt.Fprint(r.out, text)
}

// fail records a failure for the end of the report.
func (r *report) fail(f failure) {
	r.mu.Lock()
	defer r.mu.Unlock()
	fmt.Fprintf(r.out, "FAIL: %s\n", f.name)
	r.failures = append(r.failures, f)
}

// read takes the events of one job, and reports whether it passed. An error of in is the failure of
// the command.
func (r *report) read(in io.Reader, from origin) (passed bool) {
	said := map[string]string{} // by test, until it ends; the package's own output has no name
	var failed []string
	fail := func(test string) {
		text := r.assertions(said[test])
		below := slices.ContainsFunc(failed, func(f string) bool { return test == "" || strings.HasPrefix(f, test+"/") })
		if text != "" || !below {
			r.fail(failure{strings.TrimSpace(from.dir + " " + test), text, from.repeat(test)})
		}
		failed = append(failed, test)
	}
	lines := bufio.NewReader(in)
	line, err := lines.ReadString('\n')
	for ; line != "" || err == nil; line, err = lines.ReadString('\n') {
		var e event
		if json.Unmarshal([]byte(line), &e) != nil {
			e = event{Action: "output", Output: line}
		}
		switch {
		case noise.MatchString(e.Output):
		case e.Output != "":
			said[e.Test] += e.Output
			if e.Test == "" {
				r.print(e.Output)
			}
		case e.Test == "":
		case e.Action == "skip":
			r.skip(skipped{from.dir, e.Test, reason(said[e.Test])}, from)
		case e.Action == "fail":
			r.print(said[e.Test])
			fail(e.Test)
		}
		if e.Test != "" && slices.Contains([]string{"pass", "fail", "skip"}, e.Action) {
			r.took(e, said[e.Test], from)
			delete(said, e.Test)
		}
	}
	if errors.Is(err, io.EOF) {
		return len(failed) == 0
	}
	for _, test := range slices.Sorted(maps.Keys(said)) { // tests that never ended
		if test != "" {
			r.print(said[test])
			fail(test)
		}
	}
	if len(failed) == 0 {
		said[""] += err.Error() + "\n"
	}
	fail("")
	return false
}

// noise matches the lines that go test prints only with -json or -shuffle.
var noise = regexp.MustCompile(`^(=== |PASS\n|-test\.shuffle )`)

func (r *report) skip(s skipped, from origin) {
	switch {
	case from.build == raceBuild || strings.HasPrefix(s.why, tiertest.NoteHeavy):
	case from.build == quickBuild && s.may(): // mostly a trial
	case from.build == quickBuild:
		r.print(fmt.Sprintf("skipped: %s\n", s))
	case s.may():
		r.print(fmt.Sprintf("skipped, as it may: %s\n", s))
	case r.all:
		r.fail(failure{s.pkg + " " + s.test, "    must run, but skipped: " + s.why + "\n", from.repeat(s.test)})
	default:
		r.print(fmt.Sprintf("skipped: %s\n", s))
	}
}

// took counts a test or a subtest that has ended, and has said this.
func (r *report) took(e event, said string, from origin) {
	if e.Action == "pass" && strings.Contains(said, tiertest.NoteHeavy) {
		e.Action = "skip" // Go reports a skip inside a synctest bubble as a pass
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	if from.build == quickBuild {
		r.quick.add(from.dir, e, said)
	}
	if strings.Contains(e.Test, "/") {
		return
	}
	r.tests = append(r.tests, cost{name: from.dir + " " + e.Test + from.build.suffix(), wall: time.Duration(e.Elapsed * float64(time.Second))})
	switch e.Action {
	case "pass":
		r.passed++
	case "skip":
		r.skipped++
	}
}

// end prints the times and then the failures, because CI keeps only the end of the output. It
// reports whether nothing failed.
func (r *report) end() bool {
	r.print(r.tables(10))
	return r.printVerdict()
}

// endQuick is end for the quick tier. It prints only the times of the stages, and names what is left.
func (r *report) endQuick() bool {
	r.print(r.tables(0))
	r.print(r.quick.whatIsLeft())
	return r.printVerdict()
}

func (r *report) printVerdict() (passed bool) {
	r.print(fmt.Sprintf("%d passed, %d failed, %d skipped\n", r.passed, len(r.failures), r.skipped))
	for _, f := range r.failures {
		r.print("\n" + f.String())
	}
	return len(r.failures) == 0
}

var (
	message = regexp.MustCompile(`^ +(\S+\.go):(\d+): `) // the first line of what t.Log or t.Error prints
	verdict = regexp.MustCompile(`^ *(--- )?FAIL\b`)
	logCall = regexp.MustCompile(`\.Logf?\(`)
)

// The limits of one failure at the end of the report. No message is cut.
const maxMessages, maxOtherLines = 10, 80

// assertions returns a test's output without its logs: the first messages of t.Error and
// t.Fatal, and the beginning of any other output, such as a panic or a race.
func (r *report) assertions(said string) string {
	var kept strings.Builder
	var messages, others int
	var inMessage, keep bool
	for line := range strings.Lines(said) {
		at := message.FindStringSubmatch(line)
		switch {
		case inMessage && strings.HasPrefix(line, "        "):
		case at != nil:
			inMessage, keep = true, messages < maxMessages && !r.logs(at[1], at[2])
			if keep {
				messages++
			}
			line = strings.Replace(line, module, "", 1)
		default:
			if strings.HasPrefix(line, "panic: ") || strings.HasPrefix(line, "WARNING: DATA RACE") {
				others = 0
			}
			others++
			inMessage, keep = false, others <= maxOtherLines && !verdict.MatchString(line)
		}
		if keep {
			kept.WriteString(line)
		}
	}
	return kept.String()
}

// logs reports whether a line of source calls Log or Logf. The events of go test do not
// distinguish a log from an assertion.
func (r *report) logs(file, line string) bool {
	source, _ := fs.ReadFile(r.sources, strings.TrimPrefix(file, module)) // a file that is missing has no such line
	lines := strings.Split(string(source), "\n")
	n, _ := strconv.Atoi(line)
	return n >= 1 && n <= len(lines) && logCall.MatchString(lines[n-1])
}
