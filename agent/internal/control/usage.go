package control

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/gossip"
)

const (
	usageTimeout = 2 * time.Second // time limit for collecting the answers of all hosts
	usageAtOnce  = 32              // maximum number of hosts that are asked at the same time
)

func (ctl *Control) localUsage(ctx context.Context) api.HostUsage {
	traffic, _ := ctl.cfg.Traffic(ctx) // an ingress that does not answer is reported in the status instead
	return api.HostUsage{Host: ctl.self.Name, Copies: ctl.cfg.Usage.Measure(ctl.cfg.Copies.Reports()), Traffic: traffic}
}

// getLocalUsage measures the copies of this host.
func (ctl *Control) getLocalUsage(ctx context.Context, tx *transaction, _ None) (api.HostUsage, error) {
	return tx.caller.VisibleUsage(ctl.localUsage(ctx)), nil
}

// Usage is the usage of the copies on all hosts.
type Usage struct {
	Hosts   []api.HostUsage
	Missing []string // the hosts that gave no answer in time
}

// getUsage collects the usage of copies from every host that gossip sees alive.
func (ctl *Control) getUsage(ctx context.Context, tx *transaction, _ None) (Usage, error) {
	others := slices.DeleteFunc(aliveMembers(ctl.pool.Members()), func(m gossip.Member) bool { return m.Name == ctl.self.Name })
	all, missing := gatherUsage(ctx, others, func(ctx context.Context, m gossip.Member) (u api.HostUsage, err error) {
		err = ctl.connections.ClientForMember(m).Get(ctx, "/v1/local/usage", nil, &u)
		return u, err
	})

	all = append(all, ctl.localUsage(ctx))
	for i, u := range all {
		all[i] = tx.caller.VisibleUsage(u)
	}
	slices.SortFunc(all, func(a, b api.HostUsage) int { return strings.Compare(a.Host, b.Host) })
	return Usage{Hosts: all, Missing: missing}, nil
}

// gatherUsage returns the answers of the hosts, and the names of those that gave none in time.
func gatherUsage(
	ctx context.Context, hosts []gossip.Member, ask func(context.Context, gossip.Member) (api.HostUsage, error),
) (all []api.HostUsage, missing []string) {
	ctx, cancel := context.WithTimeout(ctx, usageTimeout)
	defer cancel()

	answers := callEachHost(ctx, hosts, usageAtOnce, ask)
	for _, m := range hosts {
		if answers[m.Name].Host == m.Name { // another host may have taken over the address
			all = append(all, answers[m.Name])
		} else {
			missing = append(missing, m.Name)
		}
	}
	return all, missing
}
