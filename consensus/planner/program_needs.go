package planner

import (
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
)

// lacksOf returns, by host, what the hosts lack to run a version of the app. If no host can run a version that has never
// worked, it returns nil: the copy then starts somewhere, and its failure ends the rollout.
func (a *appPlan) lacksOf(version string) map[string]state.Lack {
	if len(a.lacks) == 0 || a.Spec.PerHost {
		return nil
	}
	lacks := a.lacks[state.NeedsOf(a.Versions[version])]
	if version != a.Stable && !slices.Contains(slices.Collect(maps.Values(lacks)), "") {
		return nil
	}
	return lacks
}

// needsAllow reports whether a host has the user, the program and the directory of a copy, as far as that is known. A copy may
// always start where it is, or where its data is.
func (r *placementRequest) needsAllow(h *hostPlan) bool {
	if r.lacks[h.Name] == "" || r.home != nil || r.app.group != nil && r.app.group.currentHost == h {
		return true
	}
	i, placed := findCopy(r.app.copies, r.key.N)
	return placed && r.app.copies[i].host == h
}

// describeLack returns what a host lacks to run the app, as in `the user "shop"`, or "".
func (a *appPlan) describeLack(host string) string {
	version := a.stableOrCurrentVersion()
	if lack := a.lacksOf(version)[host]; lack != "" {
		return state.NeedsOf(a.Versions[version]).Describe(lack)
	}
	return ""
}

// warnOfUnfitHolders returns a warning for each mirror of data on the lost hosts whose holder cannot run the app.
func warnOfUnfitHolders(s *state.State, obs state.Observations, lost []string) (lines []string) {
	for _, a := range newMeshView(s, obs).apps {
		for _, home := range a.Homes {
			for _, holder := range home.Holders {
				if lack := a.describeLack(holder.Host); lack != "" && slices.Contains(lost, home.Host) && !slices.Contains(lost, holder.Host) {
					lines = append(lines, holder.Host+" holds the mirror of "+a.copyKey(home).String()+", and cannot run it: it lacks "+lack)
				}
			}
		}
	}
	return lines
}
