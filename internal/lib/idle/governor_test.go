package idle

import (
	"testing"
	"time"
)

func TestProcessorCountFollowsLoad(t *testing.T) {
	type step struct {
		took, used time.Duration
		crowded    bool
		one        bool
	}
	const ms = time.Millisecond
	calm := step{took: sampleEvery, used: 9 * ms, one: true}
	for name, steps := range map[string][]step{
		"a short sample proves nothing": {{took: 20 * ms}, calm},
		"an idle leader stays on one":   {calm, {took: 2 * time.Second, used: burstCPUTime, one: true}, {took: ms, used: ms, one: true}},
		"a burst after a calm time":     {calm, {took: 4 * time.Second, used: burstCPUTime, one: true}, {took: 12 * ms, used: burstCPUTime}, {took: 50 * ms}, calm},
		"moderate work changes nothing": {{took: sampleEvery, used: 250 * ms}, calm, {took: 200 * ms, used: burstCPUTime, one: true}},
		"a crowded host":                {calm, {took: sampleEvery, crowded: true}, {took: sampleEvery, crowded: true}, calm},
	} {
		var g maxProcsGovernor
		for i, s := range steps {
			g.step(sample{at: g.last.at.Add(s.took), cpu: g.last.cpu + s.used, hostBusy: s.crowded})
			if g.oneProcessor != s.one {
				t.Errorf("%s: after step %d, one processor: %t, want %t", name, i, g.oneProcessor, s.one)
			}
		}
	}
}
