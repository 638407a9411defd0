package planner

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// writesStoppedReport returns the report of a copy's home host on when writes to the data stopped, if there is such a
// report.
func (v *meshView) writesStoppedReport(a *appPlan, h topology.Home) (rest topology.CopyRest, ok bool) {
	if home := v.homeHost(&h); home != nil && home.reporting && h.Checkpoint.Missing == "" {
		if i := slices.IndexFunc(home.obs.Rests, func(r topology.CopyRest) bool { return r.Copy == a.copyKey(h) }); i >= 0 {
			return home.obs.Rests[i], true
		}
	}
	return rest, false
}

// holdersDueFinalMirrorRound returns the holders that have yet to try to update their mirror since the copy stopped. A
// holder without a complete mirror does not count, because its first update may take hours.
func (v *meshView) holdersDueFinalMirrorRound(a *appPlan, h topology.Home) (holders []string, rest topology.CopyRest) {
	rest, ok := v.writesStoppedReport(a, h)
	for _, x := range h.Holders {
		host, o := v.byName[x.Host], v.mirrorOn(x.Host, a, h)
		if ok && host.reporting && host.supportsLevel(topology.LineageLevel) && o.Taken != 0 && o.Taken <= rest.Since && o.Served != rest.Since {
			holders = append(holders, x.Host)
		}
	}
	return holders, rest
}

// finalMirrorRoundsByHolder returns, by holder, the stopped copies whose mirrors are due for a final update
// (Decision.Rounds).
func (v *meshView) finalMirrorRoundsByHolder() (rounds map[string][]topology.CopyRest) {
	for _, a := range v.apps {
		for _, h := range a.Homes {
			holders, rest := v.holdersDueFinalMirrorRound(a, h)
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

// finalMirrorRoundWaitReason returns a reason while a mirror lacks the last writes of a stopped copy on the host, and ""
// otherwise.
func (v *meshView) finalMirrorRoundWaitReason(host *hostPlan) string {
	for _, rest := range host.obs.Rests {
		if a := v.app(rest.Copy.App); a != nil {
			h, _ := a.Home(rest.Copy.N)
			if holders, _ := v.holdersDueFinalMirrorRound(a, h); len(holders) > 0 && h.IsOn(host.Host) {
				return "the mirror of " + rest.Copy.String() + " on " + holders[0] + " lacks its last writes"
			}
		}
	}
	return ""
}
