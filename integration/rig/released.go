package rig

import (
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// Release is the commit of an earlier release.
type Release string

// LastRelease is 0.6, the release before this one. Tests of mixed releases use it. docs/files.md has the commits of all
// releases.
const LastRelease Release = "d9653fc"

// Released builds the ganglion binary of a release from the history of the repository, and
// returns its path, for Host.Binary. It skips the test where the history is not there, as in
// an archive of the source.
func Released(t testing.TB, release Release) string {
	t.Helper()
	tiertest.Slow(t, "builds an earlier release")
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
