package names

import (
	"maps"
	"net/netip"
	"slices"
)

// DropSilent removes each selected port (one whose copies are chosen by a check) from the copies on silent hosts, if a copy
// on a reporting host has it too. A silent host cannot report that its copy has been deselected. DropSilent modifies t,
// which must come straight from Build. It reports whether several copies claim one port, so that a later silence could
// change the result.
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

// Keeps reports whether an open connection through port p to the copy at address to may continue. It must end only if p has
// a select check and that copy is no longer selected.
func (p Port) Keeps(to netip.AddrPort) bool {
	is := func(b Backend) bool { return b.Addr == to }
	return !p.Selected || slices.ContainsFunc(p.Backends, is) || slices.ContainsFunc(p.Down, is)
}
