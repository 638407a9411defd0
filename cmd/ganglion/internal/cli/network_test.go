package cli

import (
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

func TestServicesCommandAdvisesNoUpgradeOnAFreshMesh(t *testing.T) {
	if got := servicesNotes(api.Services{Current: true}); len(got) != 1 || strings.Contains(got[0], "upgrade") {
		t.Error(got)
	}
}
