package server

import (
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/wire"
)

func TestPermissionErrorSaysWhetherTheRequestNeedsRoot(t *testing.T) {
	for permission, want := range map[routePermission]bool{readApp: false, writeMesh: false, asAdmin: true, atSocket: true} {
		if got := wire.NeedsRoot(permission.deniedf("denied")); got != want {
			t.Errorf("%s: needs root: %t", permission, got)
		}
	}
}
