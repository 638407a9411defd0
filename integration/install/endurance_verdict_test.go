//go:build linux

package install

import (
	"fmt"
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
