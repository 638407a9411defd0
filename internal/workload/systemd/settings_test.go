//go:build linux

package systemd

import (
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// PID 1 reads a unit back from its own file at a daemon-reload. A copy that it restarts after
// that has the same settings. No value of a variable shows on the bus.
func TestProcessSettingsSurviveASystemdDaemonReload(t *testing.T) {
	needSystemd(t)
	d := fresh(t, dataDir(t))
	s := specOf("web", 1, sh(`test -w /run/settings-test && echo $(umask) $(ulimit -Sn) $(grep CapEff /proc/self/status) $USER $(grep -z ^a.b= /proc/$$/environ | tr -d '\0'); exec sleep 1000`))
	s.SelfHeal, s.Env = true, map[string]string{"a.b": "hunter2"}
	s.Settings = workload.Settings{Umask: "0027", OpenFiles: 777, RuntimeDir: "settings-test", LowPorts: true}
	h := start(t, d, s, 1)
	path, _ := d.out.Paths(s.ID)
	printed := func(times int) {
		t.Helper()
		var got []byte
		waittest.Until(t, "the copy's output", func() bool {
			got, _ = os.ReadFile(path)
			return strings.Count(string(got), "\n") >= times
		})
		if want := strings.Repeat("0027 777 CapEff: 0000000000000400 gl-web a.b=hunter2\n", times); string(got) != want {
			t.Fatalf("printed %q, want %q", got, want)
		}
	}
	printed(1)
	out, err := exec.Command("sh", "-ec", `systemctl daemon-reload; systemctl show "$0"`, h.(*handle).unit).CombinedOutput()
	if err != nil || strings.Contains(string(out), "hunter2") {
		t.Fatalf("reload and show: %v\n%s", err, out)
	}
	if err := h.Signal(syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	printed(2)
}
