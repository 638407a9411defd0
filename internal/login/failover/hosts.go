package failover

import (
	"cmp"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/login"
)

// SelectFailoverHosts picks, from the mesh's current host list, the hosts that a login should save for failover. Voters come first, then
// other live hosts, then the rest. A host without an address keeps its saved one.
func SelectFailoverHosts(current []api.Host, saved []login.Host) []login.Host {
	rank := func(h api.Host) int {
		switch {
		case h.Role == "leader", h.Role == "voter":
			return 0
		case h.Status == "alive":
			return 1
		}
		return 2
	}
	current = slices.SortedFunc(slices.Values(current), func(a, b api.Host) int { return cmp.Or(rank(a)-rank(b), cmp.Compare(a.Name, b.Name)) })

	hosts := []login.Host{}
	for _, h := range current {
		addr := h.MeshAddr
		if i := slices.IndexFunc(saved, func(k login.Host) bool { return k.Name == h.Name }); addr == "" && i >= 0 {
			addr = saved[i].Addr // keep the stored address, because gossip forgets a host that is off
		}
		taken := slices.ContainsFunc(hosts, func(k login.Host) bool { return k.Addr == addr })
		if !h.Worker && !taken && login.CheckAddr(addr) == nil {
			hosts = append(hosts, login.Host{Name: h.Name, Addr: addr})
		}
		if len(hosts) == login.MaxHosts {
			break
		}
	}
	return hosts
}
