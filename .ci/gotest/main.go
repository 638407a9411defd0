// Command gotest runs the stages of make test, which CONTRIBUTING.md describes:
//
//	gotest [-seed N] [-packages PATTERNS] [-flags FLAGS] STAGE...
//	gotest -trials TARGET...
//
// A stage is prebuild, pure, realtime, timed, race or race-realtime; any other word is a target of
// make. A stage that fails does not stop the others. gotest prints what go test prints, and the
// tests that skipped. It ends with the times of the stages and of the costliest tests, and with
// each failure again: its assertions, and the command that repeats it.
//
// If GANGLION_TEST_REQUIRE is all, a test may skip only if the table maySkip allows it.
package main

import (
	"context"
	"flag"
	"os"
	"os/signal"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

func main() {
	seed := flag.Uint64("seed", 1, "the seed of rapid, of simulations, and of the order of tests")
	patterns := flag.String("packages", "./...", "the packages to test")
	flags := flag.String("flags", "", "more flags of the tests")
	trials := flag.Bool("trials", false, "run targets of make in turn, except those that have passed on these sources")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	r := runner{
		dir: ".", seed: *seed, flags: strings.Fields(*flags),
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
	test2json string // the path of Go's tool
	report    *report

	stage stage
	race  bool // run the quick tier under the race detector
	idle  bool // give commands only the CPU time that others leave
}

// run reports whether all stages passed. The builds come first, and the timed tests last. In
// between, the stages that compute use the CPU time that the stages in real time leave.
func (r runner) run(ctx context.Context, patterns, names []string) bool {
	begun, busy := time.Now(), machineTime()
	pkgs, err := list(r.dir, patterns)
	if err == nil {
		r.test2json, err = r.output(ctx, "go", "tool", "-n", "test2json")
	}
	if err != nil {
		r.report.print(err.Error() + "\n")
		return false
	}
	var first, waiting, computing, last []stage
	for _, name := range names {
		switch s := stage(name); s {
		case prebuild:
			first = append(first, s)
		case realtime, raceRealtime:
			waiting = append(waiting, s)
		case timed, race:
			last = append(last, s)
		default:
			computing = append(computing, s)
		}
	}
	asked := func(stages ...stage) bool {
		return slices.ContainsFunc(names, func(name string) bool { return slices.Contains(stages, stage(name)) })
	}
	if asked(prebuild, pure, realtime, timed) {
		r.stages(ctx, pkgs, link)
	}
	r.stages(ctx, pkgs, first...)

	beside := r
	beside.idle = len(waiting) > 0
	var linked, computed sync.WaitGroup
	if asked(raceRealtime) {
		linked.Go(func() { beside.stages(ctx, pkgs, raceLink) })
	}
	computed.Go(func() {
		linked.Wait()
		beside.stages(ctx, pkgs, computing...)
	})
	for _, s := range waiting {
		if s == raceRealtime {
			linked.Wait()
		}
		r.stages(ctx, pkgs, s)
	}
	computed.Wait()
	r.stages(ctx, pkgs, last...)

	if ctx.Err() != nil {
		r.report.print("interrupted\n")
		return false
	}
	r.report.ended(cost{name: "all, with the CPU time of the whole machine", wall: time.Since(begun), cpu: machineTime() - busy})
	r.saveCosts()
	return r.report.end()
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
	r.race = r.stage == race || r.stage == raceLink || r.stage == raceRealtime
	if r.race && r.stage != race {
		pkgs = slices.DeleteFunc(slices.Clone(pkgs), func(p pkg) bool { return p.rest() == pure || p.onHosts() })
	}
	switch r.stage {
	case link, raceLink:
		r.link(ctx, pkgs)
	case prebuild, pure:
		r.test(ctx, r.jobs(pkgs, r.stage), 2)
	case realtime:
		r.test(ctx, r.jobs(pkgs, realtime), realtimeSlots)
	case timed:
		r.test(ctx, r.jobs(pkgs, timed), 1)
	case raceRealtime:
		r.test(ctx, r.jobs(pkgs, realtime), 2)
	case race:
		r.link(ctx, pkgs)
		r.test(ctx, r.jobs(pkgs, pure), 2)
		r.test(ctx, r.jobs(pkgs, realtime), 2)
	default:
		r.step(ctx, "make", "--no-print-directory", string(r.stage))
	}
}
