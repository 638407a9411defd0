package names

import (
	"maps"
	"net/netip"
	"slices"
)

// DropSilent resolves conflicts over ports whose serving copy is chosen by a check, such as a database's primary. If a copy
// on a reporting host is selected for such a port, DropSilent removes the port from the copies on silent hosts, which cannot
// report that they were deselected. It modifies t, which must come straight from Build. It reports whether several copies
// claim one port, in which case the result can change when a host falls silent.
func (t Table) DropSilent(silent func(host string) bool) (contested bool) {
	for _, a := range t.Apps {
		for _, p := range a.Ports {
			if p.Selected {
				contested = dropPortOnSilentHosts(a.Copies, p.Name, silent) || contested
			}
		}
	}
	return contested
}

func dropPortOnSilentHosts(copies []Copy, port string, silent func(host string) bool) (contested bool) {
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
				c.Ports = maps.Clone(c.Ports) // clone the map before changing it, because the host's report shares it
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
