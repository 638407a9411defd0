//go:build linux

package nspawn

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/images"
	"github.com/ganglion-mesh/ganglion/integration/paths"
	"github.com/ganglion-mesh/ganglion/integration/rig"
)

// TestCopiesInNetworkNamespacesAreReachableUnderSystemd checks the paths between copies with the systemd driver. Both agents have the
// sandbox of the packaged unit.
func TestCopiesInNetworkNamespacesAreReachableUnderSystemd(t *testing.T) {
	t.Parallel()
	image := images.Archive(t, "static")
	t.Cleanup(rig.RemoveBinary)
	lan := rig.New(t, 3).Hosts
	var hosts []agent
	var machines []paths.Machine
	for _, at := range lan {
		machines = append(machines, paths.Machine{Name: at.Name, Netns: at.Netns(), Addr: at.Addr})
	}
	for i, at := range lan[:2] {
		paths.Sh(t, paths.Place{Netns: at.Netns()}, "echo 0 >/proc/sys/net/ipv4/ip_forward; ip addr flush dev eth0")
		a := newAgent(t, Boot(t, Options{Netns: filepath.Base(at.Netns()), Disk: dataDir}), nil)
		a.enableUnit(at.Addr, "--driver systemd")
		hosts, machines[i].Name = append(hosts, a), a.Name
	}
	h1 := hosts[0]
	ganglion := func(args ...string) string { return h1.must(append([]string{"ganglion"}, args...)...) }
	ganglion("init")
	rig.AllowPlainLink(ganglion)
	hosts[1].must("ganglion", "join", lan[0].Addr, "--token", h1.must("ganglion", "token", "create"))
	h1.CopyIn(t, image, "/root/static.tar", 0o644)
	mesh := paths.Mesh{
		H1: machines[0], H2: machines[1], LAN: machines[2], Image: "/root/static.tar",
		Ganglion: ganglion,
		File: func(name, content string) string {
			if err := os.WriteFile(h1.Path("/root/"+name), []byte(content), 0o644); err != nil {
				t.Fatal(err)
			}
			return "/root/" + name
		},
	}
	n := paths.Deploy(t, mesh)
	if err := errors.Join(n.Open(), n.Closed()); err != nil {
		t.Fatalf("with agents:\n%v", err)
	}
	projects := paths.DeployProjects(t, mesh)
	h1.must("systemctl", "restart", "ganglion.service")
	projects.Update()
	for _, a := range hosts {
		a.must("systemctl", "stop", "ganglion.service")
	}
	if err := errors.Join(n.Open(), n.Closed()); err != nil {
		t.Fatalf("without agents:\n%v", err)
	}
}
