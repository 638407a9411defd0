package control

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/gossip"
)

func TestUsageListsHostsThatDidNotRespond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hosts := []gossip.Member{{Name: "hangs"}, {Name: "moved"}, {Name: "older"}, {Name: "well"}}
		began := time.Now()
		all, missing := gatherUsage(t.Context(), hosts, func(ctx context.Context, m gossip.Member) (api.HostUsage, error) {
			switch m.Name {
			case "hangs":
				<-ctx.Done()
				return api.HostUsage{}, ctx.Err()
			case "older":
				return api.HostUsage{}, api.Errorf(api.CodeNotFound, "no such route")
			}
			return api.HostUsage{Host: "well"}, nil
		})
		if len(all) != 1 || !slices.Equal(missing, []string{"hangs", "moved", "older"}) || time.Since(began) != usageTimeout {
			t.Errorf("answers %v, missing %v, after %s", all, missing, time.Since(began))
		}
	})
}
