package planner

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// rest returns since when nothing writes to the data of a copy, if its home says so.
func (v *meshView) rest(a *appPlan, h topology.Home) (rest topology.CopyRest, ok bool) {
	if home := v.homeHost(&h); home != nil && home.fresh && h.Checkpoint.Missing == "" {
		if i := slices.IndexFunc(home.obs.Rests, func(r topology.CopyRest) bool { return r.Copy == a.key(h) }); i >= 0 {
			return home.obs.Rests[i], true
		}
	}
	return rest, false
}

// lastRound returns the holders that have yet to try a round after the stop of a copy. A first round
// does not count, because it may take hours.
func (v *meshView) lastRound(a *appPlan, h topology.Home) (holders []string, rest topology.CopyRest) {
	rest, ok := v.rest(a, h)
	for _, x := range h.Holders {
		host, o := v.byName[x.Host], v.mirrorOn(x.Host, a, h)
		if ok && host.fresh && host.knows(topology.LineageLevel) && o.Taken != 0 && o.Taken <= rest.Since && o.Served != rest.Since {
			holders = append(holders, x.Host)
		}
	}
	return holders, rest
}

// lastRounds returns Decision.Rounds.
func (v *meshView) lastRounds() (rounds map[string][]topology.CopyRest) {
	for _, a := range v.apps {
		for _, h := range a.Homes {
			holders, rest := v.lastRound(a, h)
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

// awaitsLastRound returns a reason while a mirror lacks the last writes of a stopped copy on a host.
func (v *meshView) awaitsLastRound(host *hostPlan) string {
	for _, rest := range host.obs.Rests {
		if a := v.app(rest.Copy.App); a != nil {
			h, _ := a.Home(rest.Copy.N)
			if holders, _ := v.lastRound(a, h); len(holders) > 0 && h.IsOn(host.Host) {
				return "the mirror of " + rest.Copy.String() + " on " + holders[0] + " lacks its last writes"
			}
		}
	}
	return ""
}
