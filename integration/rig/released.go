package rig

import (
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/tiertest"
)

// Release is the commit of an earlier release.
type Release string

const (
	// LastRelease is the release before this one. Tests of mixed releases use it.
	LastRelease Release = "0715f4f"
	// Level6Release has no projects, no event stream and no other feature of level 7. It is for
	// tests of an upgrade that brings them.
	Level6Release Release = "eba3b67"
	// FirstRelease is at level 0 and has other routes for permits. It is for tests that
	// LastRelease cannot serve.
	FirstRelease Release = "d73614f"
)

// Released builds the ganglion binary of a release from the history of the repository, and
// returns its path, for Host.Binary. It skips the test where the history is not there, as in
// an archive of the source.
func Released(t testing.TB, release Release) string {
	t.Helper()
	commit := string(release)
	if exec.Command("git", "cat-file", "-e", commit+"^{commit}").Run() != nil {
		t.Skipf("needs commit %s in the history of the repository", commit)
	}
	return Public(t, tiertest.Cached(t, "ganglion-"+commit, func(path string) error {
		dir := t.TempDir()
		if err := tiertest.Run(tiertest.Root(t), "git", "archive", "-o", filepath.Join(dir, "src.tar"), commit); err != nil {
			return err
		}
		if err := tiertest.Run(dir, "tar", "-xf", "src.tar"); err != nil {
			return err
		}
		return tiertest.Run(dir, "go", "build", "-trimpath", "-buildvcs=false", "-ldflags=-w", "-o", path, "./cmd/ganglion")
	}))
}
