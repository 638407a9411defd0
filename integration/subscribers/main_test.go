package subscribers

import (
	"os"
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/rig"
)

func TestMain(m *testing.M) {
	code := m.Run()
	rig.RemoveBinary()
	os.Exit(code)
}

func TestBuildBinary(t *testing.T) { rig.Binary(t) }
