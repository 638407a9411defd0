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

// realtimeSlots is the number of test processes that run at once in real time. Most of them wait.
const realtimeSlots = 6

// long lists the jobs that begin first in their stage, so that short ones fill its end. A job that
// runs several meshes, or keeps a core busy, takes several slots.
var long = []longJob{
	{"integration/virtual", 1},
	{"consensus/planner", 1},
	{"integration TestSingletonsUnderFaults", realtimeSlots},
	{"integration/install TestShop", 1},
	{"workload/process", 1},
}

type longJob struct {
	name  string
	slots int
}

// job is one process of a test binary.
type job struct {
	pkg
	name      string // the package, followed by the test if the job has only one
	selection string // the flag that selects its tests
}

// rank returns the place of the job in the queue, and the slots that it takes.
func (j job) rank() (place, slots int) {
	if i := slices.IndexFunc(long, func(l longJob) bool { return l.name == j.name }); i >= 0 {
		return i, long[i].slots
	}
	return len(long), 1
}

// jobs returns the queue of stage s. Each test with real agents is a job of its own, so that no
// package waits for its last test. With flags, which may select tests, a package is one job.
func (r runner) jobs(pkgs []pkg, s stage) (jobs []job) {
	for _, p := range pkgs {
		switch names := p.tests[s]; {
		case len(names) == 0:
		case s == realtime && (p.onHosts() || p.dir == "agent") && !r.race && len(r.flags) == 0:
			for _, name := range names {
				jobs = append(jobs, job{p, p.dir + " " + name, "-run=^" + name + "$"})
			}
		default:
			jobs = append(jobs, job{p, p.dir, "-run=^(" + strings.Join(names, "|") + ")$"})
		}
	}
	slices.SortStableFunc(jobs, func(a, b job) int {
		first, _ := a.rank()
		second, _ := b.rank()
		return cmp.Compare(first, second)
	})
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
	var running sync.WaitGroup
	defer running.Wait()
	taken := make(chan struct{}, n)
	for _, j := range jobs {
		_, slots := j.rank()
		for range min(slots, n) {
			taken <- struct{}{}
		}
		if ctx.Err() != nil {
			return
		}
		running.Go(func() {
			c, passed := r.execute(ctx, j)
			c.name = j.name + raceSuffix(r.race)
			r.report.spent(r.stage, c)

			mu.Lock()
			defer mu.Unlock()
			p := packages[j.dir]
			p = progress{p.left - 1, p.failed || !passed, p.wall + c.wall, p.cpu + c.cpu}
			if packages[j.dir] = p; p.left == 0 {
				r.report.print(p.summary(j.dir))
			}
			for range min(slots, n) {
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
	return fmt.Sprintf("%s\t%s\t%.3fs\tCPU %.1fs\n", verdict, module+dir, p.wall.Seconds(), p.cpu.Seconds())
}
