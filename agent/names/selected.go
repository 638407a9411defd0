package names

import (
	"maps"
	"net/netip"
	"slices"
)

// DropSilent takes each selected port from the copies on silent hosts, if a copy on another host has
// it: a silent host cannot report that its copy has lost the role. DropSilent modifies t, which must
// come straight from Build. It reports whether a later silence could change the result.
func (t Table) DropSilent(silent func(host string) bool) (contested bool) {
	for _, a := range t.Apps {
		for _, p := range a.Ports {
			if p.Selected {
				contested = dropSilent(a.Copies, p.Name, silent) || contested
			}
		}
	}
	return contested
}

func dropSilent(copies []Copy, port string, silent func(host string) bool) (contested bool) {
	var selected []*Copy
	for i := range copies {
		if copies[i].Ports[port] != 0 {
			selected = append(selected, &copies[i])
		}
	}
	if len(selected) < 2 {
		return false
	}
	if slices.ContainsFunc(selected, func(c *Copy) bool { return !silent(c.Host) }) {
		for _, c := range selected {
			if silent(c.Host) {
				c.Ports = maps.Clone(c.Ports) // the report shares the map
				delete(c.Ports, port)
			}
		}
	}
	return true
}

// Keeps reports whether an open connection through p to a copy may go on.
func (p Port) Keeps(to netip.AddrPort) bool {
	is := func(b Backend) bool { return b.Addr == to }
	return !p.Selected || slices.ContainsFunc(p.Backends, is) || slices.ContainsFunc(p.Down, is)
}
