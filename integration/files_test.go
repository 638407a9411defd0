package integration

import (
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/imagelife"
	"github.com/ganglion-mesh/ganglion/integration/rig"
)

// TestAppFilesAreDeliveredToItsHost uses the process driver.
func TestAppFilesAreDeliveredToItsHost(t *testing.T) {
	t.Parallel()
	r := rig.New(t, 2)
	r.Start()
	worker := r.Hosts[1]
	imagelife.Files(t, imagelife.Mesh{
		Leader: imageHost(r.Hosts[0]), Worker: imageHost(worker), Crash: worker.Crash,
		Boot: func() {
			worker.Reboot()
			worker.StartAgent()
		},
	})
}
