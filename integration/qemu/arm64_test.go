//go:build linux

package qemu

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/images"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// mixedMesh is two hosts of this machine's architecture, and an arm64 guest with the deb.
type mixedMesh struct {
	*testing.T
	admin   *rig.Host
	guest   host
	busybox string // a static program for arm64
}

// TestARM64HostWorksInAnAMD64Mesh lets an arm64 host work in a mesh of amd64 hosts.
func TestARM64HostWorksInAnAMD64Mesh(t *testing.T) {
	if !*emulate {
		t.Skip("takes minutes of emulation: make qemu runs it")
	}
	m := openMixedMesh(t)
	defer m.guest.logJournalIfFailed()
	for _, step := range []func(){m.runPrograms, m.runImages, m.repairUnit, m.moveVolume} {
		step()
	}
}

func openMixedMesh(t *testing.T) *mixedMesh {
	dist := tiertest.Built(t, "deb-arm64", func(dir string) error {
		return tiertest.Run("../..", "env", "DIST="+dir, "ARCHS=arm64", "FORMATS=deb", "make", "packages", "VERSION=v1.0.0")
	})
	m := &mixedMesh{T: t, busybox: filepath.Join(ARM64Tree(t), "usr/bin/busybox")}

	// The guest takes the place of the third host on the network.
	r := rig.New(t, 3)
	socket := r.Hosts[2]
	r.Hosts = r.Hosts[:2]
	t.Cleanup(func() { r.Hosts = append(r.Hosts, socket) })
	for _, args := range []string{
		"addr flush dev eth0", "tuntap add tap0 mode tap", "link add br0 up type bridge", "link set eth0 master br0", "link set tap0 up master br0",
	} {
		socket.IP(strings.Fields(args)...)
	}
	m.guest = host{Boot(t, Options{ARM64: true, Netns: socket.Netns()}), t}
	defer m.guest.logJournalIfFailed()
	t.Log(m.guest.must("uname", "-mr"))

	m.guest.CopyIn(t, filepath.Join(dist, "ganglion_1.0.0_arm64.deb"), "/root/ganglion.deb")
	m.guest.WriteFile(t, "/etc/ganglion/agent.hcl", []byte("voter = \"never\"\nallow_host_blocks = true\n"))
	m.guest.must("sh", "-ec", `ip addr add $0/24 dev eth0; ip link set eth0 up; dpkg --force-confold -i /root/ganglion.deb`, socket.Addr)
	r.Start()
	m.admin = r.Hosts[0]
	m.guest.must("ganglion", "join", m.admin.Addr, "--token", r.Token())
	m.awaitOutput("3 hosts", `[ "$(ganglion hosts | grep -c alive)" = 3 ]`)
	return m
}

// awaitOutput waits until a script succeeds in the guest.
func (m *mixedMesh) awaitOutput(what, script string) {
	m.Helper()
	waittest.Within(m.T, Patience/2, what, func() error {
		if out, err := m.guest.Run(m.Context(), "sh", "-ec", script); err != nil {
			status, errs, _ := m.admin.CLI("status")
			return fmt.Errorf("%w\n%s\n%s%s", err, out, status, errs)
		}
		return nil
	})
}

func (m *mixedMesh) apply(text string) {
	m.Helper()
	m.admin.Must("apply", m.admin.File("next.hcl", text))
}

// expectNoPlace applies an app that is pinned to a host of the wrong architecture.
func (m *mixedMesh) expectNoPlace(run, host, reason string) {
	m.Helper()
	file := m.admin.File("wrong.hcl", fmt.Sprintf("app \"wrong\" {\nrun {\n%s\n}\nplace { host = %q }\n}\n", run, host))
	_, _, code := m.admin.CLI("apply", file)
	out, errs, _ := m.admin.CLI("status", "wrong")
	if code == 0 || !strings.Contains(out+errs, reason) {
		m.Errorf("apply exits with %d, and status lacks %q:\n%s%s", code, reason, out, errs)
	}
	m.admin.Must("delete", "--yes", "wrong")
}

