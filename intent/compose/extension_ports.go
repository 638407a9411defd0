package compose

import (
	"cmp"
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/compose/model"
)

// readPortsAndChecks converts x-ganglion.port and x-ganglion.check. It applies both in one change, because a port with
// "of" and the check that selects it are valid only together.
func readPortsAndChecks(s *service) {
	ports, checks := s.source.Get(model.Extension, "port"), s.source.Get(model.Extension, "check")
	if ports.Empty() && checks.Empty() {
		return
	}

	declared, list, ok := maps.Clone(s.app.Ports), slices.Clone(s.app.Checks), true
	for _, n := range ports.All() {
		former := s.portNameForExtension(ports, n)
		port := declared[former]
		ok = decodeBlock(s.project, n, &port) && ok
		delete(declared, former)
		put(&declared, n.Key, port)
		if delete(s.portLines, former); s.app.Run.HostNetwork() && port.Static != 0 {
			s.portLines[n.Key] = n.Pos
		}
	}

	for _, n := range checks.All() {
		var check intent.Check
		ok = decodeBlock(s.project, &model.Node{Pos: n.Pos, Key: checks.Key, Entries: n.Entries}, &check) && ok
		check.Type = intent.CheckType(n.Get("type").String())
		list = append(list, check)
	}

	if ok {
		s.changeOrRefuse(cmp.Or(ports, checks), func(a *intent.App) { a.Ports, a.Checks = declared, list })
	}
}

// portNameForExtension returns the name of the existing port that the x-ganglion.port block n adds settings to. Among the ports from
// the Compose keys "ports" and "expose", that is the one with the block's name, or else the first with the block's port
// number. If there is none, it returns the block's name.
func (s *service) portNameForExtension(blocks, n *model.Node) string {
	if _, ok := s.app.Ports[n.Key]; !ok {
		for _, name := range slices.Sorted(maps.Keys(s.app.Ports)) {
			if s.app.Ports[name].Static == portNumber(n.Get("static").String()) && blocks.Get(name) == nil {
				return name
			}
		}
	}
	return n.Key
}
