//go:build linux

package install

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"
)

// gauge is one figure of a host. Memory and disk are in KiB.
type gauge struct{ unit, name string }

// bound says what a gauge may do. A store that is still filling by design has a limit. Any
// other gauge has a slack, by which it may rise from one quarter of the run to the next.
type bound struct{ slack, limit int }

const (
	mib = 1024
	// fewestSamples puts the database on each host in each quarter.
	fewestSamples  = 12
	goroutineSlack = 2
)

func (g gauge) bound() bound {
	switch g {
	case gauge{"disk", "events"}: // docs/files.md
		return bound{limit: 64 * mib}
	case gauge{"disk", "output"}: // one full stream of 30 MiB, and the quiet apps
		return bound{limit: 34 * mib}
	case gauge{"disk", "stream"}: // nats_stream_size, a block of 4 MiB, and the log that NATS compacts at 8 MiB
		return bound{limit: 14 * mib}
	case gauge{"disk", "restic"}: // its cache slowly gets 768 directories; this limit is the trial's own
		return bound{limit: 8 * mib}
	case gauge{"memory", "stream-blocks"}: // NATS caches blocks of up to 4 MiB while it uses them; this limit is the trial's own
		return bound{limit: 16 * mib}
	case gauge{"memory", "agent"}: // garbage and free pages move it by 15 MiB, so agent-used, which has neither, gets its slack
		return bound{limit: 96 * mib}
	case gauge{"disk", "raft"}: // one more snapshot
		return bound{slack: mib}
	case gauge{"memory", "agent-heap"}: // it has no garbage and no blocks of the stream
		return bound{slack: mib}
	case gauge{"disk", "artifacts"}: // unused packages stay for an hour: those of three rounds
		return bound{slack: 7 * mib}
	case gauge{"disk", "apps"}: // the orders, and a segment of PostgreSQL's log
		return bound{slack: 17 * mib}
	}

	switch g.unit {
	case "memory":
		return bound{slack: 2 * mib}
	case "disk":
		return bound{slack: 32}
	}
	return bound{slack: 2}
}

// followsCopies reports whether a gauge depends on how many copies a host runs. Faults move copies at random, so on one
// host that noise can both hide a leak and look like one. The sum over all hosts is free of it.
func (g gauge) followsCopies() bool {
	return slices.Contains([]gauge{
		{"descriptors", "systemd"}, {"descriptors", "collector"},
		{"count", "units"}, {"count", "cgroups"}, {"count", "processes"}, {"count", "run-files"},
	}, g)
}

// judgeGauge checks that a gauge levels off. It takes the samples by host name, the same number for each host.
func judgeGauge(g gauge, samples map[string][]int) error {
	if g.followsCopies() {
		var sum []int
		for _, series := range samples {
			if sum == nil {
				sum = make([]int, len(series))
			}
			for round, n := range series {
				sum[round] += n
			}
		}
		samples = map[string][]int{"all hosts": sum}
	}

	var failures []error
	for name, series := range samples {
		if err := levelsOff(series, g.bound()); err != nil {
			failures = append(failures, fmt.Errorf("%v of %s does not level off: %w", g, name, err))
		}
	}
	return errors.Join(failures...)
}

// floors holds the lowest sample, which passing work does not raise, of each quarter of the run but the first.
// The first quarter is the warm-up.
type floors [3]int

func floorsOf(samples []int) floors {
	var f floors
	for i := range f {
		f[i] = slices.Min(samples[(i+1)*len(samples)/4 : (i+2)*len(samples)/4])
	}
	return f
}

// judge fails for a leak, which raises the floor twice.
func (f floors) judge(slack int) error {
	if min(f[1]-f[0], f[2]-f[1]) > slack {
		return fmt.Errorf("the floor rises from %d over %d to %d", f[0], f[1], f[2])
	}
	return nil
}

// goroutineFloors adds up the floors of each function's goroutines. Connections and checks come and go
// independently, so hardly any single sample has all of them at their lowest.
func goroutineFloors(samples []goroutineCounts) floors {
	functions := goroutineCounts{}
	for _, counts := range samples {
		maps.Copy(functions, counts)
	}
	var sum floors
	for function := range functions {
		var series []int
		for _, counts := range samples {
			series = append(series, counts[function])
		}
		for quarter, floor := range floorsOf(series) {
			sum[quarter] += floor
		}
	}
	return sum
}

