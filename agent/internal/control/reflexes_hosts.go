package control

import (
	"context"
	"net/url"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/agent/internal/rights"
	"github.com/ganglion-mesh/ganglion/gossip"
)

// listReflexesOfHosts collects the state of the rules from every host that gossip sees alive. A name selects a single rule.
// It needs no leader.
func (ctl *Control) listReflexesOfHosts(ctx context.Context, tx *transaction, name string) (api.ReflexesOfHosts, error) {
	ctx, cancel := context.WithTimeout(ctx, usageTimeout)
	defer cancel()
	members := slices.SortedFunc(slices.Values(aliveMembers(ctl.pool.Members())), func(a, b gossip.Member) int { return strings.Compare(a.Name, b.Name) })
	answers := callEachHost(ctx, members, usageAtOnce, func(ctx context.Context, m gossip.Member) (list []api.LocalReflex, err error) {
		if m.Name == ctl.self.Name {
			list, err = ctl.cfg.Reflexes.Explain(ctx, name)
		} else {
			err = ctl.connections.ClientForMember(m).Get(ctx, "/v1/local/reflexes", url.Values{"name": {name}}, &list)
		}
		if api.CodeOf(err) == api.CodeNotFound { // a host has the rules of an app only while it has a copy
			return nil, nil
		}
		return list, err
	})

	out := api.ReflexesOfHosts{Hosts: []api.HostReflexes{}}
	for _, m := range members {
		list, answered := answers[m.Name]
		if !answered {
			out.Missing = append(out.Missing, m.Name)
			continue
		}
		list = rights.Visible(tx.caller, list, func(x api.LocalReflex) string { return x.App })
		out.Hosts = append(out.Hosts, api.HostReflexes{Host: m.Name, Reflexes: append([]api.LocalReflex{}, list...)})
	}
	return out, nil
}
