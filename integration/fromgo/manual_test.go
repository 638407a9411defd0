package fromgo

import (
	"errors"
	"os"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// TestProgramsOfRelease06CompileUnchanged guards the Go names that users were promised. Never edit the fixture to make it pass.
//
// Its directories examples, client and docs hold the programs of release 0.6, byte for byte. The excerpt in that release's
// README is a part of examples/live-queue. The directory prose uses the names that the manual showed outside its programs.
func TestProgramsOfRelease06CompileUnchanged(t *testing.T) {
	tiertest.Slow(t, "compiles programs")
	dir := t.TempDir()

	// Another module cannot import internal packages. go list compiles the packages and their tests, and links nothing.
	err := errors.Join(
		os.CopyFS(dir, os.DirFS("testdata/manual-0.6")),
		tiertest.Run(dir, "go", "mod", "init", "example.com/user"),
		tiertest.Run(dir, "go", "work", "init", ".", tiertest.Root(t)),
		tiertest.Run(dir, "go", "list", "-export", "-test", "./..."),
	)
	if err != nil {
		t.Fatal(err)
	}
}