// levelsOff judges at least four samples.
func levelsOff(samples []int, b bound) error {
	if b.limit > 0 {
		if peak := slices.Max(samples); peak > b.limit {
			return fmt.Errorf("%d is above the limit of %d", peak, b.limit)
		}
		return nil
	}
	return floorsOf(samples).judge(b.slack)
}

func TestResourceUsagePlateauIsDetected(t *testing.T) {
	for name, c := range map[string]struct {
		samples []int
		bound   bound
		level   bool
	}{
		"warm-up":          {[]int{1, 10, 20, 30, 40, 40, 40, 40}, bound{}, true},
		"one late step":    {[]int{5, 5, 5, 5, 5, 5, 9, 9}, bound{}, true},
		"rising peaks":     {[]int{5, 10, 5, 20, 5, 30, 5, 40}, bound{}, true},
		"within the slack": {[]int{1, 2, 3, 4, 5, 6, 7, 8}, bound{slack: 2}, true},
		"one each round":   {[]int{1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12}, gauge{"descriptors", "agent"}.bound(), false},
		"leak below noise": {[]int{90, 1, 90, 4, 90, 7, 90, 10, 90}, bound{slack: 2}, false},
		"filling store":    {[]int{10, 20, 30, 40}, bound{limit: 40}, true},
		"overfull once":    {[]int{10, 41, 30, 30}, bound{limit: 40}, false},
	} {
		if err := levelsOff(c.samples, c.bound); (err == nil) != c.level {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestLeakCheckIgnoresMovedCopies(t *testing.T) {
	g := gauge{"descriptors", "systemd"}
	measured := map[string][]int{ // the floor of box2 rises twice, as it takes copies from box3
		"box1": {80, 86, 90, 86, 86, 84, 87, 87, 91, 87, 87, 91, 87, 87, 91, 87, 87, 91, 87, 87, 91, 87, 87, 91},
		"box2": {83, 79, 83, 87, 83, 79, 70, 82, 66, 70, 82, 66, 86, 82, 78, 76, 72, 72, 86, 82, 82, 82, 78, 78},
		"box3": {78, 76, 66, 66, 70, 78, 82, 70, 82, 82, 70, 82, 66, 74, 72, 78, 82, 78, 66, 70, 66, 78, 76, 72},
	}
	if err := judgeGauge(g, measured); err != nil {
		t.Error(err)
	}

	for name := range measured {
		leaking := maps.Clone(measured)
		leaking[name] = slices.Clone(measured[name])
		for round := range leaking[name] {
			leaking[name][round] += round / 2
		}
		if judgeGauge(g, leaking) == nil {
			t.Errorf("%s leaks a descriptor in every second round, and passes", name)
		}
	}
}

func TestLeakCheckIgnoresTransientGoroutines(t *testing.T) {
	// The lowest total rises from 4 over 8 to 12, though neither function keeps more goroutines than before.
	connections := []int{2, 2, 2, 2, 2, 2, 2, 6, 2, 2, 10, 2}
	checks := []int{2, 2, 2, 2, 2, 2, 6, 2, 6, 10, 2, 10}
	run := func(leaked func(round int) goroutineCounts) error {
		var samples []goroutineCounts
		for round := range connections {
			counts := goroutineCounts{"serve": connections[round], "check": checks[round]}
			for function, n := range leaked(round) {
				counts[function] += n
			}
			samples = append(samples, counts)
		}
		return goroutineFloors(samples).judge(goroutineSlack)
	}

	if err := run(func(int) goroutineCounts { return nil }); err != nil {
		t.Error(err)
	}
	for name, leaked := range map[string]func(round int) goroutineCounts{
		"of a new function":  func(round int) goroutineCounts { return goroutineCounts{"watch": round} },
		"among passing ones": func(round int) goroutineCounts { return goroutineCounts{"serve": 2 * round} },
		"over three functions": func(round int) goroutineCounts {
			return goroutineCounts{"a": round / 3, "b": round / 3, "c": round / 3}
		},
	} {
		if run(leaked) == nil {
			t.Errorf("a leak %s passes", name)
		}
	}
}
