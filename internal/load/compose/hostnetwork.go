package compose

import (
	"cmp"
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// AcceptHostNetwork is the entry of Options.Accept by which the user agrees to Options.HostNetwork.
const AcceptHostNetwork = "host-network"

// noteOpenPorts notes that Options.HostNetwork opens all ports of the copies on their hosts. The user must accept this
// if a service would be on the host's network for the first time.
func (p *project) noteOpenPorts() {
	const text = "copies use the network of their hosts, so ports that the file does not publish are open there too"
	for _, s := range p.services {
		if s.app.Run.HostNetwork() && !s.wantsHostNetwork() && !s.hadHostNetwork() && !p.Dev {
			p.addFinding(finding{Note: Note{Pos: s.source.Pos}, key: AcceptHostNetwork}, text)
			return
		}
	}
	p.addFinding(finding{}, text)
}

func (s *service) wantsHostNetwork() bool {
	return s.source.Get("network_mode").String() == intent.NetworkHost
}

func (s *service) hadHostNetwork() bool { return s.deployed.Name != "" && s.deployed.Run.HostNetwork() }

func usesHostGateway(a intent.App) bool {
	return slices.Contains(slices.Collect(maps.Values(a.Run.ExtraHosts)), intent.HostGateway)
}

// deployedWithHostAccess reports whether the deployed app already uses the network of its host, or reaches its host at host-gateway.
func (s *service) deployedWithHostAccess() bool {
	return s.hadHostNetwork() || usesHostGateway(s.deployed)
}

// groupHostNetworkServices places services on one host if they rely on being on the same machine. Services with network_mode: host
// connect to each other at 127.0.0.1, and other services connect to those through host-gateway. An app that is already
// deployed separately is left alone, so that it does not have to move.
func (p *project) groupHostNetworkServices() {
	members := slices.DeleteFunc(slices.Clone(p.services), func(s *service) bool {
		return s.app.PerHost || s.hasNoCopies() || !usesHostGateway(s.app) && !s.wantsHostNetwork() || s.wantsHostNetwork() && s.app.Copies() > 1
	})
	if !slices.ContainsFunc(members, (*service).wantsHostNetwork) {
		return
	}

	anchor := choosePlacementAnchor(members)
	var deployedApps []intent.App
	for _, d := range p.Apps {
		deployedApps = append(deployedApps, d.Spec)
	}

	together, joined := groupOf(anchor.app.Name, deployedApps), []*service{anchor}
	for _, s := range members {
		if s == anchor || s.deployedWithHostAccess() && !slices.Contains(together, s.app.Name) || slices.ContainsFunc(joined, s.cannotShareHostWith) {
			continue
		}
		if joined = append(joined, s); !slices.Contains(s.app.Partners(), anchor.app.Name) && !slices.Contains(anchor.app.Partners(), s.app.Name) {
			s.updateAppOrReportKey(s.source.Pos, "network_mode", func(a *intent.App) { a.Place.With = append(slices.Clone(a.Place.With), anchor.app.Name) })
		}
	}

	for _, s := range joined {
		dedupeImagePortsInGroup(s, joined)
	}
}

// choosePlacementAnchor picks one of the services that must share a host. The others are then placed next to it, through
// place.with. The choice is stable from one apply to the next.
func choosePlacementAnchor(members []*service) *service {
	named := func(s *service) bool {
		return slices.ContainsFunc(members, func(o *service) bool { return slices.Contains(o.deployed.Place.With, s.app.Name) })
	}
	for _, fits := range []func(*service) bool{named, (*service).deployedWithHostAccess} {
		if i := slices.IndexFunc(members, fits); i >= 0 {
			return members[i]
		}
	}
	return members[0]
}

// groupOf returns the names of the apps that must share a host with the named app, including itself. It returns nil if that
// app is not in apps.
func groupOf(name string, apps []intent.App) []string {
	partners := map[string][]string{}
	for _, a := range apps {
		partners[a.Name] = a.Partners()
	}
	for _, group := range syntax.Groups(partners) {
		if slices.Contains(group, name) {
			return group
		}
	}
	return nil
}

// cannotShareHostWith reports whether two services cannot share a host, because of their placement rules or a common host port.
func (s *service) cannotShareHostWith(o *service) bool {
	x, y := s.app.Place, o.app.Place
	mine, others := slices.Concat(x.Require, spec.NamedHosts(x)), slices.Concat(y.Require, spec.NamedHosts(y))
	if len(mine) > 0 && len(others) > 0 && !slices.Equal(mine, others) || slices.Contains(x.Avoid, o.app.Name) || slices.Contains(y.Avoid, s.app.Name) {
		return true
	}
	return s.app.Run.HostNetwork() && o.app.Run.HostNetwork() &&
		slices.ContainsFunc(slices.Collect(maps.Values(s.app.Ports)), func(p intent.Port) bool { return portNameOf(o, p.Static) != "" })
}

// dedupeImagePortsInGroup prevents port conflicts between services that run the same image on one host's network. By default
// each would reserve the image's EXPOSE ports, so all but the likeliest server get NoExpose. A service keeps its ports if it
// declares ports or routes, or is already deployed with them. Next in line is one that runs the image's default command.
func dedupeImagePortsInGroup(s *service, members []*service) {
	rank := func(s *service) int {
		return slices.Index([]bool{len(s.app.Ports)+len(s.app.Routes) > 0, s.hadHostNetwork() && !s.deployed.Run.NoExpose, !s.hasOwnCommand(), true}, true)
	}
	twins := slices.DeleteFunc(slices.Clone(members), func(o *service) bool {
		sameBuild := o.source.Get("build") != nil && o.source.Get("build", "context").String() == s.source.Get("build", "context").String()
		return !o.app.Run.HostNetwork() || o.app.Run.Image != s.app.Run.Image && !sameBuild
	})
	if slices.Contains(twins, s) && rank(s) > 1 && s != slices.MinFunc(twins, func(x, y *service) int { return cmp.Compare(rank(x), rank(y)) }) {
		s.app.Run.NoExpose = true
	}
}
