package main

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// cost is the time of a stage, a process or a test. The CPU time of a test is not known.
type cost struct {
	name      string
	wall, cpu time.Duration
}

func (c cost) String() string {
	return fmt.Sprintf("%7.1fs %7.1fs %s\n", c.wall.Seconds(), c.cpu.Seconds(), c.name)
}

// costs are the times of a run.
type costs struct {
	cpu                 map[stage]time.Duration
	stages, jobs, tests []cost
}

// spent records a process of stage s. Only a job has a name.
func (r *report) spent(s stage, c cost) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.cpu == nil {
		r.cpu = map[stage]time.Duration{}
	}
	if r.cpu[s] += c.cpu; c.name != "" {
		r.jobs = append(r.jobs, c)
	}
}

func (r *report) cpuOf(s stage) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.cpu[s]
}

// ended records a stage.
func (r *report) ended(c cost) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.stages = append(r.stages, c)
}

// tables returns the n slowest tests, the n jobs with the most CPU time, and all stages.
func (c costs) tables(n int) string {
	var text strings.Builder
	table := func(heading string, rows []cost, row func(cost) string) {
		if len(rows) > 0 {
			text.WriteString(heading + "\n")
		}
		for _, c := range rows {
			text.WriteString(row(c))
		}
	}
	slices.SortStableFunc(c.tests, func(a, b cost) int { return cmp.Compare(b.wall, a.wall) })
	slices.SortStableFunc(c.jobs, func(a, b cost) int { return cmp.Compare(b.cpu, a.cpu) })
	table("slowest tests:", c.tests[:min(n, len(c.tests))], func(c cost) string { return fmt.Sprintf("%7.1fs %s\n", c.wall.Seconds(), c.name) })
	table("    wall      CPU test process", c.jobs[:min(n, len(c.jobs))], cost.String)
	table("    wall      CPU stage", c.stages, cost.String)
	return text.String()
}

// saveCosts writes the whole tables to bin/times.txt.
func (r runner) saveCosts() {
	path := filepath.Join(r.dir, "bin", "times.txt")
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(r.report.tables(math.MaxInt)), 0o644)); err != nil {
		r.report.print(fmt.Sprintf("save the times: %v\n", err))
	}
}

// machineTime returns the CPU time of all processes since the boot, or 0 without /proc. Unlike the
// time of a test, it includes copies and hosts that were killed.
func machineTime() time.Duration {
	const tick = 10 * time.Millisecond
	var user, nice, system, idle, iowait, irq, softirq int64
	stat, _ := os.ReadFile("/proc/stat")
	_, _ = fmt.Sscanf(string(stat), "cpu %d %d %d %d %d %d %d", &user, &nice, &system, &idle, &iowait, &irq, &softirq)
	return time.Duration(user+nice+system+irq+softirq) * tick
}
