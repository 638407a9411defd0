package overview

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// unreachable reports why users cannot reach apps that may be well.
func unreachable(in Input) []Trouble { return append(noIngress(in), AddressTroubles(in.Mesh)...) }

// noIngress reports a mesh with routes in which no ingress is ready. The notes of the hosts have
// the remedies.
func noIngress(in Input) []Trouble {
	hosts := slices.DeleteFunc(slices.Clone(in.Hosts), func(h api.Host) bool { return h.Ingress == nil })
	routed := slices.ContainsFunc(in.Apps, func(st topology.AppStatus) bool { return len(st.Routes) > 0 })
	if len(hosts) == 0 && len(in.Hosts) > 0 && routed {
		return []Trouble{{
			Level: Critical, Text: "No route answers: no host is to run the ingress.",
			Advice: "Name a host of the mesh in hosts of the ingress block:", Command: command("show", topology.IngressKey), key: ingressKey,
		}}
	}
	if len(hosts) == 0 || slices.ContainsFunc(hosts, func(h api.Host) bool { return h.Ingress.Ready || h.Ingress.Why == api.IngressStarts }) {
		return nil
	}
	why := hosts[0].Ingress.Why
	return []Trouble{{
		Level: Critical, Text: "No route answers: no host's ingress is ready.",
		Why:    sentence(hostsNamed(hostsWith(hosts, func(h api.Host) bool { return h.Ingress.Why == why })) + ": " + why),
		Advice: "The hosts:", Command: command("hosts"), key: ingressKey,
	}}
}
