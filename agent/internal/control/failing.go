package control

import (
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// appStatuses is the status of all apps, sorted by app.
type appStatuses []topology.AppStatus

// find returns the status of an app, or nil if the app is unknown.
func (s appStatuses) find(app string) *topology.AppStatus {
	i, ok := slices.BinarySearchFunc(s, app, func(st topology.AppStatus, app string) int { return strings.Compare(st.App, app) })
	if !ok {
		return nil
	}
	return &s[i]
}

// addIngressReports adds what the ingress proxies have observed to the status of the apps: which apps fail their requests,
// which answer them, and which copies have been ejected as outliers.
func (s appStatuses) addIngressReports(current *state.State, obs state.Observations, reports HostReports) {
	now := time.Now()
	for _, host := range state.IngressHosts(current) {
		r, _ := reports.Of(host, now).Current()
		for _, f := range r.Failing {
			addFailingAppReport(s.find(f.App), host, f)
		}
		for _, id := range r.Outliers {
			s.addOutlier(id, host)
		}

		for _, app := range r.Served {
			if st := s.find(app); st != nil {
				st.Served = true
				presumeCopiesWithoutAgent(st, obs)
			}
		}
	}
}

// presumeCopiesWithoutAgent marks the copies of an app that answers its requests, if they have outlived their agent.
func presumeCopiesWithoutAgent(st *topology.AppStatus, obs state.Observations) {
	for i, c := range st.Copies {
		if obs.Hosts[c.Host].NoAgent && st.Kind != intent.KindSingleton {
			st.Copies[i].Presumed = true
		}
	}
}

// addFailingAppReport adds one ingress's count of failed requests to an app's status, which may be nil. The status shows
// only one version. If the old and the new version both fail during a rollout, it shows the new one.
func addFailingAppReport(st *topology.AppStatus, host string, f peerapi.FailingReport) {
	if st == nil || !slices.ContainsFunc(st.Copies, func(c topology.CopyStatus) bool { return c.Ready && c.Version == f.Version }) {
		return
	}
	if st.Failing == nil || st.Failing.Version != f.Version && f.Version == st.Version {
		st.Failing = &topology.Failing{Version: f.Version}
	}
	if sum := st.Failing; sum.Version == f.Version {
		sum.Seconds, sum.Hosts = max(sum.Seconds, f.Seconds), append(sum.Hosts, host)
		sum.Requests, sum.Failed, sum.Hung = sum.Requests+f.Requests, sum.Failed+f.Failed, sum.Hung+f.Hung
	}
}

func (s appStatuses) addOutlier(copyID, host string) {
	id, _ := workload.ParseCopyID(copyID) // an invalid ID matches no app below
	st := s.find(id.App)
	if st == nil {
		return
	}
	if i := slices.IndexFunc(st.Copies, func(c topology.CopyStatus) bool { return c.ID == copyID && c.Ready }); i >= 0 {
		st.Copies[i].LeftOutBy = append(st.Copies[i].LeftOutBy, host)
	}
}

// addHostsThatCannotReachApp sets AppStatus.UnreachableFrom. It ignores the reports of workers, which are not trusted.
func (s appStatuses) addHostsThatCannotReachApp(state *state.State, reports HostReports) {
	now := time.Now()
	for h := range state.EachHost() {
		r, _ := reports.Of(h.Name, now).Current()
		if h.Worker || r.Services == nil {
			continue
		}
		for _, app := range r.Services.Unreached {
			if st := s.find(app); st != nil && st.Ready > 0 {
				st.UnreachableFrom = append(st.UnreachableFrom, h.Name)
			}
		}
	}
}
