package control

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// setRoleVacantSince records in an app's status since when none of its copies has had the role that one of its ports routes
// to, such as a database's primary. The time before the first copy was ready does not count.
func setRoleVacantSince(st topology.AppStatus, obs state.Observations, reports HostReports) {
	ports := st.UnselectedPorts()
	if len(ports) == 0 {
		return
	}
	var unselected, ready time.Duration
	now := time.Now()
	for _, port := range ports {
		unselected = max(unselected, now.Sub(reports.LastSelected(st.App, port)))
	}
	for _, c := range st.Copies {
		for key, o := range obs.Hosts[c.Host].Copies {
			if key.App == st.App && obs.Hosts[c.Host].HasRecentReport() {
				ready = max(ready, o.ReadyFor)
			}
		}
	}
	st.Service.UnselectedSince = now.Add(-min(unselected, ready)).UTC().Truncate(time.Second)
}

// servedPorts returns the service ports that lead to a copy, by name, with the numbers on which the copy listens.
func servedPorts(c topology.CopyStatus, service *topology.ServiceStatus) map[string]int {
	if service == nil || len(service.Selected) == 0 {
		return c.Ports
	}
	ports := maps.Clone(c.Ports)
	for _, name := range service.Selected {
		if number, ok := c.Ports[cmp.Or(service.Of[name], name)]; ok && slices.Contains(c.Selected, name) {
			ports[name] = number
		} else {
			delete(ports, name)
		}
	}
	return ports
}
