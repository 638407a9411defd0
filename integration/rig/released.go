package rig

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// Release is the commit of an earlier release.
type Release string

// docs/files.md has the numbers of these commits.
const (
	// LastRelease is 0.6, the release before this one. Tests of mixed releases use it.
	LastRelease Release = "d9653fc"
	// Level8Release is 0.4, the last one without proofs of backups.
	Level8Release Release = "27c567b"
	// Level7Release is 0.3. It is for tests of what level 8 changes in data and projects.
	Level7Release Release = "0715f4f"
	// Level6Release is 0.2. It has no projects, no event stream and no other feature of level 7, and
	// is for tests of an upgrade that brings them.
	Level6Release Release = "eba3b67"
	// FirstRelease is 0.1. It is at level 0 and has other routes for permits, and is for tests that
	// LastRelease cannot serve.
	FirstRelease Release = "d73614f"
)

// Released builds the ganglion binary of a release from the history of the repository, and
// returns its path, for Host.Binary. It skips the test where the history is not there, as in
// an archive of the source. Each build takes minutes, so it also skips a test of any release
// before LastRelease, unless GANGLION_TEST_RELEASES is all.
func Released(t testing.TB, release Release) string {
	t.Helper()
	tiertest.Slow(t, "builds an earlier release")
	if release != LastRelease && os.Getenv("GANGLION_TEST_RELEASES") != "all" {
		t.Skip("needs a release before the last one: make releases runs it")
	}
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

// EachRecentRelease runs parallel subtests with the binaries of the releases that have projects,
// mirrors and routes.
func EachRecentRelease(t *testing.T, test func(t *testing.T, binary string)) {
	for _, release := range []Release{Level7Release, Level8Release, LastRelease} {
		t.Run(string(release), func(t *testing.T) {
			t.Parallel()
			test(t, Released(t, release))
		})
	}
}
