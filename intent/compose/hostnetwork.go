package compose

import (
	"cmp"
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
)

// AcceptHostNetwork in Options.Accept agrees to Options.HostNetwork.
const AcceptHostNetwork = "host-network"

// noteOpenPorts reports the effect of Options.HostNetwork. It needs consent if it opens the ports of
// a service that are not open yet.
func (p *project) noteOpenPorts() {
	const text = "copies use the network of their hosts, so ports that the file does not publish are open there too"
	for _, s := range p.services {
		if s.app.Run.HostNetwork() && !s.wantsHostNetwork() && !s.hadHostNetwork() && !p.Dev && !p.Earlier {
			p.add(finding{Note: Note{Pos: s.source.Pos}, key: AcceptHostNetwork}, text)
			return
		}
	}
	p.add(finding{}, text)
}

func (s *service) wantsHostNetwork() bool {
	return s.source.Get("network_mode").String() == intent.NetworkHost
}

func (s *service) hadHostNetwork() bool { return s.present.Name != "" && s.present.Run.HostNetwork() }

func callsHost(a intent.App) bool {
	return slices.Contains(slices.Collect(maps.Values(a.Run.ExtraHosts)), intent.HostGateway)
}

// metBefore reports whether the app of the mesh already uses the network of its host, or calls it.
func (s *service) metBefore() bool { return s.hadHostNetwork() || callsHost(s.present) }

// joinOnHostNetwork makes a group of the services with network_mode: host, which reach each other at
// 127.0.0.1, and of those that reach them at host-gateway. Apps that run apart stay apart, because a
// group would move them.
func (p *project) joinOnHostNetwork() {
	members := slices.DeleteFunc(slices.Clone(p.services), func(s *service) bool {
		return s.app.PerHost || s.idle() || !callsHost(s.app) && !s.wantsHostNetwork() || s.wantsHostNetwork() && s.app.Copies() > 1
	})
	if p.Earlier || !slices.ContainsFunc(members, (*service).wantsHostNetwork) {
		return
	}
	first := anchorOf(members)
	var before []intent.App
	for _, d := range p.Apps {
		before = append(before, d.Spec)
	}
	together, joined := groupOf(first.app.Name, before), []*service{first}
	for _, s := range members {
		if s == first || s.metBefore() && !slices.Contains(together, s.app.Name) || slices.ContainsFunc(joined, s.clashes) {
			continue
		}
		if joined = append(joined, s); !slices.Contains(s.app.Partners(), first.app.Name) && !slices.Contains(first.app.Partners(), s.app.Name) {
			s.try(s.source.Pos, "network_mode", func(a *intent.App) { a.Place.With = append(slices.Clone(a.Place.With), first.app.Name) })
		}
	}
	for _, s := range joined {
		leaveImagePorts(s, joined)
	}
}

// anchorOf returns the member that the others name in place.with. The choice lasts.
func anchorOf(members []*service) *service {
	named := func(s *service) bool {
		return slices.ContainsFunc(members, func(o *service) bool { return slices.Contains(o.present.Place.With, s.app.Name) })
	}
	for _, fits := range []func(*service) bool{named, (*service).metBefore} {
		if i := slices.IndexFunc(members, fits); i >= 0 {
			return members[i]
		}
	}
	return members[0]
}

// groupOf returns the group that an app has among apps, or nil.
func groupOf(name string, apps []intent.App) []string {
	partners := map[string][]string{}
	for _, a := range apps {
		partners[a.Name] = a.Partners()
	}
	for _, group := range intent.Groups(partners) {
		if slices.Contains(group, name) {
			return group
		}
	}
	return nil
}

// clashes reports whether the file keeps two services apart, by their places or by a port of the host.
func (s *service) clashes(o *service) bool {
	x, y := s.app.Place, o.app.Place
	mine, others := slices.Concat(x.Require, x.NamedHosts()), slices.Concat(y.Require, y.NamedHosts())
	if len(mine) > 0 && len(others) > 0 && !slices.Equal(mine, others) || slices.Contains(x.Avoid, o.app.Name) || slices.Contains(y.Avoid, s.app.Name) {
		return true
	}
	return s.app.Run.HostNetwork() && o.app.Run.HostNetwork() &&
		slices.ContainsFunc(slices.Collect(maps.Values(s.app.Ports)), func(p intent.Port) bool { return portNamed(o, p.Static) != "" })
}

// leaveImagePorts leaves the ports that an image exposes to one of the members that run it. Otherwise
// no host would take the group. That member has ports or routes, or else the command of the image.
func leaveImagePorts(s *service, members []*service) {
	rank := func(s *service) int {
		return slices.Index([]bool{len(s.app.Ports)+len(s.app.Routes) > 0, s.hadHostNetwork() && !s.present.Run.NoExpose, !s.ownCommand(), true}, true)
	}
	twins := slices.DeleteFunc(slices.Clone(members), func(o *service) bool {
		sameBuild := o.source.Get("build") != nil && o.source.Get("build", "context").String() == s.source.Get("build", "context").String()
		return !o.app.Run.HostNetwork() || o.app.Run.Image != s.app.Run.Image && !sameBuild
	})
	if slices.Contains(twins, s) && rank(s) > 1 && s != slices.MinFunc(twins, func(x, y *service) int { return cmp.Compare(rank(x), rank(y)) }) {
		s.app.Run.NoExpose = true
	}
}
