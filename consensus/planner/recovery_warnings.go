package planner

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// RecoveryWarnings returns what a user has to know about a result of Recovery, one line each.
func RecoveryWarnings(s *topology.State, obs topology.Observations, c topology.MoveCopy) (out []string) {
	view := newMeshView(s, obs)
	a := view.app(c.App)
	h, _ := a.Home(c.N)
	key := a.key(h)
	if view.mayRunOn(a, h) {
		out = append(out, fmt.Sprintf("if %s is only cut off, %s runs on there, and there are two writers; switch %[1]s off first", h.Host, key))
	}
	if cp := a.copy(h.N); c.Source.Dump != "" && (a.Stopped || slices.Contains(a.StoppedCopies, h.N) || cp == nil && view.hasData(h)) {
		out = append(out, key.String()+" does not run, and loads the dump at its next start")
	}
	holder, newest := view.newestMirror(a, h)
	if c.Source.Holder.ID != 0 {
		out = append(out, view.mirrorWarnings(a, h, newest)...)
	} else if !view.hasData(h) && newest.Taken > c.Source.Taken {
		out = append(out, fmt.Sprintf("%s is newer; to start from it: ganglion move %s %s --from-mirror", view.source(holder, newest), key, c.Host))
	}
	if k := bestKept(view.keptOf(a.Spec, h.N)); !view.hasData(h) && k.ID != c.Source.Kept && k.Relation != topology.RelationUnrelated &&
		cmp.Or(byLineage(k.Lineage, c.Source.Lineage), k.Written.Compare(millis(c.Source.Taken))) > 0 {
		out = append(out, fmt.Sprintf("%s keeps newer data; to start from it: %s", k.Host, k.RestoreCommand()))
	}
	return out
}

// mayRunOn reports whether a copy or its group may still write on a home that the mesh cannot reach.
func (v *meshView) mayRunOn(a *appPlan, h topology.Home) bool {
	gone, _ := v.state.Revoked(h.HostID)
	home := v.homeHost(&h)
	return (home != nil && !home.fresh || len(gone.Unproved) > 0) && slices.ContainsFunc(a.members(), func(a *appPlan) bool { return !a.Spec.Singleton })
}

func (v *meshView) mirrorWarnings(a *appPlan, h topology.Home, o topology.MirrorObs) (out []string) {
	if h.Checkpoint.Missing == "" && !v.onLine(a, h, o) {
		out = append(out, "the mirror has data that "+a.key(h).String()+" has since replaced")
	}
	if o.Emptied != "" {
		out = append(out, fmt.Sprintf("the mirror has older files of %s, which was empty on %s", o.Emptied, h.Host))
	}
	for _, x := range h.Holders {
		if x.Host != h.Host && !v.byName[x.Host].fresh {
			out = append(out, "host "+x.Host+" does not answer, and may have a newer mirror")
		}
	}
	return out
}
