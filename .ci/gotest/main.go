// Command gotest runs the stages of make test, which CONTRIBUTING.md describes:
//
//	gotest [-seed N] [-packages PATTERNS] [-flags FLAGS] STAGE...
//
// A stage is prebuild, pure, realtime, timed, race or race-realtime; any other word is a target of
// make. A stage that fails does not stop the later ones. gotest prints what go test prints, and the
// tests that skipped. It ends with the slowest tests, and with each failure again: its
// assertions, and the command that repeats it.
//
// If GANGLION_TEST_REQUIRE is all, a test may skip only if the table maySkip allows it.
package main

import (
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"
)

func main() {
	seed := flag.Uint64("seed", 1, "the seed of rapid, of simulations, and of the order of tests")
	patterns := flag.String("packages", "./...", "the packages to test")
	flags := flag.String("flags", "", "more flags of go test")
	flag.Parse()
	r := runner{
		dir: ".", seed: *seed, flags: strings.Fields(*flags),
		report: &report{out: os.Stdout, sources: os.DirFS("."), all: os.Getenv("GANGLION_TEST_REQUIRE") == "all"},
	}
	if !r.run(strings.Fields(*patterns), flag.Args()) {
		os.Exit(1)
	}
}

// runner runs stages in the module at dir.
type runner struct {
	dir    string
	seed   uint64
	flags  []string
	race   bool // run the quick tier under the race detector
	report *report
}

// run reports whether all stages passed.
func (r runner) run(patterns, stages []string) bool {
	pkgs, err := list(r.dir, patterns)
	if err != nil {
		r.report.print(err.Error() + "\n")
		return false
	}
	var times []string
	for _, name := range stages {
		r.report.print("== " + name + "\n")
		begun := time.Now()
		r.stage(name, pkgs)
		times = append(times, fmt.Sprintf("%s %s", name, time.Since(begun).Round(time.Second)))
	}
	r.report.print("\nstages: " + strings.Join(times, ", ") + "\n")
	return r.report.end()
}

func (r runner) stage(name string, pkgs []pkg) {
	test := func(p pkg) { r.test(p, stage(name)) }
	switch stage(name) {
	case prebuild:
		r.link(pkgs)
		each(in(pkgs, prebuild), 2, test)
	case pure:
		each(in(pkgs, pure), 2, test)
	case realtime:
		// Most of these tests wait. But nspawn and integration fill two cores each: the first runs
		// beside the idle end of the packages without hosts, and the second alone.
		const nspawn, alone = "integration/nspawn", "integration"
		where := func(keep func(pkg) bool) []pkg {
			return slices.DeleteFunc(in(pkgs, realtime), func(p pkg) bool { return !keep(p) })
		}
		each(slices.Concat(where(func(p pkg) bool { return !p.onHosts() }), where(func(p pkg) bool { return p.dir == nspawn })), 3, test)
		each(where(func(p pkg) bool { return p.onHosts() && p.dir != nspawn && p.dir != alone }), 2, test)
		each(where(func(p pkg) bool { return p.dir == alone }), 1, test)
	case timed:
		each(in(pkgs, timed), 1, test)
	case race, raceRealtime:
		if r.race = true; stage(name) == raceRealtime {
			pkgs = slices.DeleteFunc(slices.Clone(pkgs), func(p pkg) bool { return p.rest() == pure || p.onHosts() })
		}
		r.link(pkgs)
		each(in(pkgs, pure), 2, func(p pkg) { r.test(p, pure) })
		each(in(pkgs, realtime), 2, func(p pkg) { r.test(p, realtime) })
	default:
		r.step("make", "--no-print-directory", name)
	}
}

// link writes the test binaries. Later, go test -o finds them up to date and starts no linker.
func (r runner) link(pkgs []pkg) {
	// One command compiles the shared packages, so that two commands do not both compile them.
	all := r.goCommand("list", "-export", "-test", "-deps", "-f={{if false}}{{end}}")
	for _, p := range pkgs {
		all = append(all, "./"+p.dir)
	}
	r.step(all...)
	each(pkgs, 2, func(p pkg) { r.step(append(r.goTest(p), "-c", "./"+p.dir)...) })
}

// goCommand returns a command line of go with its environment.
func (r runner) goCommand(verb string, args ...string) []string {
	cgo := "CGO_ENABLED=0"
	if r.race {
		cgo, args = "CGO_ENABLED=1", append([]string{"-race"}, args...)
	}
	env := []string{"env", cgo, fmt.Sprint("RAPID_SEED=", r.seed), fmt.Sprint("GANGLION_TEST_SEED=", r.seed)}
	return slices.Concat(env, []string{"go", verb, "-trimpath"}, args)
}

func (r runner) goTest(p pkg) []string {
	name := "test"
	if r.race {
		name = "race"
	}
	return r.goCommand("test", "-vet=off", "-ldflags=-s -w", "-o", filepath.Join("bin", "tests", p.dir, name+".test"))
}

// test runs the tests of p that belong to stage s.
func (r runner) test(p pkg, s stage) {
	flags := append([]string{"-count=1", fmt.Sprint("-shuffle=", r.seed)}, r.flags...)
	if r.race {
		flags = append(flags, "-short")
	}
	if r.race && p.virtual {
		// The timers of a synctest bubble share one context of the race detector, which crashes
		// if two threads fire timers at once (go.dev/issue/78156).
		flags = append(flags, "-cpu=1")
	}
	argv := append(r.goTest(p), "-json", "-fullpath", "-timeout=30m", p.selection(s))
	if s == realtime && p.onHosts() {
		argv = append(argv, "-parallel=6")
	}
	cmd := r.command(slices.Concat(argv, []string{"./" + p.dir}, flags))
	events, w := io.Pipe()
	cmd.Stdout, cmd.Stderr = w, w
	go func() { w.CloseWithError(cmd.Run()) }()
	r.report.read(events, origin{dir: p.dir, command: strings.Join(r.goCommand("test", flags...), " "), quick: r.race})
}

// step runs a command that is not a test, and prints its output only if it fails.
func (r runner) step(argv ...string) {
	if out, err := r.command(argv).CombinedOutput(); err != nil {
		r.report.fail(failure{name: err.Error(), text: string(out), repeat: shellWords(argv)})
	}
}

func (r runner) command(argv []string) *exec.Cmd {
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Dir = r.dir
	cmd.WaitDelay = time.Minute // a process that a test left behind may hold the output open
	return cmd
}

// each calls do for the packages in their order, n at a time.
func each(pkgs []pkg, n int, do func(pkg)) {
	var running sync.WaitGroup
	slots := make(chan struct{}, n)
	for _, p := range pkgs {
		slots <- struct{}{}
		running.Go(func() {
			do(p)
			<-slots
		})
	}
	running.Wait()
}
