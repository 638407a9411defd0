package planner

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// RecoveryWarnings lists the risks of a planned restore, such as newer data existing elsewhere. The request's source and
// destination must already be filled in.
func RecoveryWarnings(s *state.State, obs state.Observations, request state.MoveCopy) (out []string) {
	view := newMeshView(s, obs)
	a := view.app(request.App)
	h, _ := a.DataLocation(request.N)
	key := a.copyKey(h)
	if view.mayStillWriteOnOldHost(a, h) {
		out = append(out, fmt.Sprintf("if %s is only cut off, %s runs on there, and there are two writers; switch %[1]s off first", h.Host, key))
	}
	if cp := a.copyByNumber(h.N); request.Source.Dump != "" && (a.Stopped || slices.Contains(a.StoppedCopies, h.N) || cp == nil && view.isDataAvailable(h)) {
		out = append(out, key.String()+" does not run, and loads the dump at its next start")
	}
	if request.Source.Dump != "" && a.BacksUpAnotherAppsData(h) {
		out = append(out, key.String()+" has no data of its own, so its dump overwrites the data of the app that it connects to, and nothing keeps that data")
	}

	holder, newest := view.newestMirror(a, h)
	if request.Source.Holder.ID != 0 {
		out = append(out, view.mirrorWarnings(a, h, newest)...)
	} else if !view.isDataAvailable(h) && newest.Taken > request.Source.Taken {
		fromMirror := topology.Remedy{Action: topology.RemedyMirror, Copy: key, Host: request.Host, Since: timeFromMillis(newest.Taken)}
		out = append(out, fmt.Sprintf("%s is newer; %s", restoreSourceFromMirror(holder, newest), fromMirror))
	}
	if k := pickDataToRestore(view.restorableLeftoverData(a.Spec, h.N)); !view.isDataAvailable(h) &&
		k.ID != request.Source.Kept && k.Relation != topology.RelationUnrelated &&
		cmp.Or(compareLineages(k.Lineage, request.Source.Lineage), k.Written.Compare(timeFromMillis(request.Source.Taken))) > 0 {
		out = append(out, fmt.Sprintf("%s keeps newer data; %s", k.Host, keptDataRemedy(k)))
	}
	return out
}

// mayStillWriteOnOldHost reports whether a copy or its group may still be writing to the old data, on a host that the mesh
// cannot reach.
func (v *meshView) mayStillWriteOnOldHost(a *appPlan, home state.Home) bool {
	gone, _ := v.state.Revoked(home.HostID)
	dataHost := v.hostStoringData(&home)
	return (dataHost != nil && !dataHost.reporting || len(gone.Unproved) > 0) &&
		slices.ContainsFunc(a.groupMembers(), func(a *appPlan) bool { return !a.Spec.Singleton })
}

func (v *meshView) mirrorWarnings(a *appPlan, home state.Home, mirror state.MirrorObs) (out []string) {
	if home.Checkpoint.Missing == "" && !v.isMirrorOfCurrentData(a, home, mirror) {
		out = append(out, "the mirror has data that "+a.copyKey(home).String()+" has since replaced")
	}
	if mirror.Emptied != "" {
		out = append(out, fmt.Sprintf("the mirror has older files of %s, which was empty on %s", mirror.Emptied, home.Host))
	}
	for _, x := range home.Holders {
		if x.Host != home.Host && !v.byName[x.Host].reporting {
			out = append(out, "host "+x.Host+" does not answer, and may have a newer mirror")
		}
	}
	return out
}

// ClusteredAppRestoreWarnings returns a warning if one copy of a clustered app is to be restored to older data while its other copies are
// ready.
func ClusteredAppRestoreWarnings(s *state.State, obs state.Observations, key topology.CopyKey, restoreSource state.Source) []string {
	a := newMeshView(s, obs).app(key.App)
	if !a.hasReadyPeer(key.N) {
		return nil
	}
	if restoreSource.Dump != "" {
		return []string{fmt.Sprintf("the peers of %s are ready, and may replicate the load of its dump; the whole cluster then lacks the later writes", key)}
	}
	return []string{fmt.Sprintf("the peers of %s are ready, and will overwrite or refuse older data; "+
		"to take the whole cluster back to its backup, without the later writes: ganglion backup restore %s", key, key.App)}
}

// WarningsForComposeSiblings is used when a Compose service is restored from its mirror. It warns about other services of the project
// that lost their data on the same host and also have mirrors. The user probably wants to restore them together.
func WarningsForComposeSiblings(s *state.State, obs state.Observations, recovery state.MoveCopy) (out []string) {
	view := newMeshView(s, obs)
	a := view.app(recovery.App)
	home, _ := a.DataLocation(recovery.N)
	together := ""
	if h := newScheduler(view).projectRecoveryHost(a, home, view.byName[recovery.Host]); h != nil {
		together = "; to start both: " + topology.Remedy{Action: topology.RemedyMirror, Project: a.Set, Host: h.Name}.Command()
	}
	for _, other := range view.apps {
		if a.Spec.Service == "" || other.Set != a.Set || slices.Contains(a.groupMembers(), other) {
			continue
		}
		for _, h := range other.Homes {
			if _, newest := view.newestMirror(other, h); h.Host == home.Host && newest.Taken != 0 && !view.isDataAvailable(h) {
				apart := timeFromMillis(newest.Taken).Sub(timeFromMillis(recovery.Source.Taken)).Abs().Round(time.Second)
				out = append(out, fmt.Sprintf("%s of the same project waits for %s too, and its mirror is %s apart%s", other.copyKey(h), h.Host, apart, together))
			}
		}
	}
	return out
}
