//go:build linux

package restic

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// The other tests of this package run with the restic in PATH, which on Debian 12 is the oldest supported one. This test
// runs them again with the newest.
func TestSuitePassesWithTheNewestRestic(t *testing.T) {
	tiertest.Slow(t, "runs restic")
	newest, err := exec.LookPath(filepath.Join(tiertest.Root(t), "bin", "restic", "bin", "restic"))
	if err != nil {
		t.Skip("needs the newest restic: make deps installs it where micromamba is")
	}
	t.Parallel()
	t.Log(output(t, exec.Command(newest, "version")))

	self, err := os.Executable()
	must(t, err)
	tests := exec.CommandContext(t.Context(), self, "-test.skip=^"+t.Name()+"$", "-test.parallel=12") // the tests mostly wait for a restic at idle priority
	tests.Env = append(os.Environ(), "PATH="+filepath.Dir(newest)+":"+os.Getenv("PATH"))
	output(t, tests)
}
