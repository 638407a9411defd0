package control

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/gossip"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/workload/netns"
)

// agentPort is a port that ganglion uses on a host.
type agentPort struct {
	description string
	port        intent.Port // the port's address is in port.Publish
}

// checkPortAndAddressConflicts rejects declarations that conflict with the mesh's own networking. An app must not publish a port that
// ganglion itself uses on any host; those ports are taken from gossip. The ingress must not be given an IP address that is
// already in use.
func checkPortAndAddressConflicts(state *state.State, members func() []gossip.Member, intents intent.Intents) error {
	var used []agentPort
	for _, app := range intents.Apps {
		ports := app.EffectivePorts()
		for _, name := range slices.Sorted(maps.Keys(ports)) {
			p := ports[name]
			if p.Publish == "" {
				continue
			}
			if used == nil {
				used = agentPorts(state, members())
			}
			if i := slices.IndexFunc(used, func(u agentPort) bool { return p.PublishedWith(u.port) }); i >= 0 {
				at := string(p.Publish)
				if p.Count > 1 {
					at = fmt.Sprintf("%d, in %s,", used[i].port.Published().Port(), p.PublishedText())
				}
				return api.Invalidf("app.%s.ports.%s.publish: %s is ganglion's %s; publish another port", app.Name, name, at, used[i].description)
			}
		}
	}
	return checkIngressAddress(state, members, intents)
}

// agentPorts lists the ports that ganglion itself uses, without duplicates. Each description names the first host found to
// use the port.
func agentPorts(state *state.State, members []gossip.Member) (list []agentPort) {
	seen := map[intent.Port]bool{}
	add := func(what, at, protocol string) {
		if ap, err := netip.ParseAddrPort(at); err == nil && !ap.Addr().Is4() {
			at = strconv.Itoa(int(ap.Port())) // drop the IPv6 address, because a listener on [::] occupies the IPv4 port too
		}
		if p := (intent.Port{Publish: intent.HostPort(at), Protocol: protocol}); !seen[p] {
			seen[p], list = true, append(list, agentPort{what, p})
		}
	}

	add("DNS port for copies", strconv.Itoa(netns.DNSPort), intent.ProtocolBoth)
	add("link_port", strconv.Itoa(state.Network().Port), intent.ProtocolUDP)
	for _, m := range members {
		if _, ok := state.Host(m.Name); !ok {
			continue
		}
		meshAt, _ := netip.ParseAddrPort(m.Tags[mesh.TagMesh])
		add("gossip port on "+m.Name, strconv.Itoa(m.Port), intent.ProtocolBoth)
		add("mesh port on "+m.Name, strconv.Itoa(int(meshAt.Port())), intent.ProtocolTCP)
		add("NATS port on "+m.Name, m.Tags[mesh.TagNATS], intent.ProtocolTCP)
		add("NATS cluster port on "+m.Name, m.Tags[mesh.TagCluster], intent.ProtocolTCP)
		add("port for metrics on "+m.Name, m.Tags[mesh.TagHTTP], intent.ProtocolTCP)
	}
	return list
}
