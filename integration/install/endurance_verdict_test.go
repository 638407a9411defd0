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
	fewestSamples = 12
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
	case gauge{"disk", "raft"}: // one more snapshot
		return bound{slack: mib}
	case gauge{"memory", "agent-heap"}: // it has no garbage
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

// levelsOff judges at least four samples. The first quarter is the warm-up. Of each other it takes
// the lowest sample, which passing work does not raise. A leak raises that floor twice.
func levelsOff(samples []int, b bound) error {
	if b.limit > 0 {
		if peak := slices.Max(samples); peak > b.limit {
			return fmt.Errorf("%d is above the limit of %d", peak, b.limit)
		}
		return nil
	}
	floor := func(quarter int) int {
		return slices.Min(samples[(quarter-1)*len(samples)/4 : quarter*len(samples)/4])
	}
	if min(floor(3)-floor(2), floor(4)-floor(3)) > b.slack {
		return fmt.Errorf("the floor rises from %d over %d to %d", floor(2), floor(3), floor(4))
	}
	return nil
}

func TestLevelsOff(t *testing.T) {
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

func TestVerdictSeparatesMovedCopiesFromALeak(t *testing.T) {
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
