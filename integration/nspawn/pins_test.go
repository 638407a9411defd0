//go:build linux

package nspawn

import (
	"fmt"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/images"
	"github.com/ganglion-mesh/ganglion/integration/rig"
)

// TestNetworkNamespacesOfCopiesOutliveTheAgentsSystemdUnit: the packaged unit gives the agent a mount namespace of its own. The networks
// of copies outlast it, come anew after a reboot, and go with their app or with the package.
func TestNetworkNamespacesOfCopiesOutliveTheAgentsSystemdUnit(t *testing.T) {
	t.Parallel()
	image := images.Archive(t, "static")
	t.Cleanup(rig.RemoveBinary)
	at := rig.New(t, 1).Hosts[0]
	at.IP("addr", "flush", "dev", "eth0")
	a := newAgent(t, Boot(t, Options{Netns: filepath.Base(at.Netns()), Disk: dataDir}), nil)
	a.enableUnit(at.Addr, "--driver systemd --init")
	a.awaitMesh()
	a.CopyIn(t, image, "/root/static.tar", 0o644)
	app := func(name, network, rest string) string {
		return fmt.Sprintf("app %q {\nrun {\nimage = \"/root/static.tar\"\nnetwork = %q\nexpose = false\n}\nupdate {\nhealthy_for = \"100ms\"\n}\n%s\n}\n",
			name, network, rest)
	}
	shows := func(script, want string) {
		t.Helper()
		a.await(script, func() error {
			if out, _ := a.try("sh", "-c", script); out != want {
				return fmt.Errorf("%q, want %q", out, want)
			}
			return nil
		})
	}
	const traces = `echo $(ls /run/ganglion/netns 2>/dev/null | cut -d. -f1; grep -c ganglion/netns /proc/1/mountinfo; ip -o link | grep -c ': gln[0-9]')`
	a.must("ganglion", "apply", a.file(app("web", "own", "")+app("job", "none", "")))
	pid := strconv.Itoa(a.pid("web"))
	a.must("ganglion", "apply", a.file(app("late", "own", "")))
	a.must("ganglion", "delete", "--yes", "late")
	shows(traces, "job web 2 1")

	a.must("systemctl", "stop", "ganglion.service")
	unit := a.units("web")[0]
	a.must("kill", "-KILL", pid)
	shows(fmt.Sprintf(`p=$(systemctl show -P MainPID %s); test $p != %s && test /proc/$p/ns/net -ef /run/ganglion/netns/web.* && cat /proc/$p/comm`,
		unit, pid), "server")

	a.must("systemctl", "start", "ganglion.service")
	a.awaitMesh()
	a.must("ganglion", "delete", "--yes", "job")
	shows(traces, "web 1 1")

	if err := a.Crash(t.Context()); err != nil {
		t.Fatal(err)
	}
	a.PowerOn(t)
	shows("for p in /proc/[0-9]*; do test $p/ns/net -ef /run/ganglion/netns/web.* && cat $p/comm; done", "server")
	shows(traces, "web 1 1")

	a.must("systemctl", "stop", "ganglion.service")
	a.must("ganglion", "release-units")
	shows(traces, "0 0")
}
