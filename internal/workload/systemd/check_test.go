//go:build linux

package systemd

import (
	"context"
	"fmt"
	"os/exec"
	"sync"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// TestCheckKeepsItsExitStatusAcrossASystemdReload: a check has its exit status also if PID 1 reloads or executes itself
// anew as the check ends, and its unit is gone afterwards.
func TestCheckKeepsItsExitStatusAcrossASystemdReload(t *testing.T) {
	needSystemd(t)
	dir := dataDir(t)
	d := fresh(t, dir)
	spec := specOf("web", 0, sh("exec sleep 1000"))
	start(t, d, spec, 1)
	for _, verb := range []string{"daemon-reload", "daemon-reexec"} {
		busy, done := context.WithCancel(t.Context())
		waiting, giveUp := context.WithCancel(t.Context())
		var checks sync.WaitGroup
		for status := range 4 {
			checks.Go(func() {
				want := "<nil>"
				if status != 0 {
					want = fmt.Sprintf("the check exited with status %d", status)
				}
				for busy.Err() == nil {
					out, err := d.Exec(waiting, spec, sh(fmt.Sprintf("echo ran; exit %d", status)))
					if fmt.Sprint(err) != want || string(out) != "ran\n" {
						t.Errorf("beside a %s, a check printed %q and returned %v, want %s", verb, out, err, want)
					}
				}
			})
		}
		for range 20 {
			if out, err := exec.Command("systemctl", verb).CombinedOutput(); err != nil {
				t.Errorf("%s: %v: %s", verb, err, out)
			}
		}
		done()
		// PID 1 may answer no call between two reloads, so the deadline counts from the last one.
		context.AfterFunc(ctxFor(t), giveUp)
		checks.Wait()
	}
	waittest.Until(t, "the units of the checks are gone", func() bool {
		units, err := d.bus.listUnits(ctxFor(t), checkPrefix+d.tag+"*"+unitSuffix)
		return err == nil && len(units) == 0
	})
}
