package compose

import (
	"cmp"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/load/compose/model"
)

// addHostname records a name by which other containers reach a service.
func (p *project) addHostname(name string, s *service) {
	if s != nil && name != "" && name != "localhost" && !slices.Contains(p.servicesByHost[name], s) {
		p.servicesByHost[name] = append(p.servicesByHost[name], s)
	}
}

// readNetworkMode chooses the network of the app, and records the hostnames of the service.
func readNetworkMode(s *service) {
	p, n := s.project, s.source.Get("network_mode")
	p.addHostname(s.source.Get("container_name").String(), s)
	p.addHostname(s.source.Get("hostname").String(), s)
	for _, network := range s.source.Get("networks").All() {
		for _, alias := range itemTexts(network.Get("aliases")) {
			p.addHostname(alias, s)
		}
	}
	for _, link := range itemTexts(s.source.Get("links")) {
		name, alias, _ := strings.Cut(link, ":")
		p.addHostname(alias, p.serviceByName[name])
	}

	network := intent.NetworkOwn
	switch kind, name, _ := strings.Cut(n.String(), ":"); {
	case kind == intent.NetworkHost, p.HostNetwork && kind != intent.NetworkNone:
		network = intent.NetworkHost
	case kind == "", kind == "bridge", kind == "default":
	case kind == intent.NetworkNone:
		network = kind
	case p.findContainer(kind, name) != nil:
		network = intent.NetworkOfApp + p.findContainer(kind, name).app.Name
	default:
		s.reportDifference(n.Pos, n.Key, "network_mode %s cannot be honoured: write host, none, or service: with a service of the project", quote(n.Text))
	}
	s.updateAppOrReportKey(cmp.Or(n, s.source).Pos, "network_mode", func(a *intent.App) { a.Run.Network = network })
}

// findContainer returns the service that service:NAME or container:NAME refers to, or nil.
func (p *project) findContainer(kind, name string) *service {
	for _, s := range p.services {
		if kind == "service" && s.source.Key == name || kind == "container" && name != "" && s.source.Get("container_name").String() == name {
			return s
		}
	}
	return nil
}

func readHostname(s *service, n *model.Node) {
	if strings.Contains(n.Text, "{{") || s.app.Run.NetworkApp() != "" { // "{{" marks a Swarm template, which Compose does not expand either
		s.noteIgnored(n.Key)
	} else if n.Text != "" {
		s.updateAppOrReportKey(n.Pos, n.Key, func(a *intent.App) { a.Run.Hostname = n.Text })
	}
}

func readExtraHosts(s *service, list *model.Node) {
	for _, n := range list.Entries {
		addr := append(itemTexts(n), n.Text)[0]
		s.updateAppOrReportKey(n.Pos, list.Key, func(a *intent.App) { put(&a.Run.ExtraHosts, n.Key, addr) })
	}
}

// declareServiceNetworks declares the networks of a service, now that the names of all services are known.
func declareServiceNetworks(s *service) {
	if s.project.HostNetwork {
		avoidImagePortConflict(s)
		noteHostPortConflicts(s)
	}
	if !s.app.Run.OwnNetwork() {
		return
	}

	list := s.source.Get("networks").All()
	if len(list) == 0 {
		list = []*model.Node{{Pos: s.source.Pos, Key: intent.DefaultNetwork}}
	}
	networks := map[string]intent.Network{}
	for _, n := range list {
		name, network := readNetwork(s, n)
		networks[name] = network
	}

	if d, has := networks[intent.DefaultNetwork]; has && len(networks) == 1 && len(d.Aliases) == 0 && !d.Internal && !d.External {
		return
	}
	s.updateAppOrReportKey(list[0].Pos, "networks", func(a *intent.App) { a.Networks = networks })
}

// readNetwork converts a service's membership of one network. An external or explicitly named network becomes
// mesh-wide, as it would be engine-wide under Docker.
func readNetwork(s *service, n *model.Node) (name string, network intent.Network) {
	p, declared := s.project, s.project.model.Root.Get("networks", n.Key)
	name, network.Internal = n.Key, declared.Get("internal").True()
	if given := declared.Get("name").String(); declared.Get("external").True() || given != "" && given != p.model.Name+"_"+n.Key {
		name, network.External = cmp.Or(given, name), true
	}

	if driver := declared.Get("driver"); !slices.Contains([]string{"", "default", "bridge", "overlay"}, driver.String()) {
		s.reportDifference(driver.Pos, "networks.driver", "network driver %s cannot be honoured: write network_mode: host for a place in the LAN", quote(driver.Text))
	}
	for _, key := range []string{"ipam", "driver_opts", "enable_ipv6"} {
		if !declared.Get(key).Empty() {
			s.noteIgnored("networks." + key)
		}
	}
	s.readKeys(n, "networks.", composeKeyHandlers{"aliases": nil, "ipv4_address": readFixedAddress, "ipv6_address": readFixedAddress})

	aliases := append(itemTexts(n.Get("aliases")), s.source.Get("container_name").String(), s.containerName(), s.app.Run.Hostname)
	for _, other := range p.services {
		for _, link := range itemTexts(other.source.Get("links")) {
			if target, alias, _ := strings.Cut(link, ":"); target == s.source.Key {
				aliases = append(aliases, alias)
			}
		}
	}
	slices.Sort(aliases)
	network.Aliases = slices.DeleteFunc(slices.Compact(aliases), func(alias string) bool {
		return alias == "" || alias == s.source.Key || alias == s.app.Name
	})
	return name, network
}

// readFixedAddress warns that a static IP address is ignored, because the mesh assigns addresses itself. If the address also
// appears elsewhere in the project, something probably relies on it, so the user must confirm with --accept.
func readFixedAddress(s *service, n *model.Node) {
	var uses func(*model.Node) bool
	uses = func(other *model.Node) bool {
		return other != n && strings.Contains(other.Text, n.Text) || slices.ContainsFunc(other.All(), uses)
	}
	if uses(s.project.model.Root.Get("services")) {
		s.reportDifference(n.Pos, "networks."+n.Key,
			"the address %s cannot be honoured, and the project uses it: the mesh assigns addresses, so write the name %s there", quote(n.Text), quote(s.source.Key))
	} else {
		s.note(n.Pos, "the address %s is left out: the mesh assigns addresses. Other services reach this one as %s", quote(n.Text), quote(s.source.Key))
	}
}
