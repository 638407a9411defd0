//go:build linux

package nspawn

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/rig"
)

const stampApp = `app %q {
  run {
    artifact = "/opt/pkg"
    command  = ["./stamp"]
  }
  stop { delay = "1ms" }
  update { healthy_for = "100ms" }
}
`

// BenchmarkStartOfPackageBesideRelease measures the time from a command to the first instruction of a copy that runs from a
// package under systemd. The current build and the last release take turns, each on its own host.
func BenchmarkStartOfPackageBesideRelease(b *testing.B) {
	const rounds = 15
	release := newAgent(b, Boot(b, Options{}), nil)
	release.CopyIn(b, rig.Released(b, rig.LastRelease), "/usr/bin/ganglion", 0o755)
	release.begin()
	sides, stamp := []agent{startMesh(b), release}, compileC(b, "stamp")
	for _, a := range sides {
		a.must("mkdir", "/opt/pkg")
		a.CopyIn(b, stamp, "/opt/pkg/stamp", 0o755)
	}

	var applies, starts [2][]time.Duration
	for n := range rounds {
		app := fmt.Sprint("app", n)
		for side, a := range sides {
			a.writeFile("/opt/pkg/version", app, 0o644)
			file := a.file(fmt.Sprintf(stampApp, app))
			applies[side] = append(applies[side], a.timeToFirstInstruction(app, "apply", "--detach", file))
			a.must("ganglion", "stop", app)
			starts[side] = append(starts[side], a.timeToFirstInstruction(app, "start", app))
			a.must("ganglion", "stop", app)
		}
	}

	b.ReportMetric(0, "ns/op")
	for command, took := range map[string][2][]time.Duration{"apply": applies, "start": starts} {
		slices.Sort(took[0])
		slices.Sort(took[1])
		current, released := took[0][rounds/2].Seconds(), took[1][rounds/2].Seconds()
		b.ReportMetric(1000*current, command+"-ms")
		b.ReportMetric(current/released, command+"-x-release")
	}
}

// timeToFirstInstruction runs a command of ganglion that starts the one copy of an app, which must be the program stamp.
func (a agent) timeToFirstInstruction(app string, args ...string) (took time.Duration) {
	a.t.Helper()
	output := a.Path("/var/lib/ganglion/output/" + app + "/0/stdout.log")
	_, size, _ := lastStamp(output, 0) // a new app has no output
	begun := monotonic()
	a.must(append([]string{"ganglion"}, args...)...)
	a.await("the start of "+app, func() error {
		at, _, err := lastStamp(output, size)
		took = time.Duration(at - begun)
		return err
	})
	return took
}
