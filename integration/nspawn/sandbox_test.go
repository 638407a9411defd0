//go:build linux

package nspawn

import (
	"os"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

func TestBuildSandbox(t *testing.T) {
	testBinary(t, "internal/live/sandbox")
	tiertest.Program(t, "internal/live/sandbox/testdata/guest")
}

// TestSandboxIsFullyEnforcedUnderThePackagedSystemdUnit runs tests of internal/live/sandbox in the agent's place. All of the
// isolation must be enforced there.
func TestSandboxIsFullyEnforcedUnderThePackagedSystemdUnit(t *testing.T) {
	h := Boot(t, Options{})
	h.CopyIn(t, testBinary(t, "internal/live/sandbox"), "/opt/test", 0o755)
	h.CopyIn(t, tiertest.Program(t, "internal/live/sandbox/testdata/guest"), "/opt/guest", 0o755)
	h.CopyIn(t, "../../packaging/systemd/ganglion.service", "/etc/systemd/system/ganglion.service", 0o644)
	const override = `[Service]
Type=oneshot
Restart=no
WatchdogSec=0
TimeoutStartSec=5min
StandardOutput=file:/opt/output
Environment=SANDBOX_TEST_GUEST=/opt/guest SANDBOX_TEST_UNENFORCED=
ExecStart=
ExecStart=-/opt/test -test.v -test.run=TestRun|TestProcess|TestSandboxTestsPassUnderOtherPrivilegesAndNamespaces
`
	h.MustRun(t, "mkdir", "/etc/systemd/system/ganglion.service.d")
	if err := os.WriteFile(h.Path("/etc/systemd/system/ganglion.service.d/test.conf"), []byte(override), 0o644); err != nil {
		t.Fatal(err)
	}
	h.MustRun(t, "systemctl", "start", "ganglion.service")
	if out := h.MustRun(t, "cat", "/opt/output"); !strings.Contains(out, "--- PASS: TestProcess") || !strings.HasSuffix(strings.TrimSpace(out), "\nPASS") {
		t.Error(out)
	}
}
