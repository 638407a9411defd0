package planner

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
)

// writesStoppedReport returns a host's report that a copy has stopped writing to its data. The report includes the time of
// the stop. It returns false if the host that has the data has reported no such thing.
func (v *meshView) writesStoppedReport(a *appPlan, home state.Home) (report state.CopyRest, ok bool) {
	if dataHost := v.hostStoringData(&home); dataHost != nil && dataHost.reporting && home.Checkpoint.Missing == "" {
		if i := slices.IndexFunc(dataHost.obs.Rests, func(r state.CopyRest) bool { return r.Copy == a.copyKey(home) }); i >= 0 {
			return dataHost.obs.Rests[i], true
		}
	}
	return report, false
}

// hostsNeedingFinalMirrorSync returns the hosts that mirror a stopped copy and have not tried to update their mirror since it
// stopped. It omits hosts without a complete mirror, because a first update may take hours.
func (v *meshView) hostsNeedingFinalMirrorSync(a *appPlan, home state.Home) (holders []string, stopReport state.CopyRest) {
	stopReport, ok := v.writesStoppedReport(a, home)
	for _, x := range home.Holders {
		host, o := v.byName[x.Host], v.mirrorReportFrom(x.Host, a, home)
		if ok && host.reporting && !host.obs.BelowFloor() && o.Taken != 0 && o.Taken <= stopReport.Since && o.Served != stopReport.Since {
			holders = append(holders, x.Host)
		}
	}
	return holders, stopReport
}

// finalMirrorSyncsByHost returns the stopped copies whose mirrors are due for a final update, keyed by the mirror's host.
// The result becomes Decision.Rounds.
func (v *meshView) finalMirrorSyncsByHost() (stoppedCopies map[string][]state.CopyRest) {
	for _, a := range v.apps {
		for _, h := range a.Homes {
			holders, stopReport := v.hostsNeedingFinalMirrorSync(a, h)
			for _, host := range holders {
				if stoppedCopies == nil {
					stoppedCopies = map[string][]state.CopyRest{}
				}
				stoppedCopies[host] = append(stoppedCopies[host], stopReport)
			}
		}
	}
	return stoppedCopies
}

// finalMirrorSyncWaitReason returns a reason while a mirror lacks the last writes of a stopped copy on the host, and ""
// otherwise.
func (v *meshView) finalMirrorSyncWaitReason(host *hostPlan) string {
	for _, rest := range host.obs.Rests {
		if a := v.app(rest.Copy.App); a != nil {
			h, _ := a.DataLocation(rest.Copy.N)
			if holders, _ := v.hostsNeedingFinalMirrorSync(a, h); len(holders) > 0 && h.IsOn(host.Host) {
				return "the mirror of " + rest.Copy.String() + " on " + holders[0] + " lacks its last writes"
			}
		}
	}
	return ""
}
