package rights

import (
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/wire"
)

func TestPermissionErrorSaysWhetherTheRequestNeedsRoot(t *testing.T) {
	for permission, want := range map[Permission]bool{ReadApp: false, WriteMesh: false, AsAdmin: true, AtSocket: true} {
		if got := wire.NeedsRoot(permission.deniedf("denied")); got != want {
			t.Errorf("%s: needs root: %t", permission, got)
		}
	}
}
