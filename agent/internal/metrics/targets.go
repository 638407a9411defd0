package metrics

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"strconv"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
)

// agentJob is the Prometheus job label of agents. The job label of an app is agentJob/APP.
const agentJob = "ganglion"

// Agent is a host that serves metrics.
type Agent struct {
	Name string
	Addr netip.Addr     // the host's advertised address
	HTTP netip.AddrPort // the address to which its HTTP port is bound
}

// Targets builds the Prometheus service discovery list for a mesh. The list has the agents, and every port of a ready copy
// for which the app declares a metrics path. It is never nil.
func Targets(mesh, localHost string, agents []Agent, table names.Table) []api.TargetGroup {
	list := []api.TargetGroup{}
	prometheusHost := "" // this host's name if it serves the list on loopback, which means Prometheus is local
	for _, a := range agents {
		at := a.HTTP
		switch {
		case at.Addr().IsUnspecified():
			at = netip.AddrPortFrom(a.Addr, at.Port())
		case !at.Addr().IsLoopback():
		case a.Name == localHost:
			prometheusHost = localHost
		case !a.Addr.IsLoopback():
			continue // another host's loopback address would lead Prometheus to its own machine
		}
		list = append(list, api.TargetGroup{
			Targets: []string{at.String()}, Labels: map[string]string{"job": agentJob, "mesh": mesh, "host": a.Name},
		})
	}

	for _, name := range slices.Sorted(maps.Keys(table.Apps)) {
		app := table.Apps[name]
		for _, port := range slices.Sorted(maps.Keys(app.Scrape)) {
			for _, c := range app.Copies {
				if at, ok := copyAddr(c, port, prometheusHost); ok {
					list = append(list, api.TargetGroup{Targets: []string{at.String()}, Labels: map[string]string{
						"job": agentJob + "/" + name, "mesh": mesh, "host": c.Host, "app": name, "copy": strconv.Itoa(c.N),
						"__metrics_path__": app.Scrape[port],
					}})
				}
			}
		}
	}
	return list
}

// copyAddr returns the address at which Prometheus scrapes a port of a ready copy. That is the copy's own IP address, or
// else its host's. The loopback address is used only if the port listens nowhere else and the copy shares the network of the
// host that runs Prometheus. prometheusHost is "" if that host is unknown.
func copyAddr(c names.Copy, port, prometheusHost string) (netip.AddrPort, bool) {
	number, ok := c.Ports[port] // a copy of an earlier version may lack the port
	addr := cmp.Or(c.Own, c.Addr)
	if loopback, confined := c.Loopback[port]; confined && c.Host == prometheusHost && !c.Own.IsValid() {
		addr = loopback
	}
	return netip.AddrPortFrom(addr, uint16(number)), ok && c.Ready
}
