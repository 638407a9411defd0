// Command gotest runs the stages of make test and make test-all, which CONTRIBUTING.md describes:
//
//	gotest [-seed N] [-packages PATTERNS] [-flags FLAGS] [-rest] STAGE...
//	gotest -trials TARGET...
//
// A stage is quick, prebuild, pure, realtime, timed, mission, race or race-mission; any other word is
// a target of make. A stage that fails does not stop the others. gotest prints what go test prints,
// and the tests that skipped. It ends with the times of the stages and of the costliest tests, and
// with each failure again: its assertions, and the command that repeats it.
//
// If GANGLION_TEST_REQUIRE is all, a test of the full tier may skip only if the table maySkip allows it.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

func main() {
	seed := flag.Uint64("seed", 1, "the seed of rapid, of simulations, and of the order of tests")
	patterns := flag.String("packages", "./...", "the packages to test")
	flags := flag.String("flags", "", "more flags of the tests")
	rest := flag.Bool("rest", false, "leave out the tests that the stage quick has run whole on these sources")
	trials := flag.Bool("trials", false, "run targets of make in turn, except those that have passed on these sources")
	flag.Parse()
	syscall.Umask(0o022) // tests run their programs and copies as other users
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	r := runner{
		dir: ".", seed: *seed, flags: strings.Fields(*flags), rest: *rest,
		report: &report{out: os.Stdout, sources: os.DirFS("."), all: os.Getenv("GANGLION_TEST_REQUIRE") == "all"},
	}
	var passed bool
	if *trials {
		passed = r.trials(ctx, flag.Args())
	} else {
		passed = r.run(ctx, strings.Fields(*patterns), flag.Args())
	}
	stop()
	if !passed {
		os.Exit(1)
	}
}

// runner runs stages in the module at dir. Each stage has a copy of its own.
type runner struct {
	dir       string
	seed      uint64
	flags     []string
	rest      bool   // leave out the tests that the quick tier has run whole
	test2json string // the path of Go's tool
	digest    string // of the sources, as the run begins
	report    *report

	stage stage
	build build
	idle  bool // give commands only the CPU time that others leave
}

// run reports whether all stages passed.
func (r runner) run(ctx context.Context, patterns, names []string) bool {
	begun, busy := time.Now(), machineTime()
	r.build = heavyBuild
	if slices.Contains(names, string(quick)) {
		r.build = quickBuild
	}
	pkgs, err := r.prepare(ctx, patterns)
	if err != nil {
		r.report.print(err.Error() + "\n")
		return false
	}

	r.schedule(ctx, pkgs, names)
	if ctx.Err() != nil {
		r.report.print("interrupted\n")
		return false
	}

	r.report.ended(cost{name: "all, with the CPU time of the whole machine", wall: time.Since(begun), cpu: machineTime() - busy})
	r.saveCosts()
	if r.build == quickBuild {
		r.saveRecord()
		return r.report.endQuick()
	}
	return r.report.end()
}

// prepare finds Go's tools, and returns the packages with the tests that are to run.
func (r *runner) prepare(ctx context.Context, patterns []string) (pkgs []pkg, err error) {
	if r.test2json, err = r.output(ctx, "go", "tool", "-n", "test2json"); err != nil {
		return nil, err
	}
	if r.digest, err = tiertest.SourceDigest(r.dir); err != nil {
		return nil, fmt.Errorf("read the sources: %w", err)
	}
	if pkgs, err = list(r.dir, patterns); err == nil && r.rest {
		r.leaveOutRecorded(pkgs)
	}
	return pkgs, err
}

// schedule runs the named stages. The builds come first, and the stages that run alone last. In
// between, the stages that compute use the CPU time that the stages in real time leave.
func (r runner) schedule(ctx context.Context, pkgs []pkg, names []string) {
	var first, waiting, computing, last []stage
	for _, name := range names {
		switch s := stage(name); s {
		case prebuild:
			first = append(first, s)
		case quick, realtime, raceMission:
			waiting = append(waiting, s)
		case timed, mission, race:
			last = append(last, s)
		default:
			computing = append(computing, s)
		}
	}
	asked := func(stages ...stage) bool {
		return slices.ContainsFunc(names, func(name string) bool { return slices.Contains(stages, stage(name)) })
	}
	if asked(quick, prebuild, pure, realtime, timed, mission) {
		r.stages(ctx, pkgs, link)
	}
	r.stages(ctx, pkgs, first...)

	beside := r
	beside.idle = len(waiting) > 0
	var linked, computed sync.WaitGroup
	if asked(raceMission) {
		linked.Go(func() { beside.stages(ctx, pkgs, raceLink) })
	}
	computed.Go(func() {
		linked.Wait()
		beside.stages(ctx, pkgs, computing...)
	})
	for _, s := range waiting {
		if s == raceMission {
			linked.Wait()
		}
		r.stages(ctx, pkgs, s)
	}
	computed.Wait()
	r.stages(ctx, pkgs, last...)
}

// stages runs stages one after the other.
func (r runner) stages(ctx context.Context, pkgs []pkg, stages ...stage) {
	for _, r.stage = range stages {
		if ctx.Err() != nil {
			return
		}
		r.report.print("== " + string(r.stage) + "\n")
		begun := time.Now()
		r.runStage(ctx, pkgs)
		r.report.ended(cost{name: string(r.stage), wall: time.Since(begun), cpu: r.report.cpuOf(r.stage)})
	}
}

func (r runner) runStage(ctx context.Context, pkgs []pkg) {
	switch r.stage {
	case race:
		r.build = raceBuild
	case raceLink, raceMission:
		r.build = raceBuild
		pkgs = slices.DeleteFunc(slices.Clone(pkgs), func(p pkg) bool { return !slices.Contains(missionPackages, p.dir) })
	}

	switch r.stage {
	case link:
		r.link(ctx, slices.DeleteFunc(slices.Clone(pkgs), func(p pkg) bool { return len(p.tests) == 0 }))
	case raceLink:
		r.link(ctx, pkgs)
	case quick:
		r.test(ctx, r.quickJobs(pkgs), quickSlotsPerCore*runtime.GOMAXPROCS(0))
	case prebuild, pure:
		r.test(ctx, r.jobs(pkgs, r.stage), 2)
	case realtime:
		r.test(ctx, r.jobs(pkgs, realtime), realtimeSlots)
	case timed, mission:
		r.test(ctx, r.jobs(pkgs, r.stage), 1)
	case race:
		r.link(ctx, pkgs)
		fallthrough
	case raceMission:
		r.test(ctx, r.quickJobs(pkgs), 2)
	default:
		r.step(ctx, "make", "--no-print-directory", string(r.stage))
	}
}
