package agent

import (
	"fmt"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

func TestUsageOfAllHostsNeedsNoLeader(t *testing.T) {
	hosts := startMesh(t, 2)
	h1, h2 := hosts[0], hosts[1]
	app := sleeper("web", 0)
	app.Count, app.PerHost = nil, true
	h1.apply(t, app)
	h1.awaitReady(t, "web", 2)
	measured := func(want ...string) func() error {
		return func() error {
			var all []api.HostUsage
			if err := h2.Get(t.Context(), "/v1/usage", nil, &all); err != nil || len(all) != len(want) {
				return fmt.Errorf("%+v, %w", all, err)
			}
			for i, u := range all {
				if u.Host != want[i] || len(u.Copies) != 1 || u.Copies[0].Memory <= 0 {
					return fmt.Errorf("%+v", all)
				}
			}
			return nil
		}
	}
	waittest.For(t, "usage of both hosts", measured("h1", "h2"))
	h1.stop(t)
	waittest.For(t, "usage without the only voter", measured("h2"))
}
