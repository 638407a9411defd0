//go:build linux

package peers

import (
	"flag"
	"fmt"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/rig"
)

var (
	enabled  = flag.Bool("peers", false, "run ganglion beside Docker Swarm and Nomad")
	nomadBin = flag.String("nomad", "", "the `path` of the nomad program")
	givenDeb = flag.String("deb", "", "the `path` of a package to measure instead of the checkout")
	imageMB  = flag.Int("image-mb", 150, "the unpacked size of the image's base layers")
	idleSpan = flag.Duration("idle", 10*time.Second, "each of the three spans of the idle figures")
)

// baseline is the release that no row may fall behind. It does not move with rig.LastRelease,
// so that small losses cannot add up.
const baseline rig.Release = "0715f4f" // 0.3

// order is the policy of an update. Swarm and Nomad stop first by default, so they ignore it.
type order int

const (
	defaultOrder order = iota
	stopFirst          // an old copy stops before its successor starts
)

// system is an orchestrator on a cluster, as its user drives it.
type system interface {
	// install prepares a host, and returns the unit that starts the system there.
	install(h *host) (unit string)
	// join makes one cluster of the started hosts.
	join()
	// whole reports whether all hosts are in service and vote.
	whole() bool
	leads(h *host) bool
	// startRelays publishes the relay on each host.
	startRelays()
	// deploy returns a command that runs three copies of web in a version, and waits for them.
	deploy(version tag, o order) []string
	// scale sets the count of web, and does not wait.
	scale(count int)
	// status returns the command that shows the copies of web.
	status() []string
	// overlayPort returns the UDP port that carries the traffic between copies, or 0.
	overlayPort() int
}

// BenchmarkPeers prints the table of docs/benchmarks.md. A side that fails keeps the figures that it has.
func BenchmarkPeers(b *testing.B) {
	if !*enabled {
		b.Skip("needs dockerd and nomad: make peers runs it")
	}
	b.Cleanup(rig.RemoveBinary)
	registry, results := fillRegistry(b), table{}
	for _, s := range sides {
		b.Run(string(s), func(b *testing.B) {
			if b.N > 1 || s == nomadSide && *nomadBin == "" {
				b.Fatal("run the comparison: it needs -benchtime 1x and -nomad; use make peers")
			}
			results[s] = column{}
			c := bootCluster(b, registry)
			scenario{c, s.on(c), results[s]}.play(s)
		})
	}
	fmt.Printf("\n%s\n", results)
	for _, loss := range results.losses() {
		b.Error(loss)
	}
}

func (s side) on(c *cluster) system {
	switch s {
	case swarmSide:
		return swarm{c}
	case nomadSide:
		return nomad{c}
	case releaseSide:
		return ganglion{cluster: c, driver: "process", release: baseline}
	case systemdSide:
		return ganglion{cluster: c, driver: "systemd"}
	default:
		return ganglion{cluster: c, driver: "process"}
	}
}
