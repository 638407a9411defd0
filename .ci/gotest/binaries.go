package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

// build is a way to compile the tests. Its value names the directory of their binaries.
type build string

const (
	quickBuild build = "quick"
	heavyBuild build = "heavy" // with the build tag of the full tier
	raceBuild  build = "race"  // with that tag and the race detector; runs with -short
)

// suffix follows the names of the build's tests in the tables of times.
func (b build) suffix() string {
	if b == raceBuild {
		return " (race)"
	}
	return ""
}

// environment is that of builds and tests, as a prefix of a command line.
func (r runner) environment() []string {
	env := []string{"env", "CGO_ENABLED=0"}
	if r.build == raceBuild {
		env = []string{"env", "CGO_ENABLED=1", "GORACE=atexit_sleep_ms=0"} // the default is a second for each process
	}
	if r.stage == pure || r.stage == quick {
		env = append(env, "GOGC=400", "GOMEMLIMIT=3GiB") // simulations make much garbage of a small heap
	}
	return append(env, fmt.Sprint("RAPID_SEED=", r.seed), fmt.Sprint("GANGLION_TEST_SEED=", r.seed))
}

func (r runner) goTest(args ...string) []string {
	argv := []string{"go", "test", "-trimpath", "-gcflags=all=-dwarf=false"}
	switch r.build {
	case heavyBuild:
		argv = append(argv, "-tags=heavy")
	case raceBuild:
		argv = append(argv, "-tags=heavy", "-race")
	}
	return append(argv, args...)
}

// binary returns the path of the test binary of p.
func (r runner) binary(p pkg) string {
	return filepath.Join(p.root, "bin", "tests", string(r.build), strconv.Itoa(p.batch), path.Base(p.dir)+".test")
}

// link writes the test binaries, with one command for each batch. Go leaves a binary that is up to date.
func (r runner) link(ctx context.Context, pkgs []pkg) {
	linking, linked := context.WithCancel(ctx)
	var progress sync.WaitGroup
	defer progress.Wait()
	defer linked()
	progress.Go(func() { r.printLinkProgress(linking, pkgs) })

	for rest := slices.Clone(pkgs); len(rest) > 0; {
		dir := filepath.Dir(r.binary(rest[0]))
		argv := slices.Concat(r.environment(), []string{"GOGC=400"}, r.goTest("-c", "-vet=off", "-ldflags=-s -w", "-o", dir+"/"))
		rest = slices.DeleteFunc(rest, func(p pkg) bool {
			inBatch := filepath.Dir(r.binary(p)) == dir
			if inBatch {
				argv = append(argv, "./"+p.dir)
			}
			return inBatch
		})
		if !r.step(ctx, argv...) {
			_ = os.RemoveAll(dir) // it may hold binaries of earlier sources; the run has failed anyway
		}
	}
}

// linkProgressInterval is the time between two lines about the progress of link.
const linkProgressInterval = 30 * time.Second

// printLinkProgress prints how many binaries are ready, until ctx ends. Go sets the time of each
// binary that it writes or finds up to date.
func (r runner) printLinkProgress(ctx context.Context, pkgs []pkg) {
	begun := time.Now()
	for sleep.For(ctx, linkProgressInterval) {
		ready := 0
		for _, p := range pkgs {
			if info, err := os.Stat(r.binary(p)); err == nil && info.ModTime().After(begun) {
				ready++
			}
		}
		r.report.print(fmt.Sprintf("%s: %d of %d packages are compiled after %s\n", r.stage, ready, len(pkgs), time.Since(begun).Round(time.Second)))
	}
}

// execute runs one job as go test would, and reports whether it passed.
func (r runner) execute(ctx context.Context, j job) (c cost, passed bool) {
	flags := append([]string{"-count=1", fmt.Sprint("-shuffle=", r.seed)}, r.flags...)
	if r.build != heavyBuild {
		flags = append(flags, "-short") // rapid then draws a fifth of its cases
	}
	if r.build == raceBuild && j.virtual {
		// The timers of a synctest bubble share one context of the race detector, which crashes
		// if two threads fire timers at once (go.dev/issue/78156).
		flags = append(flags, "-cpu=1")
	}
	if r.stage == quick && j.virtualMesh {
		flags = append(flags, "-cpu=1") // a second thread mostly spins, which costs half as much again
	}
	timeout := "-timeout=45m"
	if r.build == quickBuild {
		timeout = "-timeout=10m" // as in a plain go test
	}
	own := []string{"-paniconexit0", "-fullpath", timeout, j.selection}
	if j.rest() == realtime && j.onHosts() {
		own = append(own, "-parallel=4")
	}
	test := r.command(ctx, slices.Concat(r.environment(), []string{r.binary(j.pkg)}, binaryFlags(own, flags, []string{"-v=test2json"}))...)
	test.Dir = filepath.Join(j.root, j.dir)

	// test2json could start the test itself, but the test would then ignore SIGINT.
	convert := r.command(ctx, r.test2json, "-t")
	text, textEnd := io.Pipe()
	events, eventsEnd := io.Pipe()
	test.Stdout, test.Stderr, convert.Stdin, convert.Stdout = textEnd, textEnd, text, eventsEnd
	converted := make(chan error)
	go func() {
		err := convert.Run()
		text.Close()
		converted <- err
	}()
	go func() {
		var err error
		c, err = measure(test)
		textEnd.Close()
		eventsEnd.CloseWithError(errors.Join(err, <-converted))
	}()
	repeat := strings.Join(append(r.environment(), r.goTest(flags...)...), " ")
	passed = r.report.read(events, origin{dir: j.dir, command: repeat, build: r.build})
	return c, passed
}

// testingFlags are the flags that go test hands to a test binary with the prefix "test.".
var testingFlags = strings.Fields("count cpu failfast fullpath paniconexit0 parallel run short shuffle skip timeout v")

// binaryFlags turns flags of go test into those of a test binary.
func binaryFlags(lists ...[]string) []string {
	flags := slices.Concat(lists...)
	for i, f := range flags {
		if name, _, _ := strings.Cut(f, "="); strings.HasPrefix(name, "-") && slices.Contains(testingFlags, name[1:]) {
			flags[i] = "-test." + f[1:]
		}
	}
	return flags
}