func (m *mixedMesh) runPrograms() {
	arm := fmt.Sprintf("artifact = %q\ncommand = [\"./busybox\", \"sleep\", \"86400\"]", m.busybox)
	intel := "artifact = \"/bin/sleep\"\ncommand = [\"./sleep\", \"86401\"]"
	m.apply(fmt.Sprintf("app \"arm\" {\ncount = 2\nrun {\n%s\n}\n}\napp \"intel\" {\ncount = 3\nrun {\n%s\n}\n}\n", arm, intel))
	m.apply(fmt.Sprintf("app \"one\" {\nsingleton = true\nrun {\n%s\n}\n}\n", strings.Replace(arm, "86400", "86402", 1)))

	m.awaitOutput("the copies of both programs for arm64", `[ "$(pgrep -cf '^[^ ]*busybox sleep 8640[02]')" = 3 ]`)
	if units := m.guest.must("systemctl", "list-units", "--all", "--plain", "--no-legend", "ganglion-intel-*"); units != "" {
		m.Errorf("the guest has got a program for amd64:\n%s", units)
	}
	m.expectNoPlace(intel, "guest", "of the architecture arm64, and the program of the package is built for amd64")
	m.expectNoPlace(arm, "h1", "of the architecture amd64, and the program of the package is built for arm64")
	for _, app := range []string{"arm", "intel", "one"} {
		m.admin.Must("delete", "--yes", app)
	}
}

func (m *mixedMesh) runImages() {
	busybox, err := os.ReadFile(m.busybox)
	if err != nil {
		m.Fatal(err)
	}
	run := fmt.Sprintf("image = %q\nnetwork = \"none\"\ncommand = [\"/busybox\", \"sleep\", \"86403\"]", images.FromFiles(m, "arm64", map[string][]byte{"/busybox": busybox}))
	m.apply(fmt.Sprintf("app \"boxed\" {\nrun {\n%s\n}\n}\n", run))

	inside := func(script string) string {
		return m.admin.Must("exec", "boxed", "--", "/busybox", "sh", "-c", script+" 2>&1; true")
	}
	if got := inside("/busybox uname -m; /busybox grep ^Seccomp: /proc/1/status"); got != "aarch64\nSeccomp:\t2\n" {
		m.Errorf("the copy says %q", got)
	}
	// Only the seccomp profile refuses a user namespace.
	if got := inside("/busybox unshare -U /busybox true"); !strings.Contains(got, "Operation not permitted") {
		m.Errorf("unshare in the copy says %q", got)
	}
	m.guest.must("busybox", "unshare", "-U", "true")

	m.expectNoPlace(run, "h1", "of the architecture amd64, for which the mesh has no image")
	m.admin.Must("delete", "--yes", "boxed")
}

func (m *mixedMesh) repairUnit() {
	m.guest.WriteFile(m, "/etc/systemd/system/nap.service", []byte("[Service]\nExecStart=/bin/sleep 86404\n"))
	m.guest.must("sh", "-ec", "systemctl daemon-reload; systemctl start nap")
	m.apply(`reflex "nap" {
  scope        = "unit:nap.service"
  when         = "unit.state == 'failed'"
  act          = [restart()]
  local_repair = true
}
`)
	killed := m.guest.must("systemctl", "show", "--property=MainPID", "--value", "nap")
	m.guest.must("systemctl", "kill", "--signal=KILL", "nap")
	m.awaitOutput("the repair", `pid=$(pgrep -f '^/bin/sleep 86404'); [ "$pid" != `+killed+` ]`)
}

func (m *mixedMesh) moveVolume() {
	m.admin.Must("drain", "guest") // so that the copy begins on amd64
	m.apply(`app "diary" {
  run { command = ["sh", "-c", "uname -m >>$STATE_DIR/machines; exec sleep 86405"] }
  volume "data" {}
}
`)
	m.admin.Must("undrain", "guest")
	m.admin.Must("move", "diary", "guest")
	m.admin.Must("move", "diary", "h2")
	if got := m.admin.Must("exec", "diary", "--", "sh", "-c", "cat $STATE_DIR/machines"); got != "x86_64\naarch64\nx86_64\n" {
		m.Errorf("the volume has %q", got)
	}
}
