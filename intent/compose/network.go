package compose

import (
	"cmp"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/compose/model"
)

// addHost records a name by which other containers reach a service.
func (p *project) addHost(name string, s *service) {
	if s != nil && name != "" && name != "localhost" && !slices.Contains(p.hosts[name], s) {
		p.hosts[name] = append(p.hosts[name], s)
	}
}

// readNetworkMode chooses the network of the app, and records the names of the service.
func readNetworkMode(s *service) {
	p, n := s.project, s.source.Get("network_mode")
	p.addHost(s.source.Get("container_name").String(), s)
	p.addHost(s.source.Get("hostname").String(), s)
	for _, network := range s.source.Get("networks").All() {
		for _, alias := range texts(network.Get("aliases")) {
			p.addHost(alias, s)
		}
	}
	for _, link := range texts(s.source.Get("links")) {
		name, alias, _ := strings.Cut(link, ":")
		p.addHost(alias, p.named[name])
	}
	network := intent.NetworkOwn
	switch kind, name, _ := strings.Cut(n.String(), ":"); {
	case kind == intent.NetworkHost, p.HostNetwork && kind != intent.NetworkNone, p.Earlier:
		return
	case kind == "", kind == "bridge", kind == "default":
	case kind == intent.NetworkNone:
		network = kind
	case p.container(kind, name) != nil:
		network = intent.NetworkOfApp + p.container(kind, name).app.Name
	default:
		s.differ(n.Pos, n.Key, "network_mode %s cannot be honoured: write host, none, or service: with a service of the project", quote(n.Text))
	}
	s.try(cmp.Or(n, s.source).Pos, "network_mode", func(a *intent.App) { a.Run.Network = network })
}

// container returns the service that service:NAME or container:NAME refers to, or nil.
func (p *project) container(kind, name string) *service {
	for _, s := range p.services {
		if kind == "service" && s.source.Key == name || kind == "container" && name != "" && s.source.Get("container_name").String() == name {
			return s
		}
	}
	return nil
}

func readHostname(s *service, n *model.Node) {
	if strings.Contains(n.Text, "{{") || s.app.Run.NetworkApp() != "" { // Compose does not fill in the templates of Swarm
		s.ignore(n.Key)
	} else if n.Text != "" {
		s.try(n.Pos, n.Key, func(a *intent.App) { a.Run.Hostname = n.Text })
	}
}

func readExtraHosts(s *service, list *model.Node) {
	for _, n := range list.Entries {
		addr := append(texts(n), n.Text)[0]
		s.try(n.Pos, list.Key, func(a *intent.App) { put(&a.Run.ExtraHosts, n.Key, addr) })
	}
}

// finishNetwork declares the networks of a service, now that the names of all services are known.
func finishNetwork(s *service) {
	if s.project.HostNetwork {
		avoidImagePorts(s)
		noteSharedPorts(s)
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
	s.try(list[0].Pos, "networks", func(a *intent.App) { a.Networks = networks })
}

// readNetwork converts the membership of a network. A network with a name of its own belongs to
// the mesh, as it would belong to the engine.
func readNetwork(s *service, n *model.Node) (name string, network intent.Network) {
	p, declared := s.project, s.project.model.Root.Get("networks", n.Key)
	name, network.Internal = n.Key, declared.Get("internal").True()
	if given := declared.Get("name").String(); declared.Get("external").True() || given != "" && given != p.model.Name+"_"+n.Key {
		name, network.External = cmp.Or(given, name), true
	}
	if driver := declared.Get("driver"); !slices.Contains([]string{"", "default", "bridge", "overlay"}, driver.String()) {
		s.differ(driver.Pos, "networks.driver", "network driver %s cannot be honoured: write network_mode: host for a place in the LAN", quote(driver.Text))
	}
	for _, key := range []string{"ipam", "driver_opts", "enable_ipv6"} {
		if !declared.Get(key).Empty() {
			s.ignore("networks." + key)
		}
	}
	s.read(n, "networks.", readers{"aliases": nil, "ipv4_address": readFixedAddress, "ipv6_address": readFixedAddress})
	aliases := append(texts(n.Get("aliases")), s.source.Get("container_name").String(), s.containerName(), s.app.Run.Hostname)
	for _, other := range p.services {
		for _, link := range texts(other.source.Get("links")) {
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

// readFixedAddress reports an address that the mesh does not assign. It matters if the project uses it.
func readFixedAddress(s *service, n *model.Node) {
	var uses func(*model.Node) bool
	uses = func(other *model.Node) bool {
		return other != n && strings.Contains(other.Text, n.Text) || slices.ContainsFunc(other.All(), uses)
	}
	if uses(s.project.model.Root.Get("services")) {
		s.differ(n.Pos, "networks."+n.Key, "the address %s cannot be honoured, and the project uses it: the mesh assigns addresses, so write the name %s there", quote(n.Text), quote(s.source.Key))
	} else {
		s.note(n.Pos, "the address %s is left out: the mesh assigns addresses. Other services reach this one as %s", quote(n.Text), quote(s.source.Key))
	}
}
