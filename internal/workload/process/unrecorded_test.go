//go:build linux

package process

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// A copy starts and restarts even if all writes of its record fail.
func TestCopyStartsEvenIfItsRunRecordCannotBeWritten(t *testing.T) {
	dir := dataDir(t)
	d := open(t, Config{Dir: dir})
	spec := workload.Spec{ID: workload.CopyID{App: "web"}, Version: "v1", Command: []string{"sleep", "1000"}}
	records := d.dirs.recordDir(spec.ID)
	if err := os.MkdirAll(records, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink("/dev/full", filepath.Join(records, runFile)); err != nil { // each write to it fails
		t.Fatal(err)
	}
	for n := 1; n <= 3; n++ {
		h := start(t, d, spec, n)
		if err := h.Signal(9); err != nil {
			t.Fatal(err)
		}
		<-h.Exited()
	}
}
