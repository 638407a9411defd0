package agent

import (
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/internal/host/enrolment"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

func TestWarningAppearsBeforeTheMeshCACertificateExpires(t *testing.T) {
	id, _, err := enrolment.NewMesh("test", "h1", state.Level, trust.HostLife)
	if err != nil {
		t.Fatal(err)
	}
	ends := time.Now().AddDate(0, 0, 10*365)
	if note := caExpiryWarning(id, ends.Add(-caExpiryWarningPeriod-time.Hour)); note != "" {
		t.Errorf("too early: %s", note)
	}
	note := caExpiryWarning(id, ends.Add(-caExpiryWarningPeriod+time.Hour))
	if !strings.HasPrefix(note, "the certificate of mesh test ends on 20") || !strings.Contains(note, ": create a new mesh") {
		t.Errorf("got %q", note)
	}
}
