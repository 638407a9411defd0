package failover

import (
	"cmp"
	"net"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/front/credentials"
)

// Worth picks, from the mesh's current host list, the hosts that a login should save for failover. Voters come first, then
// other live hosts, then the rest. If an address is incomplete, it is filled in from the previously saved hosts, or with the
// port of the host that answered.
func Worth(listed []api.Host, known []credentials.Host, via string) []credentials.Host {
	rank := func(h api.Host) int {
		switch {
		case h.Role == "leader", h.Role == "voter":
			return 0
		case h.Status == "alive":
			return 1
		}
		return 2
	}
	listed = slices.SortedFunc(slices.Values(listed), func(a, b api.Host) int { return cmp.Or(rank(a)-rank(b), cmp.Compare(a.Name, b.Name)) })

	_, port, _ := net.SplitHostPort(via)
	hosts := []credentials.Host{}
	for _, h := range listed {
		addr := h.MeshAddr
		if i := slices.IndexFunc(known, func(k credentials.Host) bool { return k.Name == h.Name }); addr == "" && i >= 0 && h.Addr == "" {
			addr = known[i].Addr // keep the stored address, because gossip forgets a host that is off
		} else if addr == "" { // a leader of an earlier release gives only the gossip address
			addr = net.JoinHostPort(h.Addr, port)
		}
		taken := slices.ContainsFunc(hosts, func(k credentials.Host) bool { return k.Addr == addr })
		if !h.Worker && !taken && credentials.CheckAddr(addr) == nil {
			hosts = append(hosts, credentials.Host{Name: h.Name, Addr: addr})
		}
		if len(hosts) == credentials.MaxHosts {
			break
		}
	}
	return hosts
}
