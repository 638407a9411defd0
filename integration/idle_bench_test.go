package integration

import (
	"flag"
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

// BenchmarkIdleCrowdBesideRelease does the same with two meshes of 1,000 hosts, like those of BenchmarkCrowd. It prints one
// ratio for the leader, and one for the other real agents.
func BenchmarkIdleCrowdBesideRelease(b *testing.B) {
	if flag.Lookup("test.bench").Value.String() == "." {
		b.Skip("takes 12 minutes: make scale runs it")
	}
	const size, window = 1000, 3 * time.Minute

	var meshes []*rig.Rig
	for _, binary := range []string{rig.Binary(b), rig.Released(b, rig.LastRelease)} {
		s := startCrowdRun(b, size, binary)
		s.joinLightHosts()
		s.deploy("1")
		meshes = append(meshes, s.rig)
	}
	time.Sleep(size * joinGossip)

	for b.Loop() {
		before := map[*rig.Host]time.Duration{}
		for _, r := range meshes {
			for _, h := range r.Hosts[:realAgents] {
				before[h] = rig.CPUTime(b, h.Pid())
			}
		}
		time.Sleep(window)

		var leader, all [2]float64
		for i, r := range meshes {
			used := map[*rig.Host]float64{}
			for _, h := range r.Hosts[:realAgents] {
				used[h] = (rig.CPUTime(b, h.Pid()) - before[h]).Seconds()
				all[i] += used[h]
			}
			leader[i] = used[r.Leader()]
		}
		b.ReportMetric(100*leader[0]/window.Seconds(), "leader-cpu-%")
		b.ReportMetric(leader[0]/leader[1], "leader/release")
		b.ReportMetric((all[0]-leader[0])/(all[1]-leader[1]), "others/release")
	}
	b.ReportMetric(0, "ns/op")
}
