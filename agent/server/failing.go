package server

import (
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/mesh"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// addFailing sets AppStatus.Failing from the reports of the ingress hosts. Of two failing versions
// that still serve, the declared one counts. all is sorted by app.
func addFailing(all []topology.AppStatus, state *topology.State, reports HostReports) {
	now := time.Now()
	for _, host := range topology.IngressHosts(state) {
		r, silence, ok := reports.Last(host, now)
		if !ok || !mesh.Reports(silence) {
			continue
		}
		for _, f := range r.Failing {
			i, ok := slices.BinarySearchFunc(all, f.App, func(st topology.AppStatus, app string) int { return strings.Compare(st.App, app) })
			if !ok || !slices.ContainsFunc(all[i].Copies, func(c topology.CopyStatus) bool { return c.Ready && c.Version == f.Version }) {
				continue
			}
			st := &all[i]
			if st.Failing == nil || st.Failing.Version != f.Version && f.Version == st.Version {
				st.Failing = &topology.Failing{Version: f.Version}
			}
			if sum := st.Failing; sum.Version == f.Version {
				sum.Seconds, sum.Hosts = max(sum.Seconds, f.Seconds), append(sum.Hosts, host)
				sum.Requests, sum.Failed, sum.Hung = sum.Requests+f.Requests, sum.Failed+f.Failed, sum.Hung+f.Hung
			}
		}
	}
}
