package server

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

const (
	usageTimeout = 2 * time.Second // time limit for collecting the answers of all hosts
	usageAtOnce  = 32              // maximum number of hosts that are asked at the same time
)

// usageAPI answers with the CPU time and the memory of copies, and the traffic of the ingress. It
// needs no leader.
type usageAPI struct {
	self        *mesh.Self
	pool        *gossip.Pool
	connections *mesh.HostConnections
	copies      Copies
	usage       ResourceUsageMeter
	traffic     func(context.Context) ([]api.Traffic, error)
}

func (ua *usageAPI) localUsage(ctx context.Context) api.HostUsage {
	traffic, _ := ua.traffic(ctx) // an ingress that does not answer is reported in the status instead
	return api.HostUsage{Host: ua.self.Name, Copies: ua.usage.Measure(ua.copies.Reports()), Traffic: traffic}
}

// getLocalUsage measures the copies of this host.
func (ua *usageAPI) getLocalUsage(r *http.Request, _ []byte) (any, error) {
	return visibleUsage(r, ua.localUsage(r.Context())), nil
}

// getUsage collects the usage of copies from every host that gossip sees alive.
func (ua *usageAPI) getUsage(w http.ResponseWriter, r *http.Request) {
	others := slices.DeleteFunc(slices.Clone(ua.pool.Members()), func(m gossip.Member) bool {
		return m.Status != gossip.StatusAlive || m.Name == ua.self.Name
	})
	all, missing := gatherUsage(r.Context(), others, func(ctx context.Context, m gossip.Member) (u api.HostUsage, err error) {
		err = ua.connections.ClientForMember(m).Get(ctx, "/v1/local/usage", nil, &u)
		return u, err
	})

	for _, host := range missing {
		w.Header().Add(wire.HeaderMissing, host)
	}
	all = append(all, ua.localUsage(r.Context()))
	for i, u := range all {
		all[i] = visibleUsage(r, u)
	}
	slices.SortFunc(all, func(a, b api.HostUsage) int { return strings.Compare(a.Host, b.Host) })
	wire.WriteJSON(w, http.StatusOK, all)
}

// gatherUsage returns the answers of the hosts, and the names of those that gave none in time.
func gatherUsage(
	ctx context.Context, hosts []gossip.Member, ask func(context.Context, gossip.Member) (api.HostUsage, error),
) (all []api.HostUsage, missing []string) {
	ctx, cancel := context.WithTimeout(ctx, usageTimeout)
	defer cancel()

	answers := callEachHost(ctx, hosts, usageAtOnce, ask)
	for i, m := range hosts {
		if answers[i].Host == m.Name { // another host may have taken over the address
			all = append(all, answers[i])
		} else {
			missing = append(missing, m.Name)
		}
	}
	return all, missing
}

// callEachHost calls ask for each host, atOnce of them at a time. The answer of a host whose call fails is the zero value.
func callEachHost[T any](ctx context.Context, hosts []gossip.Member, atOnce int, ask func(context.Context, gossip.Member) (T, error)) []T {
	answers := make([]T, len(hosts))
	slots := make(chan struct{}, atOnce)
	var asking sync.WaitGroup
	for i, m := range hosts {
		slots <- struct{}{}
		asking.Go(func() {
			defer func() { <-slots }()
			if answer, err := ask(ctx, m); err == nil {
				answers[i] = answer
			}
		})
	}
	asking.Wait()
	return answers
}
