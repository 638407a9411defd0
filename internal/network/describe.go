package network

import (
	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
)

// describeView sets the fields of an answer that come from the host's view of the names table.
func describeView(out *api.Services, v names.View) {
	out.Range, out.Foreign, out.Self = v.Range, v.Foreign, api.Subnet(v.Self)
	if out.Services = convertEach(v.Services, describeService); out.Services == nil {
		out.Services = []api.Service{}
	}
	if n := v.Network; n != nil {
		out.Network = &api.CopyNetwork{Range: n.Range, Link: n.Link, Port: n.Port, MTU: n.MTU, Hosts: map[string]api.Subnet{}, Generation: n.Generation}
		for host, peer := range n.Hosts {
			out.Network.Hosts[host] = api.Subnet(peer)
		}
	}
}

func describeService(s names.Service) api.Service {
	backend := func(b names.Backend) api.Backend { return api.Backend(b) }
	return api.Service{
		App: s.App, Addr: s.Addr, Set: s.Set, Internal: s.Internal, Unready: s.Unready, Others: convertEach(s.Others, backend),
		Networks: convertEach(s.Networks, func(id names.NetworkID) api.NetworkID { return api.NetworkID(id) }),
		Ports: convertEach(s.Ports, func(p names.Port) api.ServicePort {
			return api.ServicePort{ServicePort: p.ServicePort, Backends: convertEach(p.Backends, backend), Unreachable: p.Unreachable, Busy: p.Busy}
		}),
	}
}

// convertEach keeps a nil list nil, and an empty list empty, because their JSON differs.
func convertEach[From, To any](list []From, convert func(From) To) []To {
	if list == nil {
		return nil
	}
	out := make([]To, len(list))
	for i, item := range list {
		out[i] = convert(item)
	}
	return out
}
