package compose

import (
	"cmp"
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/load/compose/model"
)

// readPortsAndChecks converts x-ganglion.port and x-ganglion.check. Both are applied in one step, because they can depend on
// each other: a forwarding port (Port.Of) is valid only if a check refers to it.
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
		s.updateAppOrRecordError(cmp.Or(ports, checks), func(a *intent.App) { a.Ports, a.Checks = declared, list })
	}
}

// portNameForExtension finds the port that an x-ganglion.port entry configures, among those from the Compose keys "ports"
// and "expose". It matches by name first, then by port number. Without a match the entry declares a new port, and its own
// name is returned.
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
