//go:build linux

package systemd

import (
	"errors"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// Each stop by another signal than SIGTERM needs a reload. On a slow host, one reload for each of
// many stops would keep PID 1 from answering any call in time.
func TestConcurrentStopsShareSystemdDaemonReloads(t *testing.T) {
	needSystemd(t)
	const copies, generator, reloads = 14, "/run/systemd/system-generators/ganglion-test", "/run/ganglion-test-reloads"
	d := fresh(t, dataDir(t))
	var handles []workload.Handle
	for n := range copies {
		handles = append(handles, start(t, d, specOf("web", n, []string{"/bin/sleep", "1000"}), 1))
	}
	defer os.Remove(reloads)
	defer os.Remove(generator)
	script := "#!/bin/sh\necho >>" + reloads + "\nexec sleep 1\n"
	if err := errors.Join(os.MkdirAll(filepath.Dir(generator), 0o755), os.WriteFile(generator, []byte(script), 0o755)); err != nil {
		t.Fatal(err)
	}
	var stops sync.WaitGroup
	for _, h := range handles {
		stops.Go(func() {
			if err := h.Stop(t.Context(), syscall.SIGUSR1, patience); err != nil {
				t.Error(err)
			} else if e := <-h.Exited(); e.Known && e.Signal != syscall.SIGUSR1 { // a reload can swallow an exit
				t.Errorf("%s ended by %v", h.Instance().Spec.ID, e.Signal)
			}
		})
	}
	stops.Wait()
	if lines, err := os.ReadFile(reloads); err != nil || len(lines) > copies/2 {
		t.Errorf("%d reloads for %d stops (%v)", len(lines), copies, err)
	}
}
