package integration

import (
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/rig"
)

// BenchmarkIdleBesideRelease runs two meshes of three hosts at once, one of them of the last release. Each
// has an app with a port and a check. It prints the ratio of the CPU time of their idle agents.
func BenchmarkIdleBesideRelease(b *testing.B) {
	start := func(binary string) *rig.Rig {
		r := rig.New(b, 3)
		for _, h := range r.Hosts {
			h.Binary = binary
		}
		r.Start()
		awaitAllVoters(b, r)
		r.Hosts[0].Must("apply", r.Hosts[0].File("web.hcl", echoApp("web", "", "count = 3")))
		return r
	}
	used := func(r *rig.Rig) (total time.Duration) {
		for _, h := range r.Hosts {
			total += rig.CPUTime(b, h.Pid())
		}
		return total
	}
	this, release := start(rig.Binary(b)), start(rig.Released(b, rig.LastRelease))

	const settle, window = 70 * time.Second, 2 * time.Minute
	for b.Loop() {
		time.Sleep(settle)
		ours, theirs := used(this), used(release)
		time.Sleep(window)
		ours, theirs = used(this)-ours, used(release)-theirs
		b.ReportMetric(100*ours.Seconds()/window.Seconds()/3, "cpu-%")
		b.ReportMetric(ours.Seconds()/theirs.Seconds(), "cpu/release")
	}
	b.ReportMetric(0, "ns/op")
}
