//go:build linux

package install

import (
	"path/filepath"
	"runtime"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

const repo = "../.."

const (
	liveProgram    = "integration/install/testdata/live"
	fragileProgram = "integration/install/testdata/fragile"
)

// The versions that the tests install and upgrade to.
const (
	oldVersion = "1.0.0"
	newVersion = "1.0.1-rc1"
)

func TestBuildPackages(t *testing.T) {
	build(t, oldVersion, "deb")
	build(t, newVersion, "deb")
	tiertest.Program(t, liveProgram)
	tiertest.Program(t, fragileProgram)
}

// build makes the package of one version as make packages does, and returns its path.
func build(t *testing.T, version, format string) string {
	t.Helper()
	dir := tiertest.Built(t, "packages-"+version, func(dir string) error {
		return tiertest.Run(repo, "env", "ARCHS="+runtime.GOARCH, "DIST="+dir, "make", "packages", "VERSION=v"+version)
	})
	found, err := filepath.Glob(filepath.Join(dir, "*."+format))
	if err != nil || len(found) != 1 {
		t.Fatalf("make packages made %q (%v), want one %s", found, err, format)
	}
	return found[0]
}
