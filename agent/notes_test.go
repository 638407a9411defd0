package agent

import (
	"fmt"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

// TestHostWarningsAreSetAndCleared sets notes from two parts of one agent: the mesh and the host itself
// show both, and no longer the one that was cleared.
func TestHostWarningsAreSetAndCleared(t *testing.T) {
	h := startHost(t, "h1", nil)
	h.init(t)
	shows := func(want string) {
		t.Helper()
		for _, path := range []string{"/v1/local/hosts", "/v1/hosts"} {
			waittest.For(t, "the note "+want, func() error {
				var hosts []api.Host
				if err := h.Get(t.Context(), path, nil, &hosts); err != nil {
					return err
				}
				if len(hosts) != 1 || hosts[0].Note != want {
					return fmt.Errorf("%s: %+v", path, hosts)
				}
				return nil
			})
		}
	}
	notes := memberOf(h.agent).warnings
	notes.Set(troubles.HostDisk, "disk", "the disk is full")
	notes.Set(troubles.HostClock, "clock", "the clock stands still")
	shows("the clock stands still; the disk is full")
	notes.Set(troubles.HostClock, "clock", "")
	shows("the disk is full")
}
