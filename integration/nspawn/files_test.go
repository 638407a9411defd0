//go:build linux

package nspawn

import (
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/imagelife"
)

// TestAppFilesAreDeliveredToItsHost uses the systemd driver.
func TestAppFilesAreDeliveredToItsHost(t *testing.T) {
	t.Parallel()
	leader, worker := startPair(t)
	imagelife.Files(t, imagelife.Mesh{
		Leader: leader.imageHost(), Worker: worker.imageHost(), Systemd: true,
		Crash: func() {
			if err := worker.Crash(t.Context()); err != nil {
				t.Fatal(err)
			}
		},
		Boot: func() { worker.PowerOn(t) },
	})
}
