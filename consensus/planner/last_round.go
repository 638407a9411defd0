package planner

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// writesStoppedReport returns a host's report that a copy has stopped writing to its data. The report includes the time of
// the stop. It returns false if the host that has the data has reported no such thing.
func (v *meshView) writesStoppedReport(a *appPlan, h topology.Home) (rest topology.CopyRest, ok bool) {
	if home := v.homeHost(&h); home != nil && home.reporting && h.Checkpoint.Missing == "" {
		if i := slices.IndexFunc(home.obs.Rests, func(r topology.CopyRest) bool { return r.Copy == a.copyKey(h) }); i >= 0 {
			return home.obs.Rests[i], true
		}
	}
	return rest, false
}

// hostsNeedingFinalMirrorSync returns the hosts that mirror a stopped copy and have not tried to update their mirror since it
// stopped. It omits hosts without a complete mirror, because a first update may take hours.
func (v *meshView) hostsNeedingFinalMirrorSync(a *appPlan, h topology.Home) (holders []string, rest topology.CopyRest) {
	rest, ok := v.writesStoppedReport(a, h)
	for _, x := range h.Holders {
		host, o := v.byName[x.Host], v.mirrorReportFrom(x.Host, a, h)
		if ok && host.reporting && host.supportsFeatureLevel(topology.LineageLevel) && o.Taken != 0 && o.Taken <= rest.Since && o.Served != rest.Since {
			holders = append(holders, x.Host)
		}
	}
	return holders, rest
}

// finalMirrorSyncsByHost returns the stopped copies whose mirrors are due for a final update, keyed by the mirror's host.
// The result becomes Decision.Rounds.
func (v *meshView) finalMirrorSyncsByHost() (rounds map[string][]topology.CopyRest) {
	for _, a := range v.apps {
		for _, h := range a.Homes {
			holders, rest := v.hostsNeedingFinalMirrorSync(a, h)
			for _, host := range holders {
				if rounds == nil {
					rounds = map[string][]topology.CopyRest{}
				}
				rounds[host] = append(rounds[host], rest)
			}
		}
	}
	return rounds
}

// finalMirrorSyncWaitReason returns a reason while a mirror lacks the last writes of a stopped copy on the host, and ""
// otherwise.
func (v *meshView) finalMirrorSyncWaitReason(host *hostPlan) string {
	for _, rest := range host.obs.Rests {
		if a := v.app(rest.Copy.App); a != nil {
			h, _ := a.Home(rest.Copy.N)
			if holders, _ := v.hostsNeedingFinalMirrorSync(a, h); len(holders) > 0 && h.IsOn(host.Host) {
				return "the mirror of " + rest.Copy.String() + " on " + holders[0] + " lacks its last writes"
			}
		}
	}
	return ""
}
