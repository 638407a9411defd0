package integration

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// votersOnDisks returns three voters with a disk each, which run so many singletons.
func votersOnDisks(t testing.TB, singletons int) (r *rig.Rig, disks []*rig.Disk) {
	r = rig.New(t, 3)
	for _, h := range r.Hosts {
		disks = append(disks, h.MountDisk(1<<30))
	}
	r.Start()
	awaitAllVoters(t, r)
	for i := range singletons {
		app := fmt.Sprintf("app \"db%d\" {\n singleton = true\n run { command = [\"sleep\", \"1d\"] }\n update { healthy_for = \"100ms\" }\n}\n", i)
		r.Hosts[0].Must("apply", r.Hosts[0].File("db.hcl", app))
	}
	return r, disks
}

func TestLeaderWithAFrozenDiskIsReplaced(t *testing.T) {
	tiertest.Timed(t)
	r, disks := votersOnDisks(t, 1)
	i := slices.Index(r.Hosts, r.Leader())
	other := r.Hosts[(i+1)%3]
	offices := func() int { return strings.Count(other.Log()+r.Hosts[(i+2)%3].Log(), "leading") }
	before := offices()
	disks[i].Hang()
	other.Start([]string{"GANGLION_ADDR=unix://" + other.Socket()}, "drain.log", rig.Binary(t), "drain", other.Name)
	took := rig.Await(t, func() error {
		if offices() == before {
			return errors.New("no other host leads")
		}
		return nil
	})
	if t.Logf("another host led %s after the write", took); took > 15*time.Second {
		t.Error("want at most 15 s")
	}
}

const idleSite = `
ingress { address = "10.88.0.200/24" }
app "web" {
  count = 3
  run { command = ["/usr/bin/python3", "-m", "http.server", "${port.http}"] }
  port "http" {}
  check "tcp" {}
  route "www.test.internal" {}
}
`

// BenchmarkIdleDisks counts what the voters of idle meshes write to their block devices, while
// status is polled every two seconds. Its window misses the hourly writes, for which the bound leaves 5 MB of 50.
func BenchmarkIdleDisks(b *testing.B) {
	const settle, window, mostMB = 4 * time.Minute, 10 * time.Minute, 45
	names := []string{"empty", "singleton", "ten-singletons", "site"}
	meshes, disks := make([]*rig.Rig, len(names)), make([][]*rig.Disk, len(names))
	for i, singletons := range []int{0, 1, 10, 0} {
		meshes[i], disks[i] = votersOnDisks(b, singletons)
	}
	meshes[3].Hosts[0].Must("apply", meshes[3].Hosts[0].File("site.hcl", idleSite))
	written := func() map[*rig.Disk]int64 {
		bytes := map[*rig.Disk]int64{}
		for _, d := range slices.Concat(disks...) {
			bytes[d] = d.Written()
		}
		return bytes
	}
	for b.Loop() {
		time.Sleep(settle) // the work of the start ends
		before, began := written(), time.Now()
		for i := 1; time.Since(began) < window; i++ {
			for _, r := range meshes {
				r.Hosts[1].Must("status")
			}
			if time.Sleep(2 * time.Second); i%15 == 0 {
				written() // writes back as often as a kernel with default settings
			}
		}
		after, days := written(), time.Since(began).Hours()/24
		for i, name := range names {
			var mb float64
			for _, d := range disks[i] {
				mb = max(mb, float64(after[d]-before[d])/1e6/days)
			}
			if b.ReportMetric(mb, name+"-MB/day"); mb > mostMB {
				b.Errorf("%s: a voter writes %.0f MB a day, want at most %d", name, mb, mostMB)
			}
		}
	}
	b.ReportMetric(0, "ns/op")
}
