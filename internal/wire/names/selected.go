package names

import (
	"maps"
	"net/netip"
	"slices"
)

// DropStaleRoleClaims keeps traffic away from a former primary after a failover. Some ports route only to the copy that has a role,
// such as a database's primary. A host that has stopped reporting cannot say that its copy lost the role, so its claim is
// dropped once a copy on a healthy host claims the role too. The result is true if any port has several claims; the caller
// should then check again later. The table is modified in place, so it must be fresh from Build.
func (t Table) DropStaleRoleClaims(stoppedReporting func(host string) bool) (multipleClaims bool) {
	for _, a := range t.Apps {
		for _, p := range a.Ports {
			if p.Selected {
				multipleClaims = dropStaleClaimsOnPort(a.Copies, p.Name, stoppedReporting) || multipleClaims
			}
		}
	}
	return multipleClaims
}

func dropStaleClaimsOnPort(copies []Copy, port string, stoppedReporting func(host string) bool) (multipleClaims bool) {
	var selected []*Copy
	for i := range copies {
		if copies[i].Ports[port] != 0 {
			selected = append(selected, &copies[i])
		}
	}
	if len(selected) < 2 {
		return false
	}

	if slices.ContainsFunc(selected, func(c *Copy) bool { return !stoppedReporting(c.Host) }) {
		for _, c := range selected {
			if stoppedReporting(c.Host) {
				c.Ports = maps.Clone(c.Ports) // clone the map before changing it, because the host's report shares it
				delete(c.Ports, port)
			}
		}
	}
	return true
}

// KeepsConnectionTo reports whether an open connection to a backend may stay open. It may, unless this port routes by role, such as to a
// database's primary, and the backend has lost that role.
func (p Port) KeepsConnectionTo(backend netip.AddrPort) bool {
	matches := func(b Backend) bool { return b.Addr == backend }
	return !p.Selected || slices.ContainsFunc(p.Backends, matches) || slices.ContainsFunc(p.Down, matches)
}
