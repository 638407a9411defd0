//go:build linux

package nspawn

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/imagelife"
	"github.com/ganglion-mesh/ganglion/integration/rig"
)

// TestImagesRunThroughTheirLifecycleWithTheSystemdDriver takes container images through their life with the systemd driver. Both agents have
// the sandbox of the packaged unit. The copies move to the leader, which has the process driver.
func TestImagesRunThroughTheirLifecycleWithTheSystemdDriver(t *testing.T) {
	t.Parallel()
	for _, names := range imagelife.Batches() {
		t.Run(strings.Join(names, ","), func(t *testing.T) {
			leader, worker := startPair(t)
			imagelife.Run(t, imagelife.Mesh{
				Leader: leader.imageHost(), Worker: worker.imageHost(), Systemd: true,
				KillAgent: worker.kill,
				UpgradeAgent: func() {
					imagelife.Install(t, leader.Path(agentBinary), worker.Path(agentBinary))
					worker.must("systemctl", "start", "ganglion.service")
				},
				Crash: func() {
					if err := worker.Crash(t.Context()); err != nil {
						t.Fatal(err)
					}
				},
				Boot: func() { worker.PowerOn(t) },
			}, names)
		})
	}
}

const (
	agentBinary = "/usr/bin/ganglion"
	dataDir     = "/var/lib/ganglion"
)

// startPair makes a mesh of two hosts, which a cable joins.
func startPair(t *testing.T) (leader, worker agent) {
	leader = newAgent(t, Boot(t, Options{Disk: dataDir}), nil)
	worker = agent{Host: Boot(t, Options{Disk: dataDir}), t: t}
	worker.CopyIn(t, leader.Path(agentBinary), agentBinary, 0o755)
	t.Cleanup(func() {
		if t.Failed() {
			out, _ := worker.try("journalctl", "--no-pager", "-n", "60", "-o", "short-precise")
			t.Logf("journal of the worker (the end):\n%s", out)
		}
	})
	if err := command("ip", "-n", leader.Netns, "link", "add", "eth0", "type", "veth", "peer", "name", "eth0", "netns", worker.Netns); err != nil {
		t.Fatal(err)
	}
	leader.enableUnit("10.88.0.1", "--driver process")
	worker.enableUnit("10.88.0.2", "--driver systemd")
	leader.must("ganglion", "init")
	rig.AllowPlainLink(func(args ...string) string { return leader.must(append([]string{"ganglion"}, args...)...) })
	worker.must("ganglion", "join", "10.88.0.1", "--token", leader.must("ganglion", "token", "create"))
	return leader, worker
}

// enableUnit gives the host an address, and starts the packaged unit now and at each boot. The
// test restarts a killed agent itself.
func (a agent) enableUnit(addr, flags string) {
	a.CopyIn(a.t, "../../packaging/systemd/ganglion.service", "/etc/systemd/system/ganglion.service", 0o644)
	dropIn := fmt.Sprintf("[Service]\nRestart=no\nExecStart=\nExecStart=%s agent --advertise %s %s\n", agentBinary, addr, flags)
	a.must("mkdir", "/etc/systemd/system/ganglion.service.d")
	if err := os.WriteFile(a.Path("/etc/systemd/system/ganglion.service.d/test.conf"), []byte(dropIn), 0o644); err != nil {
		a.t.Fatal(err)
	}
	a.must("sh", "-ec", "ip addr add $0/24 dev eth0; ip link set eth0 up; systemctl enable --now ganglion.service", addr)
}

func (a agent) imageHost() imagelife.Host {
	return imagelife.Host{
		Name: a.Name, Netns: a.Netns, DataDir: dataDir, Dir: "/root", Command: a.Command, Path: a.Path,
		AgentPid: func() int {
			out, _ := a.try("systemctl", "show", "--property=MainPID", "--value", "ganglion.service")
			pid, _ := strconv.Atoi(out) // 0 has no files in /proc, which fails the caller
			return pid
		},
	}
}
