package rig

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// Release is the commit of an earlier release.
type Release string

const (
	// LastRelease is the release before this one. Tests of mixed releases use it.
	LastRelease Release = "eba3b67"
	// FirstRelease is at level 0 and has other routes for permits. It is for tests that
	// LastRelease cannot serve.
	FirstRelease Release = "d73614f"
)

// Released builds the ganglion binary of a release from the history of the repository, and
// returns its path, for Host.Binary. It skips the test where the history is not there, as in
// an archive of the source.
func Released(t testing.TB, release Release) string {
	t.Helper()
	released := string(release)
	top, err := exec.Command("git", "rev-parse", "--show-toplevel").Output()
	if err != nil || exec.Command("git", "cat-file", "-e", released+"^{commit}").Run() != nil {
		t.Skipf("needs commit %s in the history of the repository", released)
	}
	dir, err := os.MkdirTemp("", "released-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	if err := os.Chmod(dir, 0o755); err != nil { //nolint:gosec // unprivileged copies execute it too
		t.Fatal(err)
	}
	src, bin := filepath.Join(dir, "src"), filepath.Join(dir, "ganglion")
	for _, step := range []struct {
		in   string
		argv []string
	}{
		{strings.TrimSpace(string(top)), []string{"git", "archive", "--prefix=src/", "-o", src + ".tar", released}},
		{dir, []string{"tar", "-xf", src + ".tar"}},
		{src, []string{"go", "build", "-trimpath", "-buildvcs=false", "-o", bin, "./cmd/ganglion"}}, // from the build cache, wherever src is
	} {
		cmd := exec.Command(step.argv[0], step.argv[1:]...)
		cmd.Dir, cmd.Env = step.in, append(os.Environ(), "CGO_ENABLED=0")
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatal(fmt.Errorf("build release %s: %s: %w\n%s", released, step.argv[0], err, out))
		}
	}
	return bin
}
