package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"
)

// realtimeSlots is the capacity of two cores. The tests in real time should leave some CPU time, which
// the stages at idle priority then use.
const realtimeSlots = 12

// quickSlotsPerCore is how many packages of the quick tier run on one core. Half of their tests wait.
const quickSlotsPerCore = 3

// long lists the jobs that begin first in their stage, so that short ones fill its end.
var long = []string{
	"consensus/planner", "integration/install", "integration TestSingletonsNeverRunTwiceAndComeBackUnderPairsOfFaults",
	"internal/workload/process", "internal/data/restic", "cmd/ganglion/internal/cli", "internal/data/transfer", "internal/packages/artifact",
}

// heavy has the slots of a job in real time, by its name or else by its package. Without an entry,
// a test on hosts takes 3 slots, and any other job 2.
var heavy = map[string]int{
	"integration TestSingletonsNeverRunTwiceAndComeBackUnderPairsOfFaults": realtimeSlots,
	"integration TestPostgreSQLKeepsItsRowsHoweverItKeepsItsData":          6,
	"integration/nspawn TestCookbook":                                      8,
	"integration/nspawn":                                                   4,
	"integration/install":                                                  4,
	"internal/workload/process":                                            5,
	"cmd/ganglion/internal/cli":                                            4,
	"internal/data/transfer":                                               3,
	"internal/packages/artifact":                                           3,
}

// job is one process of a test binary.
type job struct {
	pkg
	name      string // the package, followed by the test if the job has only one
	selection string // the flag that selects its tests
}

// slots returns how many slots the job takes in stage s.
func (j job) slots(s stage) int {
	if s != realtime {
		return 1
	}
	usual := 2
	if j.onHosts() {
		usual = 3
	}
	return cmp.Or(heavy[j.name], heavy[j.dir], usual)
}

// jobs returns the queue of stage s. Each test with whole agents is a job of its own, so that no
// package waits for its last test. With flags, which may select tests, a package is one job.
func (r runner) jobs(pkgs []pkg, s stage) (jobs []job) {
	for _, p := range pkgs {
		agents := s == realtime && (p.onHosts() || p.dir == "agent") || s == pure && p.dir == virtualAgents
		switch names := p.tests[s]; {
		case len(names) == 0:
		case agents && len(r.flags) == 0:
			for _, name := range names {
				jobs = append(jobs, job{p, p.dir + " " + name, "-run=^" + name + "$"})
			}
		default:
			jobs = append(jobs, job{p, p.dir, "-run=^(" + strings.Join(names, "|") + ")$"})
		}
	}
	return longFirst(jobs)
}

// quickJobs returns the queue of the stages quick and race, with one job for each package. The longest package
// has one for each test, so that it uses all cores.
func (r runner) quickJobs(pkgs []pkg) (jobs []job) {
	for _, p := range pkgs {
		switch {
		case p.dir == virtualAgents:
			for s := range p.tests {
				jobs = append(jobs, r.jobs([]pkg{p}, s)...)
			}
		case len(p.tests) > 0:
			jobs = append(jobs, job{p, p.dir, "-skip=^" + missionTest + "$"})
		}
	}
	return longFirst(jobs)
}

func longFirst(jobs []job) []job {
	rank := func(j job) uint { return uint(slices.Index(long, j.name)) } // -1 is last
	slices.SortStableFunc(jobs, func(a, b job) int { return cmp.Compare(rank(a), rank(b)) })
	return jobs
}

// progress adds up the jobs of one package.
type progress struct {
	left      int
	failed    bool
	wall, cpu time.Duration
}

// test runs jobs in their order, in n slots. It prints Go's summary line when a package has ended.
func (r runner) test(ctx context.Context, jobs []job, n int) {
	var mu sync.Mutex
	packages := map[string]progress{}
	for _, j := range jobs {
		packages[j.dir] = progress{left: packages[j.dir].left + 1}
	}
	ended := 0
	var running sync.WaitGroup
	defer running.Wait()
	taken := make(chan struct{}, n)
	for _, j := range jobs {
		for range j.slots(r.stage) {
			taken <- struct{}{}
		}
		if ctx.Err() != nil {
			return
		}
		running.Go(func() {
			c, passed := r.execute(ctx, j)
			c.name = j.name + r.build.suffix()
			r.report.spent(r.stage, c)

			mu.Lock()
			defer mu.Unlock()
			p := packages[j.dir]
			p = progress{p.left - 1, p.failed || !passed, p.wall + c.wall, p.cpu + c.cpu}
			if packages[j.dir] = p; p.left == 0 {
				ended++
				r.report.print(fmt.Sprintf("%s\t(%d of %d)\n", p.summary(j.dir), ended, len(packages)))
			}
			for range j.slots(r.stage) {
				<-taken
			}
		})
	}
}

func (p progress) summary(dir string) string {
	verdict := "ok  "
	if p.failed {
		verdict = "FAIL"
	}
	return fmt.Sprintf("%s\t%s\t%.3fs\tCPU %.1fs", verdict, module+dir, p.wall.Seconds(), p.cpu.Seconds())
}
